"""Sends requests with a deploy token."""

from typing import Any

from tests.unit.cluster.api.api_client import Client


async def with_token(manager: Client, *allowed: str) -> Any:
    wanted = {"Name": "ci", "Stacks": ["shop*"], "Allow": allowed}
    token = (await manager("POST", "/stackyard/tokens/create", wanted))[1]["Token"]

    async def call(method: str, path: str, body: object = None) -> tuple[int, Any]:
        headers = {"Authorization": f"Bearer {token}"}
        request = manager.session.request(method, f"http://d{path}", json=body, headers=headers)
        async with request as answer:
            return answer.status, await answer.json()

    return call

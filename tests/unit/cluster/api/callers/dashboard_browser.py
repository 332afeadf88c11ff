"""Sends requests as the dashboard does in a browser."""

from typing import Any

import aiohttp

from cluster.commands.access.tokens import create_token, remove_token
from cluster.model.units import Timestamp
from cluster.store.transaction import Transaction
from tests.compat.memory_node import MemoryNode, counting_ids

OWN = {"Sec-Fetch-Site": "same-origin"}


class Browser:
    """Keeps cookies, and sends them with every request, as if it were asked by any page."""

    def __init__(self, session: aiohttp.ClientSession, url: str, node: MemoryNode) -> None:
        self._session = session
        self._url = url
        self.node = node
        self.csrf = ""
        self.set_cookie = ""

    async def __call__(
        self, method: str, path: str, body: Any = None, headers: dict[str, str] = OWN
    ) -> tuple[int, Any]:
        async with self._session.request(
            method, f"{self._url}{path}", json=body, headers=headers
        ) as answer:
            self.set_cookie = answer.headers.get("Set-Cookie", "")
            return answer.status, await answer.json() if answer.content_length else None

    async def token(self, name: str, *stacks: str, allowed: tuple[str, ...] = ()) -> str:
        texts: list[str] = []

        def make(tx: Transaction) -> None:
            made = create_token(
                tx,
                name,
                new_id,
                stacks=stacks,
                until=Timestamp(0),
                allowed=allowed,
                networks=(),
                read_only=not stacks,
            )
            texts.append(made.text)

        new_id = counting_ids()
        await self.node.memory.update(make)
        return texts[0]

    async def remove(self, name: str) -> None:
        await self.node.memory.update(lambda tx: remove_token(tx, name))

    async def sign_in(self, token: str) -> dict[str, Any]:
        status, user = await self("POST", "/ui/session", {"Token": token})
        assert status == 200, user
        self.csrf = user["CsrfToken"]
        assert isinstance(user, dict)
        return user

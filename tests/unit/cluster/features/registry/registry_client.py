"""A client of the routes for pushed images."""

import json
from typing import Any

from cluster.model.ids import NodeId
from tests.unit.cluster.api.api_client import HeaderClient
from tests.unit.cluster.features.registry.images import image

DIGEST, BLOBS = image(b"base", b"app")


class Client(HeaderClient):
    async def send(self, digest: str, content: bytes, offset: int = 0) -> Any:
        """Send a blob from an offset on."""
        path = f"/stackyard/images/blobs/{digest}?offset={offset}&size={len(content)}"
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        async with self._session.post(
            f"http://d{path}", data=content[offset:], headers=headers
        ) as answer:
            return answer.status, json.loads(await answer.read())

    async def push(self, name: str) -> tuple[int, Any]:
        """Push the image under a name."""
        for digest, content in BLOBS.items():
            assert await self.send(digest, content) == (
                200,
                {"Received": len(content), "Complete": True},
            )
        return await self("POST", "/stackyard/images/push", {"Name": name, "Digest": DIGEST})


async def no_line(node_id: NodeId) -> None:
    raise AssertionError(node_id)

"""A pipeline with a token for previews."""

from typing import Any

import pytest

from tests.unit.cluster.rules.shop_project import Shop

FILE = "services: {web: {image: web, volumes: ['data:/data']}}\nvolumes: {data: {}}\n"
DEPLOY = ("deploy", "-d", "--resolve-image", "never")
PREVIEW = (*DEPLOY, "--preview")


class Pipeline:
    """Has a token for the previews shop*, which also matches the ordinary stack shop."""

    def __init__(self, shop: Shop, token: str, monkeypatch: pytest.MonkeyPatch) -> None:
        self._shop = shop
        self._token = token
        self._monkeypatch = monkeypatch

    async def __call__(self, *arguments: str, code: int = 0, file: str = "") -> str:
        with self._monkeypatch.context() as patch:
            patch.setenv("STACK_TOKEN", self._token)
            return await self._shop(*arguments, code=code, file=file)

    async def api(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        return await self._shop.api(method, path, body, Authorization=f"Bearer {self._token}")


@pytest.fixture
async def ci(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> Pipeline:
    await shop(*DEPLOY, "shop", file=FILE)
    limits = ("--max-previews", "2", "--max-memory", "1g", "--max-expiry", "4d")
    await shop(
        "token", "create", "ci", "--previews", "--stack", "shop*", "--allow", "exec", *limits
    )
    return Pipeline(shop, shop.out.strip(), monkeypatch)

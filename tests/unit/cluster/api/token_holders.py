"""The holders of two deploy tokens for one manager."""

from typing import Any

import pytest

from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.rules.shop_project import Shop

Json = dict[str, Any]


class Holder:
    """Sends deployments of one stack with its token."""

    def __init__(self, shop: Shop, stack: str, token: str) -> None:
        self.shop, self.stack, self.token, self._count = shop, stack, token, 0

    async def __call__(self, *services: Json, way: str = "deploy", **more: list[Json]) -> str:
        """Add objects to the stack; return why they are refused, "" if they are not."""
        body = {kind: [self._named(one) for one in objects] for kind, objects in more.items()}
        body["Services"] = [{"Spec": self._named(self._service(one))} for one in services]
        header = f"Bearer {self.token}"
        path = f"/stacks/{self.stack}/{way}"
        _, answer = await self.shop.api("POST", path, body, Authorization=header)
        return answer.get("message") or "".join(r["Message"] for r in answer.get("Refusals", ()))

    def _service(self, members: Json) -> Json:
        members = dict(members)
        container = {"Image": "i", "Mounts": members.pop("Mounts", [])}
        template = {"ContainerSpec": container, "Networks": [{"Target": f"{self.stack}_1"}]}
        return {"TaskTemplate": template, **members}

    def _named(self, spec: Json) -> Json:
        self._count += 1
        labels = {NAMESPACE_LABEL: self.stack, **spec.get("Labels", {})}
        return {**spec, "Name": f"{self.stack}_{self._count}", "Labels": labels}


async def holder(shop: Shop, stack: str, domains: str = "*.a.test") -> Holder:
    token = await shop.token(Name=stack, Stacks=[stack], Allow=[f"http={domains}", "volumes"])
    made = Holder(shop, stack, token)
    assert await made(Networks=[{"Driver": "overlay"}]) == ""
    return made


@pytest.fixture
async def ci(shop: Shop) -> Holder:
    return await holder(shop, "shop")


@pytest.fixture
async def other(shop: Shop) -> Holder:
    return await holder(shop, "blog")

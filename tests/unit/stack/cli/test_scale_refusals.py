"""A service that its volume keeps from scaling is refused with the name of that volume."""

import pytest

from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop

__all__ = ["shop"]

FILE = """
services:
  web: {image: i, volumes: ["uploads:/uploads"], deploy: {placement: {max_replicas_per_node: 1}}}
volumes:
  uploads: {x-stack: {%s}}
"""


@pytest.mark.parametrize(
    ("keys", "way_out"), [("backups: 1", "shared: true"), ("shared: true", "remove that limit")]
)
async def test_the_refusal_names_the_volume_and_no_member_of_the_api(
    shop: Shop, keys: str, way_out: str
) -> None:
    await shop(*DEPLOY, file=FILE % keys)
    said = await shop("service", "scale", "shop_web=2", code=1)
    assert said.startswith("error: volume shop_uploads: ")
    assert way_out in said
    assert "TaskTemplate" not in said

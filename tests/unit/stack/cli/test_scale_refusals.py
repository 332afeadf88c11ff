"""A service that its volume keeps from scaling is refused with the name of that volume."""

from pathlib import Path

import pytest

from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop

__all__ = ["shop"]

FILE = """
services:
  web: {image: i, volumes: ["uploads:/uploads"], deploy: {placement: {max_replicas_per_node: 1}}}
volumes:
  uploads: {x-stack: {%s}}
"""


@pytest.mark.parametrize("keys", ["backups: 1", "shared: true"])
async def test_the_refusal_names_the_volume_and_no_member_of_the_api(shop: Shop, keys: str) -> None:
    await shop(*DEPLOY, file=FILE % keys)
    said = await shop("service", "scale", "shop_web=2", code=1)
    assert "volume shop_uploads" in said
    assert "max_replicas_per_node: 1 does not allow: remove that setting" in said
    assert "TaskTemplate" not in said


@pytest.mark.parametrize(("target", "code"), [("/srv/up", 1), ("/etc/nginx", 0), ("/srv/up:ro", 0)])
async def test_replicas_on_several_nodes_get_only_settings_of_the_project_to_write(
    shop: Shop, target: str, code: int
) -> None:
    Path("up").mkdir()
    Path("up/picture").write_text("of the project")
    limited = "deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}"
    file = f"services: {{web: {{image: i, volumes: ['./up:{target}'], {limited}}}}}"
    said = await shop(*DEPLOY, file=file, code=code)
    assert ("must run on one node" in said and ":ro" in said) == bool(code)

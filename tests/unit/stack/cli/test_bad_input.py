"""Invalid input is rejected with one clear error, and changes nothing."""

import json
import socket

import pytest

from tests.unit.cluster.rules.shop_project import DEPLOY, shop
from tools.lab.cluster import idle
from tools.support.builders import make_node

__all__ = ["shop"]

WRONG_FILES = [
    # what is in the file, the line it is about, what the error names
    ("services:\n  web: {image: [\n", 3, "YAML"),
    ("services:\n  web:\n    image: stackyard/test:1\n    imagee: x\n", 4, "imagee"),
    ("services:\n  web:\n    image: stackyard/test:1\n    deploy: {replicas: -1}\n", 4, "-1"),
    ("services:\n  web:\n    image: ${NAME:?is not set}\n", 3, "NAME"),
    ("services:\n  web: {}\n", 2, "image"),
    ("[]\n", 1, "must be a map"),
]
REFUSED_SERVICES = [
    (idle(placement={"constraints": ["node.nonsense == x"]}), "node.nonsense"),
    (idle(placement={"constraints": ["node.role"]}), "node.role"),
    ({"image": "Not An Image"}, "Not An Image"),
]
WRONG_COMMANDS = [
    ("service scale shop_web=many", 2, "shop_web=many"),
    ("service scale missing=2", 1, "missing"),
    ("service ps missing", 1, "missing"),
    ("ps missing", 1, "missing"),
    ("node update --label-add a=b h9", 1, "h9"),
    ("node update --label-rm none h2", 1, "none"),
    ("node update --availability asleep h2", 2, "asleep"),
    ("cluster token boss", 2, "boss"),
    ("nonsense", 2, "nonsense"),
]


@pytest.fixture(autouse=True)
async def unchanged(shop):
    await shop.node.store().update(lambda tx: tx.create(make_node("h2")))
    await shop(*DEPLOY, file=json.dumps({"services": {"web": idle()}}))
    before = [*shop.state.services, *shop.state.networks, *shop.state.nodes]
    yield
    assert [*shop.state.services, *shop.state.networks, *shop.state.nodes] == before


@pytest.mark.parametrize(("text", "number", "reason"), WRONG_FILES)
async def test_an_invalid_file_is_rejected_with_its_place(shop, text, number, reason):
    [line] = (await shop(*DEPLOY, "-c", "compose.yaml", "shop", file=text, code=2)).splitlines()
    assert line.startswith(f"error: compose.yaml:{number}:")
    assert reason in line
    assert shop.out == ""


async def test_a_missing_file_is_rejected(shop):
    [line] = (await shop(*DEPLOY, "-c", "/nowhere/docker-compose.yml", "shop", code=2)).splitlines()
    assert "/nowhere/docker-compose.yml" in line


@pytest.mark.parametrize("stack", ["shop", "other"])
@pytest.mark.parametrize(("service", "reason"), REFUSED_SERVICES)
async def test_a_rejected_service_is_neither_updated_nor_created(shop, stack, service, reason):
    said = await shop(*DEPLOY, stack, file=json.dumps({"services": {"web": service}}), code=2)
    [line] = [line for line in said.splitlines() if line.startswith("error: ")]
    assert reason in line


@pytest.mark.parametrize(("command", "code", "reason"), WRONG_COMMANDS)
async def test_an_invalid_command_prints_one_line(shop, command, code, reason):
    [line] = (await shop(*command.split(), code=code)).splitlines()
    assert line.startswith("error: ")
    assert reason in line


async def test_a_node_that_does_not_respond_is_named(shop, tmp_path):
    left_behind = str(tmp_path / "dead.sock")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(left_behind)
    shop.host = ("-H", f"unix://{left_behind}")
    [line] = (await shop("ls", code=1)).splitlines()
    assert left_behind in line

"""Nodes and leaders of this release and of 0.7.0 understand each other's steps.

released_steps.jsonl was encoded by the code of 0.7.0. It has each of that release's steps with only
the required members, and with all members. On the wire they are MessagePack.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import msgspec
import pytest

from cluster.errors import InvalidArgument
from cluster.features.backups import node_setup as backups_setup
from cluster.features.logs import node_setup as logs_setup
from cluster.features.previews import node_setup as previews_setup
from cluster.features.proxy import node_setup as proxy_setup
from cluster.features.volumes import node_setup as volumes_setup
from cluster.model.messages.node_step import NodeStep, decode_step
from cluster.rpc.messages import RequestPart

RECORDED = Path(__file__).with_name("released_steps.jsonl").read_text().splitlines()


@pytest.fixture
def kinds(tmp_path: Path) -> dict[str, type[NodeStep]]:
    """The steps that a node has handlers for."""
    node = MagicMock(steps=[], forbidden=frozenset())
    node.directories.tasks = tmp_path
    node.add.side_effect = lambda part: part
    volumes_setup.set_up(node)
    node.part.return_value = node.add.call_args.args[0]
    for feature in (backups_setup, logs_setup, previews_setup, proxy_setup):
        feature.set_up(node)
    return {action: kind for kinds, _ in node.steps for action, kind in kinds.items()}


def received(step: dict[str, Any], kinds: Mapping[str, type[NodeStep]]) -> NodeStep:
    part = msgspec.msgpack.decode(msgspec.msgpack.encode({"step": step}), type=RequestPart)
    return decode_step(part.step, kinds)


def test_each_released_step_has_a_handler_and_keeps_its_members(kinds) -> None:
    steps = [json.loads(line) for line in RECORDED]
    assert {step["action"] for step in steps} <= set(kinds)
    sent = [msgspec.msgpack.decode(msgspec.msgpack.encode(received(step, kinds))) for step in steps]
    assert [step for step in steps if step not in sent] == []


def test_a_part_without_a_step_has_no_such_member() -> None:
    encoded = msgspec.msgpack.encode(RequestPart(data=b"x"))
    assert msgspec.msgpack.decode(encoded) == {"data": b"x"}


def test_a_step_that_lacks_a_required_member_is_refused(kinds) -> None:
    with pytest.raises(InvalidArgument, match="missing required field `copy`"):
        received({"action": "place", "volume": "data"}, kinds)

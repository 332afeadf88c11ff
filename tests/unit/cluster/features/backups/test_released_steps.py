"""Nodes and leaders of this release and of 1492e12b understand each other's steps.

released_steps.jsonl was encoded by the code of 1492e12b, and has one step for each set of members
that was seen. Those of transfers and backup runs were recorded from its leader in its own tests; the
others were made with the arguments of its call sites. On the wire they are MessagePack.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from cluster.errors import InvalidArgument
from cluster.features.backups.node.restore_tests import RestoreTests
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.messages.node_step import NodeStep, decode_step
from cluster.rpc.messages import RequestPart

RECORDED = Path(__file__).with_name("released_steps.jsonl").read_text().splitlines()

READ_BY_RELEASED_NODES = {
    "sizes": "volume",
    "measure": "volumes is_move",
    "remove": "volume",
    "digest": "volume copy",
    "mirror": "volume copy is_move",
    "freeze": "volumes copy is_move is_final pause_s",
    "send": "volumes copy is_mirrored is_final pause_s",
    "changes": "volume copy link",
    "push": "volume copy link is_mirrored is_final attempt",
    "create": "volume copy labels is_move",
    "receive": "volume copy",
    "patch": "volume copy link",
    "stage": "volume copy link is_mirrored is_final",
    "clean": "volume copy is_move",
    "place": "volume copy is_move",
    "lend": "volume copy keep_s",
    "unmirror": "volume",
    "dump": "volume copy task_id command",
    "describe": "volume copy",
    "backup": "volume copy repository saved",
    "restic": "",
    "expect": "volumes copy",
    "copy": "volume copy link record replaces attempt",
    "sums": "volume copy record replaces attempt",
    "publish": "volume copy record",
    "renew": "volume copy record",
    "drop": "volume copy record",
    "verify": "volume record",
    "prove": "",
    "recover": "volume copy record service",
    "fetch": "volume copy repository saved service",
    "aside": "volume copy",
}


@pytest.fixture
def kinds(tmp_path: Path) -> dict[str, type[NodeStep]]:
    """The steps that a node has handlers for."""
    volumes = VolumeSteps(Mock(), tmp_path)
    backups = BackupSteps(volumes, Mock(), tmp_path, frozenset())
    volumes.handle(*RestoreTests(Mock(), backups.directories).actions)
    return volumes.kinds


def received(step: dict[str, Any], kinds: dict[str, type[NodeStep]]) -> NodeStep:
    part = msgspec.msgpack.decode(msgspec.msgpack.encode({"step": step}), type=RequestPart)
    return decode_step(part.step, kinds)


def test_a_recorded_step_keeps_the_members_that_a_released_node_reads(kinds) -> None:
    for old in map(json.loads, RECORDED):
        read = {"action", *READ_BY_RELEASED_NODES[old["action"]].split()}
        sent = msgspec.msgpack.decode(msgspec.msgpack.encode(received(old, kinds)))
        assert sent == {name: value for name, value in old.items() if name in read}


def test_every_released_action_is_recorded_and_has_all_its_members(kinds) -> None:
    assert {json.loads(line)["action"] for line in RECORDED} == set(READ_BY_RELEASED_NODES)
    for action, members in READ_BY_RELEASED_NODES.items():
        assert set(kinds[action].__struct_encode_fields__) >= set(members.split()), action


def test_a_part_without_a_step_has_no_such_member() -> None:
    encoded = msgspec.msgpack.encode(RequestPart(data=b"x"))
    assert msgspec.msgpack.decode(encoded) == {"data": b"x"}


def test_a_step_that_lacks_a_required_member_is_refused(kinds) -> None:
    with pytest.raises(InvalidArgument, match="missing required field `copy`"):
        received({"action": "place", "volume": "data"}, kinds)

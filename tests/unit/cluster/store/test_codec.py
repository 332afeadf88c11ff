"""Format 1 stays as released, and what has been added since is declared."""

from pathlib import Path
from typing import Any

import pytest

from cluster.store.added_members import ADDED, PASSED_OVER
from cluster.store.codec import decode_entry, decode_snapshot, encode_entry, encode_snapshot
from cluster.store.state import ClusterState
from tests.unit.cluster.store.stored_members import stored_members

RELEASED = Path(__file__).with_name("format_4.txt")
"""What `stored_members.py` has printed for release 0.7.0; it is never written anew."""


def test_format_4_is_as_released_and_all_else_is_declared() -> None:
    """A new member or kind needs a line in `cluster/store/added_members.py`.

    A released member keeps name, type and default. A new value of a `Literal` needs a new member.
    """
    found = set(stored_members(without={*ADDED, *PASSED_OVER}))
    assert sorted(found ^ set(RELEASED.read_text().splitlines())) == []


def test_what_is_declared_exists() -> None:
    assert {*ADDED, *PASSED_OVER} <= {line.split()[0] for line in stored_members()}


@pytest.mark.parametrize("decode", [decode_entry, decode_snapshot])
def test_data_of_a_newer_version_is_rejected_with_a_fix(decode: Any) -> None:
    with pytest.raises(ValueError, match=r"a newer stackd has written it, in format 9;.* upgrade"):
        decode(bytes((9,)) + encode_entry((), ClusterState())[1:])
    for damaged in (b"", b"\0abc"):
        with pytest.raises(ValueError, match="damaged"):
            decode(damaged)


def test_data_begins_with_the_number_of_its_format() -> None:
    assert encode_entry((), ClusterState())[0] == encode_snapshot(ClusterState())[0] == 1

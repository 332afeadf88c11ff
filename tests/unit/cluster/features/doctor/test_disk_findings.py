"""When a disk counts as filling, how its parts are counted, and what the doctor says."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.executor.disks import Disk
from cluster.features.doctor.findings.disks import aside_findings, disk_findings
from cluster.features.doctor.node.disk_survey import is_filling, split_layers
from cluster.features.doctor.node.file_counts import count_files
from cluster.locality.left_volumes import aside_name
from cluster.model.messages.diagnosis import Amount, DiskPart, FillingDisk, Finding, headline
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_exchange import KEPT_UNTIL_LABEL
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.well_known import FREE_SPACE
from tests.unit.cluster.features.doctor.node_responses import NOW, A, response

GB = 10**9


def found(parts: dict[str, Amount], full: tuple[str, ...] = (), **members: Any) -> list[Finding]:
    total = Amount(size_bytes=100 * GB, inodes=1000)
    free = Amount(size_bytes=10 * GB, inodes=30)
    disk = FillingDisk(directory="/d", total=total, free=free, parts=parts, **members)
    said = replace(response().content, filling_disks=(disk,), full_disks=dict.fromkeys(full, GB))
    return list(disk_findings(A, said))


@pytest.mark.parametrize("member", ["free_bytes", "free_inodes"])
def test_a_warning_begins_after_85_percent_and_ends_with_a_margin(member: str) -> None:
    states = [False]
    for free in (16, 14, 16, 18, 19, 16):
        changed: dict[str, Any] = {member: free}
        disk = Disk("/d", 90, 1, 100, 90, 1, 100)._replace(**changed)
        states.append(is_filling(disk, 0, was_filling=states[-1]))
    assert states[1:] == [False, True, True, True, False, False]


def test_a_large_reserve_or_many_pushed_images_bring_the_warning_forward() -> None:
    assert not is_filling(Disk("/d", 50, 5, 100), 20, was_filling=False)
    assert is_filling(Disk("/d", 50, 5, 100), 25, was_filling=False)  # a token is refused at 30
    assert is_filling(Disk("/d", 50, 20, 100), 0, was_filling=False)


def test_the_largest_part_is_in_the_alert_and_has_its_own_remedy() -> None:
    warnings = {part: found({part: Amount(size_bytes=60 * GB)})[0] for part in DiskPart}
    for part, warning in warnings.items():
        assert headline(warning.text).endswith(f"90 % of its space used, most of all by {part}")
        assert warning.text.endswith(f": {part} 60 GB, other files 30 GB; 10 GB are free")
    assert len({one.remedy for one in warnings.values()} - {FREE_SPACE}) == len(DiskPart)


def test_a_warning_keeps_its_subject_when_the_disk_runs_out_of_inodes() -> None:
    [before] = found({})
    parts = {"images": Amount(size_bytes=80 * GB, inodes=70)}
    warning, error = found(parts, ("/d",), lacks_inodes=True)
    assert warning.subject == before.subject
    assert "other files 900, images 70" in warning.text
    assert "nearly full: 30 inodes are free" in error.text
    assert "--inodes" in error.remedy


def test_what_was_not_counted_in_time_is_not_blamed_on_other_files() -> None:
    [warning] = found({"images": Amount(size_bytes=GB, is_partial=True)})
    assert "images at least 1 GB, other files at most 89 GB" in warning.text
    assert "stack image prune" in warning.remedy


def test_build_cache_that_an_image_shares_counts_as_that_image() -> None:
    cache = [{"Size": 30, "Shared": False}, {"Size": 50, "Shared": True}]
    sizes = {"BuildCache": cache, "Containers": [{"SizeRw": 5}, {}]}
    parts = split_layers(Amount(size_bytes=100), sizes)
    assert [one.size_bytes for one in parts.values()] == [65, 30, 5]


async def test_hard_links_count_once_and_links_and_other_disks_are_left_out(tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    (tmp_path / "file").write_bytes(b"x" * 2**20)
    (tmp_path / "sub/same").hardlink_to(tmp_path / "file")
    (tmp_path / "loop").symlink_to(tmp_path)
    amount = await count_files([tmp_path, tmp_path / "missing"], str(tmp_path), 600)
    assert (amount.inodes, amount.size_bytes >> 20, amount.is_partial) == (3, 1, False)
    assert await count_files([tmp_path], "/proc", 600) == Amount()
    assert (await count_files([tmp_path] * 1_000_000, str(tmp_path), 0)).is_partial


def test_data_that_was_set_aside_is_noted_with_size_age_and_command() -> None:
    name = aside_name("db", Timestamp(NOW - 3 * 86_400 * SECOND_NS))
    volumes = (NodeVolume(name="db"), NodeVolume(name=name, labels={ASIDE_LABEL: "db"}))
    [note] = aside_findings(replace(A, volumes=volumes), "a", {name: Amount(size_bytes=GB)}, NOW)
    assert note.text.endswith(f": {name} (1 GB, 3 days old)")
    assert note.remedy.endswith(f"stack volume rm --node a {name}")


def test_data_that_a_restore_has_replaced_gets_no_second_note() -> None:
    labels = {ASIDE_LABEL: "db", KEPT_UNTIL_LABEL: "1"}
    node = replace(A, volumes=(NodeVolume(name=aside_name("db", NOW), labels=labels),))
    assert not list(aside_findings(node, "a", {}, NOW))

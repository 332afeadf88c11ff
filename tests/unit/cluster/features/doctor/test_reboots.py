from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.cluster import findings
from cluster.features.doctor.node.reboots import reboot_reason
from tests.unit.cluster.features.doctor.node_responses import NOW, A, response
from tools.support.builders import make_state


@pytest.mark.parametrize(
    ("running", "file", "is_due"),
    [
        ("6.1.0-9-amd64", "run/reboot-required", True),
        ("6.1.0-9-amd64", "boot/vmlinuz-6.1.0-18-amd64", True),
        ("6.1.0-9-amd64", "boot/vmlinuz-6.1.0-9-amd64", False),
        ("6.1.0-18-amd64", "boot/vmlinuz-6.1.0-9-amd64", False),
        ("6.1.0-9-amd64", "boot/vmlinuz-6.1.0-18-rt-amd64", False),
        ("6.12.38+deb13-amd64", "boot/vmlinuz-6.12.41+deb13-amd64", True),
        ("5.14.0-427.el9.x86_64", "boot/vmlinuz-5.14.0-427.8.1.el9_4.x86_64", True),
        ("5.14.0-427.el9.x86_64", "boot/vmlinuz-0-rescue-9f3a", False),
        ("6.9.1-arch1-1", "boot/vmlinuz-linux", False),
    ],
)
def test_a_mark_or_a_newer_kernel_of_the_same_flavour_asks_for_a_reboot(
    tmp_path: Path, running: str, file: str, *, is_due: bool
) -> None:
    (tmp_path / file).parent.mkdir()
    (tmp_path / file).touch()
    assert bool(reboot_reason(tmp_path, running)) == is_due


def test_a_reboot_that_is_due_is_only_a_note() -> None:
    said = replace(response(), content=replace(response().content, reboot_reason="an update"))
    [found] = findings(make_state(A), {A.id: said}, NOW)
    assert (found.severity, found.remedy) == ("note", "stack node reboot a")

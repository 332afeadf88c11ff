"""Containers on different hosts reach each other by address, but only in common networks."""

import pytest

from tools.workloads.data_plane import DataPlane

BOTH = pytest.mark.parametrize("kind", ["tcp", "udp"])


@BOTH
def test_tasks_reach_each_other_on_the_same_and_on_other_hosts(plane: DataPlane, kind: str) -> None:
    assert plane.ask("cli.1", kind, "10.50.1.11") == ["web.1 10.50.1.21"]
    assert plane.ask("cli.1", kind, "10.50.1.12") == ["web.2 10.50.1.21"]
    assert plane.ask("cli.1", kind, "10.50.2.11") == ["db.1 10.50.2.21"]


@BOTH
def test_networks_of_other_stacks_cannot_be_reached(plane: DataPlane, kind: str) -> None:
    (said,) = plane.ask("blog.1", kind, "10.50.1.11")
    assert said.startswith("error")
    (said,) = plane.ask("web.1", kind, "10.50.2.11")
    assert said.startswith("error")

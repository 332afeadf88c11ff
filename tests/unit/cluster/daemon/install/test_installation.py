from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import pytest

from cluster.daemon.install import installation, services
from cluster.daemon.install.host_files import HostFiles
from cluster.daemon.install.installation import Installation
from cluster.errors import FailedPrecondition


def test_services_that_did_not_start_are_restarted_by_the_next_installation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    restarted: list[list[str]] = []

    def start(names: Iterable[str], _state_dir: Path) -> None:
        restarted.append(list(names))
        if len(restarted) == 1:
            raise FailedPrecondition("'systemctl restart stack-netd' failed")

    async def nothing(*_: object, **__: object) -> list[object]:
        return []

    (tmp_path / "etc").mkdir()
    monkeypatch.setattr(installation, "HostFiles", lambda: HostFiles(tmp_path))
    monkeypatch.setattr(installation, "program_directory", lambda: tmp_path)
    monkeypatch.setattr(installation, "host_problems", nothing)
    monkeypatch.setattr(services, "has_systemd", lambda: True)
    monkeypatch.setattr(services, "is_started", lambda _: True)
    monkeypatch.setattr(services, "start", start)
    monkeypatch.setattr(services, "wait_for_daemon", nothing)
    options = ["--state-dir", str(tmp_path / "state")]
    with pytest.raises(FailedPrecondition):
        Installation().install(options, reset=False)
    for _ in range(2):
        Installation().install([], reset=False)
    assert restarted == [["stack-netd", "stackd"], ["stack-netd", "stackd"], []]

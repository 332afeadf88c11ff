from collections.abc import Iterable
from pathlib import Path

import pytest

from cluster.daemon.install import installation, services
from cluster.daemon.install.host_files import HostFiles
from cluster.daemon.install.installation import Installation
from cluster.daemon.membership.state_dir import StateDir
from cluster.errors import FailedPrecondition
from tests.support.recordings import MANAGER, unpack_node
from tests.unit.stack.engine_server import EngineServer, serving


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


@pytest.mark.parametrize("has_other_node", [True, False])
def test_an_old_manager_is_upgraded_straight_only_if_it_is_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, has_other_node: bool
) -> None:
    async def no_problems(*_: object, **__: object) -> list[object]:
        return []

    (tmp_path / "etc").mkdir()
    monkeypatch.setattr(installation, "HostFiles", lambda: HostFiles(tmp_path))
    monkeypatch.setattr(installation, "program_directory", lambda: tmp_path)
    monkeypatch.setattr(installation, "host_problems", no_problems)
    monkeypatch.setattr(installation, "saved_rules", lambda _: "")
    monkeypatch.setattr(services, "has_systemd", lambda: False)
    state_dir = unpack_node("0.5.0", MANAGER, tmp_path)
    old = EngineServer()
    old.nodes[0]["ID"] = StateDir(state_dir).load().node_id
    old.nodes[0]["Description"]["StackdVersion"] = "0.5.0"
    if has_other_node:
        old.nodes.append({**old.nodes[0], "ID": "other"})
    with serving(old, tmp_path) as host:
        options = ["--state-dir", str(state_dir), "--socket", host.removeprefix("unix://")]
        if has_other_node:
            with pytest.raises(FailedPrecondition, match=r"nothing was installed, as .* 0\.5\.0"):
                Installation().install(options, reset=False)
        else:
            Installation().install(options, reset=False)
    assert bool(HostFiles(tmp_path).record.version) != has_other_node

"""A drain by any client loses no anonymous data, and spreads a stack's data over no further node."""

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.features.volumes.leader.transfers import VolumeTransfers
from cluster.locality.homes import homes_of
from stack.engine.payloads import Json
from tests.simulation.data_cluster import DataCluster, _Client
from tests.simulation.data_deployments import Deployments
from tests.simulation.data_scenarios import HOSTS, Project, Scenario
from tests.simulation.data_simulation import DataSimulation

HOME = "h2"


@contextmanager
def at_home(project: Project, order: str = "stop-first") -> Iterator[DataCluster]:
    """Yield a cluster in which all services have their data on `HOME`."""
    scenario = Scenario(project, (), order=order, has_git=False, has_block=False)
    simulation = DataSimulation(scenario)
    cluster = simulation.cluster
    others = [name for name in HOSTS if name != HOME]
    with cluster.running():
        set_availability(cluster, "pause", *others)
        Deployments(scenario, cluster, simulation.user).deploy("")
        cluster.run_for(20)
        set_availability(cluster, "active", *others)
        assert busy(cluster) == {HOME: len(project)}
        yield cluster
        assert not cluster.errors


def set_availability(cluster: DataCluster, availability: str, *names: str) -> None:
    for name in names:
        assert cluster.type(["node", "update", "--availability", availability, name])[0] == 0


def drain(cluster: DataCluster, *options: str) -> str:
    code, said = cluster.type(["node", "drain", "--wait", *options, HOME])
    assert code == 0, said
    cluster.run_for(20)
    return said


def busy(cluster: DataCluster) -> dict[str, int]:
    return {host.name: len(host.running()) for host in cluster.hosts.values() if host.running()}


@pytest.mark.parametrize(
    ("second", "options"), [("VOLUME", ()), ("plain", ("--move-volumes",))], ids=["cache", "db"]
)
def test_the_volumes_of_a_stack_move_to_one_node(second: str, options: tuple[str, ...]) -> None:
    with at_home({"cache": ("VOLUME",), "db": (second,)}) as cluster:
        before = dict(cluster.ledger.disks[HOME].data)
        assert "warning" not in drain(cluster, *options)
        [(host, count)] = busy(cluster).items()
        assert count == len(before) == 2
        for name, content in before.items():
            assert content <= cluster.ledger.disks[host].data[name]


@pytest.mark.parametrize("data", ["plain", "/srv/db"])
@pytest.mark.parametrize("is_by_update", [False, True])
def test_a_cache_waits_with_the_database_of_its_stack(data: str, is_by_update: bool) -> None:
    with at_home({"cache": ("VOLUME",), "db": (data,)}) as cluster:
        if is_by_update:
            set_availability(cluster, "drain", HOME)
            cluster.run_for(20)
        else:
            assert drain(cluster).count("It is down until h2 is active again") == 2
        host = cluster.hosts[HOME]
        cluster.cut(host)
        cluster.run_for(200)  # a slow reboot
        assert busy(cluster) == {}
        host.is_connected = True
        host.wake.set()
        cluster.run_for(10)
        set_availability(cluster, "active", HOME)
        cluster.run_for(30)
        assert busy(cluster) == {HOME: 2}


def test_a_cache_follows_once_the_database_has_left() -> None:
    with at_home({"cache": ("VOLUME",), "db": ("plain",)}) as cluster:
        drain(cluster)
        [name] = (name for name in cluster.ledger.disks[HOME].data if name.endswith("plain"))
        assert cluster.type(["volume", "move", name, "h3"])[0] == 0
        cluster.run_for(30)
        assert busy(cluster) == {"h3": 2}
        assert not cluster.ledger.violations


def test_anonymous_data_that_cannot_move_waits_and_moves_once_a_node_is_free() -> None:
    with at_home({"db": ("VOLUME",)}) as cluster:
        set_availability(cluster, "pause", "h1", "h3")
        assert "s_db: It is down until h2 is active again, as its data is there" in drain(cluster)
        assert busy(cluster) == {}
        set_availability(cluster, "active", "h3")
        cluster.run_for(20)
        assert (busy(cluster), cluster.ledger.violations) == ({"h3": 1}, [])


def test_no_volume_moves_to_a_node_that_the_same_command_drains() -> None:
    with at_home({"db": ("VOLUME",)}) as cluster:
        code, said = cluster.type(["node", "drain", HOME, "h1", "h3"])
        assert (code, said.count("s_db: It is down until h2")) == (0, 1), said
        [home] = homes_of(cluster.state).values()
        assert (home.node_name, home.former_nodes) == (HOME, ())


def drain_as_docker(cluster: DataCluster) -> None:
    client = _Client(cluster)
    node = client.node(HOME)
    spec = node["Spec"] | {"Availability": "drain"}
    client.update_node(node["ID"], node["Version"]["Index"], spec)


def trial(cluster: DataCluster) -> Json:
    return _Client(cluster).request("GET", f"/stackyard/nodes/{HOME}/drain")


def reasons(cluster: DataCluster) -> str:
    return cluster.type(["ps", "--no-trunc", "s"])[1]


def has_left_with_its_data(cluster: DataCluster, before: dict[str, Any]) -> bool:
    [host] = busy(cluster)
    data = cluster.ledger.disks[host].data
    is_whole = all(content <= data[name] for name, content in before.items())
    return bool(before) and host != HOME and is_whole and not cluster.ledger.violations


class Copying:
    """Makes the copy that a move begins with slow, or lets it fail."""

    def __init__(self, patch: pytest.MonkeyPatch, cluster: DataCluster) -> None:
        self.takes_s = 0.0
        self.error = ""
        self.began_at_s: list[float] = []
        copy = VolumeTransfers._copy_while_running

        async def slowly(*arguments: Any, **options: Any) -> None:
            self.began_at_s.append(cluster.loop.time())
            await asyncio.sleep(self.takes_s)
            if self.error:
                raise Unavailable(self.error)
            await copy(*arguments, **options)

        patch.setattr(VolumeTransfers, "_copy_while_running", slowly)


def test_a_drain_through_the_api_copies_while_the_services_run(monkeypatch) -> None:
    with at_home({"cache": ("VOLUME",), "db": ("VOLUME",)}) as cluster:
        before = dict(cluster.ledger.disks[HOME].data)
        Copying(monkeypatch, cluster).takes_s = 100
        drain_as_docker(cluster)
        cluster.run_for(90)
        assert busy(cluster) == {HOME: 2}
        assert "the drain of h2 moves volume" in reasons(cluster)
        cluster.run_for(60)
        assert sorted(busy(cluster).values()) == [1, 1]
        cluster.run_for(90)
        assert has_left_with_its_data(cluster, before)


def test_a_new_leader_goes_on_with_the_moves_of_a_drain(monkeypatch) -> None:
    with at_home({"db": ("VOLUME",)}) as cluster:
        before = dict(cluster.ledger.disks[HOME].data)
        Copying(monkeypatch, cluster).takes_s = 100
        drain_as_docker(cluster)
        cluster.run_for(50)
        cluster.lose_leader()
        cluster.run_for(3)
        cluster.elect()
        cluster.run_for(90)
        assert busy(cluster) == {HOME: 1}
        cluster.run_for(60)
        assert has_left_with_its_data(cluster, before)


def test_activating_the_node_ends_the_move_and_restarts_nothing(monkeypatch) -> None:
    with at_home({"db": ("VOLUME",)}) as cluster:
        [container] = cluster.hosts[HOME].running()
        Copying(monkeypatch, cluster).takes_s = 100
        drain_as_docker(cluster)
        cluster.run_for(50)
        set_availability(cluster, "active", HOME)
        cluster.run_for(200)
        assert cluster.hosts[HOME].running() == [container]
        assert [task.id for task in cluster.state.tasks if task.is_active] == [container.task.id]
        [home] = homes_of(cluster.state).values()
        assert (home.node_name, home.hold, home.move_error) == (HOME, None, "")


def test_a_failed_move_says_why_and_is_tried_again_ever_more_rarely(monkeypatch) -> None:
    with at_home({"db": ("VOLUME", "idle")}) as cluster:
        before = {name: one for name, one in cluster.ledger.disks[HOME].data.items() if one}
        copying = Copying(monkeypatch, cluster)
        copying.error = "the link is broken"
        assert "That cannot move now: the link is broken" in drain(cluster)
        assert busy(cluster) == {}
        assert "Its move has failed, and is tried again: the link is broken" in reasons(cluster)
        cluster.run_for(120)
        pauses_s = [later - earlier for earlier, later in pairwise(copying.began_at_s)]
        # An attempt may wait a moment until its target has set aside what the last one has left.
        assert [math.floor(math.log2(pause_s)) for pause_s in pauses_s] == [1, 2, 3, 4, 5, 6]
        copying.error = ""
        cluster.run_for(150)
        assert has_left_with_its_data(cluster, before)


def test_the_warning_about_a_path_says_how_to_run_its_service_elsewhere() -> None:
    with at_home({"db": ("/srv/db",)}) as cluster:
        assert "name their new node: stack volume use /srv/db NODE" in drain(cluster)


def test_the_error_of_a_move_does_not_outlast_its_drain(monkeypatch) -> None:
    with at_home({"db": ("VOLUME",)}) as cluster:
        copying = Copying(monkeypatch, cluster)
        copying.error = "the link is broken"
        drain(cluster)
        set_availability(cluster, "active", HOME)
        cluster.run_for(30)
        copying.error = ""
        copying.takes_s = 100
        drain_as_docker(cluster)
        cluster.run_for(90)
        assert busy(cluster) == {HOME: 1}


@pytest.mark.parametrize(
    ("project", "outcomes"),
    [
        ({"db": ("VOLUME",), "web": ()}, {"s_db": "moves with data", "s_web": "moves"}),
        ({"cache": ("VOLUME",), "db": ("plain",)}, {"s_cache": "stops", "s_db": "stops"}),
        ({"db": ("plain",), "web": ("./nginx.conf",)}, {"s_db": "stops", "s_web": "moves"}),
    ],
)
def test_the_trial_of_a_drain_foretells_it_and_changes_nothing(
    project: Project, outcomes: dict[str, str]
) -> None:
    with at_home(project) as cluster:
        answer = trial(cluster)
        cluster.run_for(20)
        assert busy(cluster) == {HOME: 2}
        assert {effect["Name"]: effect["Outcome"] for effect in answer["Effects"]} == outcomes
        assert len(answer["Moving"]) == [*outcomes.values()].count("moves with data")
        drain_as_docker(cluster)
        cluster.run_for(30)
        down = {name for name, outcome in outcomes.items() if outcome == "stops"}
        running = {task.service_name for task in cluster.state.tasks if task.is_serving}
        assert running == outcomes.keys() - down
        assert {effect["Name"] for effect in trial(cluster)["Effects"]} == down


@pytest.mark.parametrize(("order", "outcome"), [("stop-first", "stops"), ("start-first", "stays")])
def test_the_trial_names_a_service_that_can_run_nowhere_else(order: str, outcome: str) -> None:
    with at_home({"web": ()}, order) as cluster:
        set_availability(cluster, "pause", "h1", "h3")
        [effect] = trial(cluster)["Effects"]
        assert effect["Outcome"] == outcome
        assert "as no other node can take it" in effect["Text"]
        drain_as_docker(cluster)
        cluster.run_for(30)
        assert bool(busy(cluster)) == (outcome == "stays")


def write_at_stop(cluster: DataCluster) -> None:
    """Let the containers at home write when they stop, and the host be slow to look by itself."""
    cluster.hosts[HOME].writes_at_stop = True
    cluster.look_s = 120


def host_with_last_write(cluster: DataCluster) -> str:
    """Return where the only task runs, which must have what was written to its idle volume."""
    assert not cluster.ledger.violations
    [host] = busy(cluster)
    [name] = (name for name in cluster.ledger.newest if "idle" in name)
    assert host in cluster.ledger.holders(name)
    return host


@pytest.mark.parametrize(
    ("mounts", "options"),
    [
        (("idle",), ()),
        (("idle",), ("--move-volumes",)),
        (("idle", "VOLUME"), ()),
        (("idle", "./nginx.conf"), ()),
        (("idle", "./nginx.conf"), ("--move-volumes",)),
        (("idle", "plain"), ("--move-volumes",)),
    ],
)
def test_a_drain_takes_along_what_a_task_first_writes_when_it_stops(
    mounts: tuple[str, ...], options: tuple[str, ...]
) -> None:
    with at_home({"cache": mounts}) as cluster:
        write_at_stop(cluster)
        assert "warning" not in drain(cluster, *options)
        assert host_with_last_write(cluster) != HOME


def test_a_move_takes_along_what_a_task_first_writes_when_it_stops() -> None:
    with at_home({"db": ("idle", "plain")}) as cluster:
        write_at_stop(cluster)
        code, said = cluster.type(["volume", "move", "s_plain", "h3"])
        assert (code, said.count("beginning again")) == (0, 1), said
        cluster.run_for(20)
        assert host_with_last_write(cluster) == "h3"


def test_an_update_on_a_paused_node_does_not_leave_what_a_task_first_writes_when_it_stops() -> None:
    with at_home({"cache": ("idle",)}) as cluster:
        write_at_stop(cluster)
        set_availability(cluster, "pause", HOME)
        assert cluster.type(["service", "update", "-d", "--force", "s_cache"])[0] == 0
        cluster.run_for(20)
        set_availability(cluster, "active", HOME)
        cluster.run_for(20)
        assert host_with_last_write(cluster) == HOME


def test_a_drain_warns_of_a_last_write_that_waits_with_its_stack() -> None:
    with at_home({"cache": ("idle",), "db": ("plain",)}) as cluster:
        write_at_stop(cluster)
        assert "s_cache: It is down until h2 is active again" in drain(cluster)
        assert busy(cluster) == {}


def test_a_drain_through_the_api_takes_the_last_write_along() -> None:
    with at_home({"cache": ("idle",)}) as cluster:
        write_at_stop(cluster)
        drain_as_docker(cluster)
        cluster.run_for(30)
        assert host_with_last_write(cluster) != HOME


def test_a_service_that_is_down_does_not_wait_for_the_move_of_one_that_runs(monkeypatch) -> None:
    with at_home({"cache": ("idle",), "db": ("VOLUME",)}) as cluster:
        write_at_stop(cluster)
        copying = Copying(monkeypatch, cluster)
        copying.takes_s = 100
        drain_as_docker(cluster)
        cluster.run_for(150)
        assert list(busy(cluster).values()) == [2]
        assert HOME not in busy(cluster)


def test_a_drain_does_not_wait_for_a_task_whose_replacement_starts_first() -> None:
    with at_home({"web": ("idle",)}, "start-first") as cluster:
        assert cluster.type(["node", "drain", HOME])[0] == 0
        assert HOME in busy(cluster)


def test_a_drain_fails_while_a_first_write_cannot_be_reported_and_then_takes_it_along() -> None:
    with at_home({"web": ("idle", "./nginx.conf")}, "start-first") as cluster:
        host = cluster.hosts[HOME]
        host.delays_volumes = True
        [container] = host.running()
        [idle] = (use for use in container.uses if "idle" in use.name)
        host.note_write(idle)
        code, said = cluster.type(["node", "drain", "--move-volumes", HOME])
        assert (code, "s_web.1 does not stop" in said) == (1, True), said
        cluster.run_for(20)
        assert busy(cluster) == {}
        host.delays_volumes = False
        host.wake.set()
        cluster.run_for(10)
        assert host_with_last_write(cluster) == HOME
        drain(cluster, "--move-volumes")
        assert host_with_last_write(cluster) != HOME

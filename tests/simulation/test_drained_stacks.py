"""`stack node drain` loses no anonymous data, and spreads a stack's data over no further node."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_deployments import Deployments
from tests.simulation.data_scenarios import HOSTS, Project, Scenario
from tests.simulation.data_simulation import DataSimulation

HOME = "h2"


@contextmanager
def at_home(project: Project) -> Iterator[DataCluster]:
    """Yield a cluster in which all services have their data on `HOME`."""
    scenario = Scenario(project, (), has_git=False, has_block=False)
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
            assert drain(cluster).count("the drain stops") == 2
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


def test_a_cache_goes_on_once_the_database_has_left() -> None:
    with at_home({"cache": ("VOLUME",), "db": ("plain",)}) as cluster:
        assert "If the stack's other data leaves first, it starts empty" in drain(cluster)
        [name] = (name for name in cluster.ledger.disks[HOME].data if name.endswith("plain"))
        assert cluster.type(["volume", "move", name, "h3"])[0] == 0
        cluster.run_for(30)
        assert sum(busy(cluster).values()) == 2


def test_a_drain_succeeds_although_anonymous_data_cannot_move() -> None:
    with at_home({"cache": ("VOLUME",)}) as cluster:
        for name in ("h1", "h3"):
            set_availability(cluster, "pause", name)
        assert "without the data in its anonymous volume" in drain(cluster)
        assert busy(cluster) == {}

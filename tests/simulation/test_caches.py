"""A cache comes back from its backup, where it would start empty. Other anonymous data waits."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cluster.features.backups.rules.node_loss import LossForecast
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_deployments import Deployments
from tests.simulation.data_hosts import Host
from tests.simulation.data_scenarios import Scenario
from tests.simulation.data_simulation import DataSimulation


@contextmanager
def backed_up(*mounts: str, image: str = "redis") -> Iterator[tuple[DataCluster, Host]]:
    """Yield a cluster with one service under the stack's block, and the host of that service."""
    scenario = Scenario({image: mounts}, (), has_git=False, has_block=True)
    simulation = DataSimulation(scenario)
    cluster = simulation.cluster
    with cluster.running():
        Deployments(scenario, cluster, simulation.user).deploy("")
        cluster.run_for(20)
        [host] = busy_hosts(cluster)
        yield cluster, host
        assert not cluster.errors


def busy_hosts(cluster: DataCluster) -> list[Host]:
    return [host for host in cluster.hosts.values() if host.running()]


def lose(cluster: DataCluster, host: Host) -> None:
    cluster.cut(host)
    host.power_off()


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_cache_returns_with_its_data(is_removed: bool) -> None:
    with backed_up("VOLUME") as (cluster, host):
        [(name, content)] = cluster.ledger.disks[host.name].data.items()
        forecast = LossForecast(cluster.state, cluster.clock.now())
        effects = forecast.effects(cluster.state.node(host.node_id), has_images=False)
        assert [one.outcome for one in effects if one.kind == "service"] == ["fails over"]
        lose(cluster, host)
        cluster.run_for(40)
        assert not busy_hosts(cluster), "the node may be rebooting"
        if is_removed:
            assert cluster.type(["node", "rm", host.node_id])[0] == 0
        cluster.run_for(15 if is_removed else 70)
        [other] = busy_hosts(cluster)
        assert content <= cluster.ledger.disks[other.name].data[name]


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_database_goes_back_to_its_backup_only_when_a_person_says_so(is_removed: bool) -> None:
    with backed_up("VOLUME", image="postgres") as (cluster, host):
        [(name, content)] = cluster.ledger.disks[host.name].data.items()
        forecast = LossForecast(cluster.state, cluster.clock.now())
        effects = forecast.effects(cluster.state.node(host.node_id), has_images=False)
        assert [one.outcome for one in effects if one.kind == "service"] == ["stops"]
        lose(cluster, host)
        cluster.run_for(40)
        if is_removed:
            assert cluster.type(["node", "rm", "--force", host.node_id])[0] == 0
        cluster.run_for(200)
        assert not busy_hosts(cluster)
        [waiting] = (task for task in cluster.state.tasks if task.is_active)
        assert f"`stack backup restore {name}` restores it" in waiting.status.error
        assert cluster.type(["backup", "restore", "--yes", name])[0] == 0
        cluster.run_for(15)
        [other] = busy_hosts(cluster)
        assert content <= cluster.ledger.disks[other.name].data[name]


def test_a_service_with_a_named_volume_waits_for_a_person() -> None:
    with backed_up("saved", "VOLUME") as (cluster, host):
        lose(cluster, host)
        cluster.run_for(200)
        assert not busy_hosts(cluster)


def test_a_cache_waits_for_a_node_that_is_down_on_purpose() -> None:
    with backed_up("VOLUME") as (cluster, host):
        assert cluster.type(["node", "update", "--availability", "drain", host.name])[0] == 0
        lose(cluster, host)
        cluster.run_for(200)
        assert not busy_hosts(cluster)

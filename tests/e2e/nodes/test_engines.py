"""Containers outlast an upgrade of their engine."""

from collections.abc import Iterator

import pytest

from tools.lab.cluster import HOSTS, Cluster, three_hosts, wait_for
from tools.lab.docker_release import search_path
from tools.lab.host import LabError
from tools.lab.programs import missing_tool
from tools.support.small_image import import_small

NAME, SUBNET = "engines-e2e", "10.78.2.0/24"
OLD, NEW = 1, 2  # hosts; both are managers


@pytest.fixture(scope="module")
def mixed() -> Iterator[Cluster]:
    """The machine's own engine on h1; on the others the newest, which gives every image a digest."""
    try:
        search_path("newest")
    except LabError as error:
        missing_tool(str(error))
    with three_hosts(NAME, SUBNET, "machine,newest,newest") as cluster:
        cluster.restore()
        cluster.docker("node", "promote", "h2", "h3")
        for host in HOSTS:
            wait_for(
                f"h{host} to manage", lambda host=host: cluster.api("GET", "/nodes", host=host)
            )
        import_small(cluster.lab, *HOSTS)
        yield cluster


@pytest.fixture
def cluster(mixed: Cluster) -> Iterator[Cluster]:
    yield mixed
    mixed.remove_services()
    wait_for("the containers to go", lambda: not mixed.containers(all_states=True))


@pytest.mark.variant(of="test_a_container_that_survives_its_engine_stays_running")
def test_containers_survive_an_engine_upgrade_with_live_restore(cluster: Cluster) -> None:
    web = {"image": "stackyard/hello:1", "ports": ["8080:8080"], "deploy": {"mode": "global"}}
    cluster.deploy("shop", {"web": web})
    containers = {container.id for container in cluster.wait_running("shop_web", len(HOSTS))}
    with cluster.lab.live_restore(OLD), cluster.long_heartbeats():
        for release in ("newest", "machine"):
            replace_engine(cluster, release)
            assert cluster.container_ids("shop_web") == containers
            answers = {cluster.http(OLD, 8080) for _ in HOSTS}
            assert len(answers) == len(HOSTS)  # each task in turn
    assert {c.id for c in cluster.wait_running("shop_web", len(HOSTS))} == containers


def replace_engine(cluster: Cluster, release: str) -> None:
    """Give OLD another release of Docker and wait until the managers know it."""
    cluster.lab.start_engine(OLD, release=release)
    # The first command is in the version of the engine that came, not of the one that went.
    cluster.docker("run", "--rm", "--network", "none", "stackyard/test:1", "true", host=OLD)
    cluster.docker("version", host=OLD)
    cluster.wait_for_node(OLD, "ready")
    version = cluster.lab.engine(OLD, "GET", "/version")["Version"]
    wait_for(
        "the managers to know the engine",
        lambda: cluster.node(OLD)["Description"]["Engine"]["EngineVersion"] == version,
    )

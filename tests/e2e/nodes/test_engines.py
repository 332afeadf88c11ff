"""Clusters whose nodes have different releases of Docker, and engines that are upgraded."""

import json
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, idle, lean, three_hosts, wait_for
from tools.lab.docker_release import search_path
from tools.lab.host import NETNS, LabError
from tools.lab.programs import missing_tool
from tools.support.small_image import SMALL, import_small
from tools.workloads.registry import USER, Registry

NAME, SUBNET = "engines-e2e", "10.78.2.0/24"
OLD, NEW = 1, 2  # hosts; both are managers
LISTENER_PORT = 5001
FORCED_UPDATE = ("service", "update", "--detach", "--force", "--no-resolve-image")


@dataclass(frozen=True)
class Listener:
    """Where it listens, and the file with the questions."""

    address: str
    asked: Path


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


@pytest.fixture
def registry(cluster: Cluster) -> Iterator[Registry]:
    """A registry that has an image of its own under the name that `image` gives."""
    with tempfile.TemporaryDirectory(prefix="sy-reg-") as directory:
        found = Registry(cluster.lab, OLD, Path(directory))
        try:
            found.start()
            login = ("login", "--username", USER, "--password-stdin", found.address)
            cluster.docker(*login, stdin=found.password)
            commit(cluster, OLD, image(found), "registry")
            cluster.docker("push", "--quiet", image(found))
            cluster.docker("rmi", image(found))
            yield found
        finally:
            found.stop()


@pytest.fixture
def listener(cluster: Cluster) -> Iterator[Listener]:
    """A server in place of a registry that records each request and responds to none."""
    place = cluster.address(OLD)
    with tempfile.NamedTemporaryFile(prefix="sy-asked-") as asked:
        server = ("python3", "-m", "http.server", "--bind", place, str(LISTENER_PORT))
        network = f"--net={NETNS / cluster.lab.host(OLD).label}"
        with subprocess.Popen(
            ["nsenter", network, *server, "--directory", asked.name],
            stdout=subprocess.DEVNULL,
            stderr=asked,
        ) as process:
            yield Listener(f"{place}:{LISTENER_PORT}", Path(asked.name))
            process.terminate()


def image(registry: Registry) -> str:
    return f"{registry.address}/team/web:1"


def everywhere(name: str) -> dict[str, Any]:
    """A service with one task of an image on each host, which are all updated at once."""
    return {**lean(mode="global", update_config={"parallelism": 0}), "image": name}


def commit(cluster: Cluster, host: int, name: str, origin: str) -> None:
    """Make an image on one host, with a label for its origin."""
    container = cluster.docker("create", SMALL, host=host).stdout.strip()
    cluster.docker("commit", "--change", f"LABEL origin={origin}", container, name, host=host)
    cluster.docker("rm", container, host=host)


def origins(cluster: Cluster, service: str) -> dict[int, str]:
    """Where the images of a service's containers come from, by host."""
    return {
        container.host: cluster.inspect(container)["Config"]["Labels"]["origin"]
        for container in cluster.wait_running(service, len(HOSTS))
    }


ASKED = [OLD, NEW]


@pytest.mark.variant(
    of="test_hello_runs_on_every_host_is_listed_and_a_repeated_deployment_changes_nothing"
)
@pytest.mark.parametrize("asked", ASKED)
def test_local_images_without_a_registry_are_neither_pinned_nor_replaced(
    cluster: Cluster, registry: Registry, asked: int
) -> None:
    made_here = dict.fromkeys(HOSTS, "here")
    for host in HOSTS:
        commit(cluster, host, image(registry), "here")
    service = everywhere(image(registry))
    file = cluster.compose_file({"services": {"web": service}})
    # Without a login the registry gives no digest; with one its image would be used.
    said = cluster.stack("deploy", "-c", file, "--stable", "0", "shop", host=asked).stderr
    assert "each node uses its own copy" in said
    assert origins(cluster, "shop_web") == made_here

    # The nodes have a login now, and would get the registry's image if they asked.
    before = cluster.container_ids("shop_web")
    cluster.docker(*FORCED_UPDATE, "--with-registry-auth", "shop_web", host=asked)
    cluster.wait_running("shop_web", len(HOSTS), without=before)
    assert origins(cluster, "shop_web") == made_here


@pytest.mark.variant(
    of="test_hello_runs_on_every_host_is_listed_and_a_repeated_deployment_changes_nothing"
)
@pytest.mark.parametrize("asked", ASKED)
def test_no_registry_is_queried_for_images_that_only_nodes_have(
    cluster: Cluster, listener: Listener, asked: int
) -> None:
    def questions() -> str:
        return listener.asked.read_text()

    def pull_is_seen() -> bool:
        cluster.docker("pull", f"{listener.address}/team/none:1", host=asked, code=1)
        return bool(questions())

    wait_for("the listener to see a pull", pull_is_seen)
    before = questions()
    made = f"{listener.address}/team/made:1"
    for host in HOSTS:
        cluster.docker("tag", SMALL, made, host=host)
    cluster.asked = asked
    try:
        cluster.deploy("shop", {"web": everywhere(made)})
        first = {container.id for container in cluster.wait_running("shop_web", len(HOSTS))}
        cluster.docker(*FORCED_UPDATE, "shop_web")
        cluster.wait_running("shop_web", len(HOSTS), without=first)
    finally:
        cluster.asked = OLD
    assert questions() == before


@pytest.mark.variant(of="test_a_stack_is_pinned_and_keeps_its_images_without_the_registry")
@pytest.mark.parametrize("asked", ASKED)
def test_an_image_from_a_registry_is_pinned_and_pulled_by_all_nodes(
    cluster: Cluster, registry: Registry, asked: int
) -> None:
    for host in HOSTS:
        cluster.docker("rmi", "--force", image(registry), host=host, code=None)
    file = cluster.compose_file({"services": {"web": everywhere(image(registry))}})
    deploy = ("deploy", "-c", file, "--stable", "0", "--with-registry-auth", "shop")
    env = {"DOCKER_CONFIG": cluster.docker_config}
    cluster.stack(*deploy, host=asked, env=env)
    assert origins(cluster, "shop_web") == dict.fromkeys(HOSTS, "registry")
    spec = cluster.service("shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert spec["Image"].startswith(f"{image(registry)}@sha256:")


@pytest.mark.variant(of="test_pull_chooses_the_image_and_rmi_removes_it")
def test_a_forced_update_pulls_the_current_image_on_every_engine(
    cluster: Cluster, registry: Registry
) -> None:
    """Also where the engine does not distinguish pulled images, and stackd was restarted."""
    for host in HOSTS:
        cluster.docker("rmi", "--force", image(registry), host=host, code=None)
    create = ("service", "create", "--detach", "--no-resolve-image", "--with-registry-auth")
    options = ("--mode", "global", "--network", "host", "--update-parallelism", "0")
    cluster.docker(*create, "--name", "web", *options, image(registry))
    assert origins(cluster, "web") == dict.fromkeys(HOSTS, "registry")
    cluster.lab.kill_stackd(3)
    cluster.lab.start_stackd(3)
    wait_for("h3 to be ready", lambda: cluster.node(3)["Status"]["State"] == "ready")

    newer = f"{registry.address}/team/web:newer"
    commit(cluster, NEW, newer, "newer")
    config = json.loads((Path(cluster.docker_config) / "config.json").read_text())
    assert registry.address in config["auths"]
    cluster.docker("push", "--quiet", newer, host=NEW)
    cluster.docker("pull", "--quiet", newer, host=OLD)
    cluster.docker("tag", newer, image(registry), host=OLD)
    cluster.docker("push", "--quiet", image(registry), host=OLD)
    before = cluster.container_ids("web")
    cluster.docker(*FORCED_UPDATE, "web")
    cluster.wait_running("web", len(HOSTS), without=before)
    assert origins(cluster, "web") == dict.fromkeys(HOSTS, "newer")


@pytest.mark.variant(of="test_tasks_of_a_worker_whose_engine_was_killed_are_replaced")
def test_tasks_return_after_an_upgrade_and_a_rollback_of_the_engine(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": idle(placement={"constraints": [f"node.hostname==h{OLD}"]})})
    for release in ("newest", "machine"):
        before = {c.id for c in cluster.wait_running("shop_web", 1)}
        replace_engine(cluster, release)
        cluster.wait_running("shop_web", 1, without=before)


@pytest.mark.variant(of="test_tasks_of_a_worker_whose_engine_was_killed_are_replaced")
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

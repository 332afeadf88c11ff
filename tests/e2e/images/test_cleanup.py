"""A node that lacks room removes what the cluster has brought and does not need, and nothing else."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from cluster.engine.disk_usage import read_usage, usage_path
from tests.e2e.images.private_registry import (
    image,
    registry,  # noqa: F401 - a fixture
)
from tools.lab.cluster import MANAGER, wait_for
from tools.lab.programs import tool
from tools.support.small_image import SMALL, busybox_archive, import_small

MIB = 1 << 20
RESERVE = 64 * MIB
HERE = f"node.hostname==h{MANAGER}"
IDLE = """CMD ["sh", "-c", "trap 'exit 0' TERM; sleep 100000 & wait"]"""


@pytest.fixture(scope="module")
def small_disk(hosts):
    hosts.lab.give_disk(MANAGER, 1200 * MIB)
    yield
    hosts.lab.take_disk(MANAGER)


@pytest.fixture
def tight(small_disk, cluster):
    """The cluster, whose manager has a disk of its own and no unused images."""
    cluster.stack("image", "prune", "--yes")
    yield cluster
    cluster.lab.free_disk(MANAGER)
    cluster.stack("image", "prune", "--automatic", "on")


def import_image(cluster, name, content):
    """Give the manager's engine an image with a file, and return the image's ID."""
    file = Path(cluster.docker_config, "image.tar")
    file.write_bytes(busybox_archive())
    with tarfile.open(file, "a") as tar:
        member = tarfile.TarInfo("content")
        member.size = len(content)
        tar.addfile(member, io.BytesIO(content))
    return cluster.docker("import", "--change", IDLE, str(file), name).stdout.strip()


def publish(cluster, registry, tag):  # noqa: F811 - the fixture's value
    """Put an image into the registry that takes 60 MiB on a node, and return its ID."""
    name = image(registry, tag)
    image_id = import_image(cluster, name, tag.encode() * 60 * MIB)
    cluster.docker("push", "--quiet", name)
    cluster.docker("rmi", name)
    return image_id


def start(cluster, name):
    """Have a service without a stack run an image; only the one before stays for a rollback."""
    options = ("--detach", "--with-registry-auth", "--update-monitor=100ms")
    if "web" in cluster.service_names():
        cluster.docker("service", "update", *options, "--image", name, "web")
    else:
        place = ("--network=host", f"--constraint={HERE}")
        cluster.docker("service", "create", *options, *place, "--name=web", name)


def run(cluster, name):
    former = cluster.container_ids("web")
    start(cluster, name)
    cluster.wait_running("web", 1, without=former)


def image_ids(cluster):
    return {one["Id"] for one in cluster.lab.engine(MANAGER, "GET", "/images/json")}


@pytest.mark.variant(of="test_a_node_removes_its_old_builds_and_their_cache_but_not_a_users")
def test_a_pull_gets_the_room_of_old_images_but_not_of_those_of_users(tight, registry):  # noqa: F811
    ids = {tag: publish(tight, registry, tag) for tag in "abcde"}
    tight.docker("pull", image(registry, "a"))
    for tag in "abcd":
        run(tight, image(registry, tag))
    tight.docker("tag", ids["b"], image(registry, "named-by-a-user"))

    tight.lab.fill_disk(MANAGER, RESERVE + 30 * MIB)
    run(tight, image(registry, "e"))
    assert ids["c"] not in image_ids(tight)
    assert image_ids(tight) >= {ids[tag] for tag in "abde"}
    assert not any(task.error for task in tight.tasks("web"))

    registry.stop()
    tight.lab.free_disk(MANAGER)
    former = tight.container_ids("web")
    tight.docker("service", "rollback", "--detach", "web")
    (container,) = tight.wait_running("web", 1, without=former)
    assert tight.inspect(container)["Image"] == ids["d"]


def test_a_node_removes_its_old_builds_and_their_cache_but_not_a_users(tight, tmp_path):
    lab = tight.lab
    import_small(lab, MANAGER)
    (tmp_path / "config").mkdir()
    (tmp_path / "config/cli-plugins").symlink_to(tool("buildx") / "cli-plugins")
    project = tmp_path / "built"
    project.mkdir()
    stages = f"FROM {SMALL} AS made\nCOPY page /made\nFROM {SMALL}\nCOPY --from=made /made /page\n"
    (project / "Dockerfile").write_text(stages)
    (project / "compose.yaml").write_text("services: {web: {build: .}}")

    def cache_ids():
        entries = read_usage(lab.engine(MANAGER, "GET", usage_path("build-cache"))).build_cache
        return {one["ID"] for one in entries if one["Type"] == "regular"}

    (project / "page").write_bytes(os.urandom(1000))
    docker = ("env", f"DOCKER_CONFIG={tmp_path}/config", "docker")
    lab.enter(MANAGER, *docker, "buildx", "build", "--tag", "by-hand:1", str(project))
    before = image_ids(tight) | cache_ids()
    for _ in range(2):
        (project / "page").write_bytes(os.urandom(1000))
        options = ("--build-on", f"h{MANAGER}", "-c", str(project / "compose.yaml"))
        tight.stack("build", *options, env={"DOCKER_CONFIG": f"{tmp_path}/config"})
    newest = lab.engine(MANAGER, "GET", "/images/built-web/json")["Id"]
    left = (image_ids(tight) | cache_ids()) - before - {newest}
    assert len(left) >= 3

    lab.fill_disk(MANAGER, RESERVE)
    wait_for(
        "the builds to go",
        lambda: left.isdisjoint(image_ids(tight) | cache_ids()),
    )
    assert image_ids(tight) | cache_ids() >= before | {newest}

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
from tools.lab.cluster import MANAGER, lean, wait_for
from tools.lab.programs import tool
from tools.support.small_image import SMALL, busybox_archive, import_small

MIB = 1 << 20
RESERVE = 64 * MIB
HERE = f"node.hostname==h{MANAGER}"
IDLE = """CMD ["sh", "-c", "trap 'exit 0' TERM; sleep 100000 & wait"]"""
ANOTHER_CAUSE = pytest.mark.variant(
    of="test_a_pull_gets_the_room_of_old_images_but_not_of_those_of_users"
)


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


def leave_unneeded_image(cluster, registry):  # noqa: F811 - the fixture's value
    image_id = publish(cluster, registry, "a")
    run(cluster, image(registry, "a"))
    cluster.remove_services()
    wait_for("the container to go", lambda: not cluster.containers(all_states=True))
    return image_id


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


@pytest.mark.variant(of="test_a_prune_frees_the_layers_when_no_record_can_be_written")
def test_without_cleanups_a_full_manager_warns_starts_and_prunes_at_once(tight, registry):  # noqa: F811
    unneeded = leave_unneeded_image(tight, registry)
    tight.stack("image", "prune", "--automatic", "off")
    import_image(tight, "large:1", os.urandom(20 * MIB))
    tight.lab.fill_disk(MANAGER, RESERVE + 18 * MIB)
    engine = {"STACK_BUILD_HOST": f"unix://{tight.lab.host(MANAGER).engine_socket}"}
    assert "no space" in tight.stack("image", "push", "large:1", env=engine, code=1).stderr
    assert unneeded in image_ids(tight)

    def warnings():
        return tight.stack("cluster", "doctor", "--json", code=None).stdout

    tight.lab.free_disk(MANAGER)
    tight.lab.fill_inodes(MANAGER, 8000)
    wait_for("the warning", lambda: "inodes used, most of all by other files" in warnings())

    for number in range(2):
        tight.lab.kill_stackd(MANAGER)
        tight.lab.fill_inodes(MANAGER)
        tight.lab.fill_disk(MANAGER)
        tight.lab.start_stackd(MANAGER)
        wait_for("the manager to lead", lambda: tight.api("GET", "/swarm"))
        for host in tight.hosts:
            tight.wait_for_node(host, "ready")
        tight.stack("node", "update", "--label-add", f"start{number}=yes", "h2")
    assert {"start0", "start1"} <= set(tight.node(2)["Spec"]["Labels"])
    wait_for("the sessions", lambda: not tight.stack("image", "ls", "--nodes").stderr)
    tight.lab.fill_disk(MANAGER)
    pruned = tight.stack("image", "prune", "--yes")
    assert not pruned.stderr
    assert unneeded not in image_ids(tight)


@ANOTHER_CAUSE
def test_a_push_gets_the_room_of_the_engines_old_images(tight, registry):  # noqa: F811
    unneeded = leave_unneeded_image(tight, registry)
    import_image(tight, "large:1", os.urandom(30 * MIB))
    tight.lab.fill_disk(MANAGER, RESERVE + 22 * MIB)
    engine = {"STACK_BUILD_HOST": f"unix://{tight.lab.host(MANAGER).engine_socket}"}
    tight.stack("image", "push", "large:1", env=engine)
    assert unneeded not in image_ids(tight)


@pytest.mark.parametrize("source", [2, pytest.param(MANAGER, marks=ANOTHER_CAUSE)])
@pytest.mark.variant(of="test_a_pull_gets_the_room_of_old_images_but_not_of_those_of_users")
def test_a_backup_gets_the_room_of_old_images(tight, registry, source):  # noqa: F811
    unneeded = leave_unneeded_image(tight, registry)
    tight.stack("node", "update", "--availability", "drain", "h3")
    placement = {"constraints": [f"node.hostname==h{source}"]}
    db = {**lean(placement=placement), "volumes": ["data:/data"]}

    def deploy(volume):
        file = tight.compose_file({"services": {"db": db}, "volumes": {"data": volume}})
        tight.stack("deploy", "--stable", "0", "--resolve-image", "never", "-c", file, "notes")

    deploy({})
    (container,) = tight.wait_running("notes_db", 1)
    tight.enter(container, "sh", "-c", f"head -c {40 * MIB} /dev/urandom >/data/rows")
    tight.lab.fill_disk(MANAGER, RESERVE + 30 * MIB)
    deploy({"x-stack": {"backups": 1}})
    tight.stack("backup", "run", "notes_data")
    assert unneeded not in image_ids(tight)


@pytest.mark.parametrize("builder", ["buildkit", pytest.param("classic", marks=ANOTHER_CAUSE)])
def test_a_node_removes_its_old_builds_and_their_cache_but_not_a_users(tight, tmp_path, builder):
    lab = tight.lab
    import_small(lab, MANAGER)
    (tmp_path / "config").mkdir()
    if builder == "buildkit":
        (tmp_path / "config/cli-plugins").symlink_to(tool("buildx") / "cli-plugins")
    project = tmp_path / builder
    project.mkdir()
    stages = f"FROM {SMALL} AS made\nCOPY page /made\nFROM {SMALL}\nCOPY --from=made /made /page\n"
    (project / "Dockerfile").write_text(stages)
    (project / "compose.yaml").write_text("services: {web: {build: .}}")

    def cache_ids():
        entries = read_usage(lab.engine(MANAGER, "GET", usage_path("build-cache"))).build_cache
        return {one["ID"] for one in entries if one["Type"] == "regular"}

    (project / "page").write_bytes(os.urandom(1000))
    docker = ("env", f"DOCKER_CONFIG={tmp_path}/config", "docker")
    build = ("buildx", "build") if builder == "buildkit" else ("build",)
    lab.enter(MANAGER, *docker, *build, "--tag", f"by-hand:{builder}", str(project))
    before = image_ids(tight) | cache_ids()
    for _ in range(2):
        (project / "page").write_bytes(os.urandom(1000))
        options = ("--build-on", f"h{MANAGER}", "-c", str(project / "compose.yaml"))
        tight.stack("build", *options, env={"DOCKER_CONFIG": f"{tmp_path}/config"})
    newest = lab.engine(MANAGER, "GET", f"/images/{builder}-web/json")["Id"]
    left = (image_ids(tight) | cache_ids()) - before - {newest}
    assert len(left) >= 3

    lab.fill_disk(MANAGER, RESERVE)
    wait_for(
        "the builds to go",
        lambda: left.isdisjoint(image_ids(tight) | cache_ids()),
    )
    assert image_ids(tight) | cache_ids() >= before | {newest}

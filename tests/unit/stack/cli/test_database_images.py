"""A deployment does not upgrade a database because its tag has moved.

The command talks to a real API server, whose cluster is in memory.
"""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.model.volumes.volume import NodeVolume
from tests.unit.cluster.features.registry.images import image
from tests.unit.stack.cli.image_cluster import Cluster, cluster, take_down, use_token

__all__ = ["cluster"]
FILE = """
name: shop
services:
  dump: {image: "postgres:16", command: pg_dump, volumes: [dumps:/dumps]}
  main: {image: "postgres:16", volumes: [data:/var/lib/postgresql/data]}
  own: {image: "corp/store:1", volumes: [own:/var/lib/store]}
  web: {image: "app:1", volumes: [uploads:/uploads]}
volumes: {data: , dumps: , own: , uploads: }
"""
TAGS = ("postgres:16", "postgres:17", "corp/store:1", "app:1")
DOCKER = {"User-Agent": "Docker-Client/28.2.2 (linux)"}


@pytest.fixture(autouse=True)
async def moved_tags(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deploy release 1 of all images, let a node see the data, and publish release 2."""
    (tmp_path / "settings").mkdir()
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "settings"))
    publish(cluster, "1")
    await cluster.deploy(file=FILE)
    assert cluster.node.memory is not None
    node = next(iter(cluster.node.store().view().nodes))
    volumes = (
        NodeVolume(name="shop_data"),
        NodeVolume(name="shop_dumps"),
        NodeVolume(name="shop_own", databases=(".",)),
        NodeVolume(name="shop_uploads"),
    )
    await cluster.node.memory.update(lambda tx: tx.update(replace(node, volumes=volumes)))
    publish(cluster, "2")


def publish(cluster: Cluster, release: str) -> None:
    cluster.engine.digests |= dict.fromkeys(TAGS, f"sha256:{release * 64}")


def releases(cluster: Cluster, stack: str = "shop") -> str:
    """Return the release of each service in the order of their names, or "-" without a digest."""
    services = cluster.node.store().view().services.find("stack", stack)
    specs = sorted((service.spec for service in services), key=lambda spec: spec.name)
    return "".join(spec.image.partition("@sha256:")[2][:1] or "-" for spec in specs)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("deploy -d", "2112"),
        ("diff -o plan.json; deploy -d --plan plan.json", "2112"),
        ("down; deploy -d", "2112"),
        ("deploy -d --resolve-image always", "2222"),
        ("pull; deploy -d", "2222"),
        ("pull main; deploy -d", "2212"),
        ("pull; deploy -d; publish 3; deploy -d", "3223"),
        ("service update -d --image postgres:16 shop_main; deploy -d", "2212"),
    ],
)
async def test_only_a_pull_upgrades_a_database(
    cluster: Cluster, script: str, expected: str
) -> None:
    for command, *words in map(str.split, script.split(";")):
        if command == "publish":
            publish(cluster, *words)
        elif command == "down":
            await take_down(cluster)
        else:
            await cluster.stack(command, *words, code=10 if command == "diff" else 0)
    assert releases(cluster) == expected


@pytest.mark.parametrize(
    "changed",
    ['main: {image: "postgres:17"', 'main: {pull_policy: always, image: "postgres:16"'],
)
async def test_the_file_upgrades_a_database(cluster: Cluster, changed: str) -> None:
    await cluster.deploy(file=FILE.replace('main: {image: "postgres:16"', changed))
    assert releases(cluster) == "2212"


async def test_a_database_follows_its_build(cluster: Cluster) -> None:
    await cluster.deploy(file=FILE.replace("own: {image", "own: {build: ., image"))
    assert releases(cluster) == "2122"


async def test_a_database_takes_an_image_that_a_user_pushes(cluster: Cluster) -> None:
    await cluster.push("patched", stack="", name="postgres:16")
    pushed = f"postgres:16@{image(b'patched')[0]}"
    await deploy_with_docker(cluster, "shop_main", pushed)
    assert image_of(cluster, "shop_main") == pushed
    await cluster.push("patched again", stack="", name="postgres:16")
    await cluster.deploy(file=FILE)
    assert image_of(cluster, "shop_main") == f"postgres:16@{image(b'patched again')[0]}"


@pytest.mark.parametrize("has_token", [False, True])
@pytest.mark.parametrize("is_down", [False, True])
async def test_a_renamed_database_keeps_the_image_of_its_data_and_not_that_of_a_client(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, *, is_down: bool, has_token: bool
) -> None:
    if has_token:
        await use_token(cluster, monkeypatch)
    await cluster.deploy(file=FILE)
    if is_down:
        await take_down(cluster)
    renamed = FILE.replace("  main:", "  main2:").replace("  own:", "  own2:")
    Path("compose.yml").write_text(renamed)
    await cluster.stack("deploy", "--detach", "--prune")
    assert releases(cluster) == "2112"


async def test_a_database_that_has_run_without_a_digest_gets_none(cluster: Cluster) -> None:
    update = ("service", "update", "-d", "--no-resolve-image", "--image", "postgres:16")
    await cluster.stack(*update, "shop_main")
    await cluster.deploy(file=FILE)
    assert releases(cluster) == "2-12"
    await take_down(cluster)
    await cluster.deploy(file=FILE)
    assert releases(cluster) == "2-12"


def image_of(cluster: Cluster, name: str) -> str:
    service = cluster.node.store().view().service_by_name(name)
    assert service is not None
    return service.spec.image


async def deploy_with_docker(
    cluster: Cluster, name: str, sent: str, *, written: str = "", is_new: bool = False
) -> str:
    """Send a service with this image as ``docker stack deploy`` does; return the warnings."""
    service = (await cluster.api("GET", f"/services/{name}"))[1]
    spec = service["Spec"]
    del spec["TaskTemplate"]["Runtime"]
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = sent
    spec["Labels"]["com.docker.stack.image"] = written or sent.partition("@")[0]
    path = f"/services/{name}/update?version={service['Version']['Index']}"
    if is_new:
        await cluster.remove(name)
        path = "/services/create"
    status, answer = await cluster.api("POST", path, spec, **DOCKER)
    assert status in {200, 201}, answer
    return str(answer.get("Warnings"))


@pytest.mark.parametrize("is_new", [False, True])
async def test_a_deployment_by_dockers_client_keeps_the_images_of_databases(
    cluster: Cluster, *, is_new: bool
) -> None:
    for name in ("shop_dump", "shop_main", "shop_own", "shop_web"):
        tag = image_of(cluster, name).partition("@")[0]
        said = await deploy_with_docker(cluster, name, f"{tag}@sha256:{'2' * 64}", is_new=is_new)
        is_database = name in {"shop_main", "shop_own"}
        assert (f"docker service update --image {tag} {name}" in said) == is_database
    assert releases(cluster) == "2112"
    await deploy_with_docker(cluster, "shop_main", "postgres:16")  # its lookup has failed
    assert releases(cluster) == "2112"


async def test_dockers_client_upgrades_by_a_tag_or_digest_in_the_file(cluster: Cluster) -> None:
    named = f"postgres:16@sha256:{'2' * 64}"
    await deploy_with_docker(cluster, "shop_main", named, written=named)
    assert releases(cluster) == "1211"
    await deploy_with_docker(cluster, "shop_main", f"postgres:17@sha256:{'3' * 64}")
    assert releases(cluster) == "1311"


async def test_the_dashboards_redeployment_upgrades_a_database(cluster: Cluster) -> None:
    assert (await cluster.api("POST", "/stackyard/services/shop_main/redeploy"))[0] == 200
    assert releases(cluster) == "1211"

"""A private registry: nodes pull with the client's credentials, which are never shown."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.images.private_registry import image, image_of, push, registry
from tests.unit.cluster.features.registry.images import named
from tools.lab.cluster import HOSTS, Cluster, lean, wait_for
from tools.lab.host import LabError
from tools.workloads.registry import USER, Registry

__all__ = ["registry"]

_OCI = "application/vnd.oci.image."


def test_nodes_pull_with_the_credentials_of_the_service(
    cluster: Cluster, registry: Registry
) -> None:
    create = ("service", "create", "--quiet", "--replicas", "3", "--name", "web")
    spread = ("--replicas-max-per-node", "1", "--with-registry-auth")
    cluster.docker(*create, *spread, image(registry))
    assert {container.host for container in cluster.wait_running("web", 3)} == set(HOSTS)
    assert image_of(cluster, "web").startswith(f"{image(registry)}@sha256:")

    # the password is in no response, no file and no log
    for what in ("service", "task", "image"):
        name = cluster.tasks("web")[0].id if what == "task" else "web"
        shown = cluster.docker("inspect", "--type", what, name, code=None).stdout
        assert_hides(registry, shown, what)
    for host in HOSTS:
        directory = cluster.lab.host(host).directory
        for path in [directory / "stackd.log", *(directory / "stackd").rglob("*")]:
            if path.is_file():
                assert_hides(registry, path.read_bytes().decode("latin-1"), str(path))

    # an update without a login keeps the one that is there
    push(cluster, registry, "2")
    before = cluster.container_ids("web")
    update = ("service", "update", "--quiet", "--no-resolve-image", "--image", image(registry, "2"))
    cluster.docker(*update, "web")
    cluster.wait_running("web", 3, without=before)


@pytest.mark.variant(of="test_the_digest_of_a_private_image_is_not_enough")
def test_a_token_needs_a_login_for_an_image_that_another_stack_has_pulled(
    cluster: Cluster, registry: Registry
) -> None:
    env = {"DOCKER_CONFIG": cluster.docker_config}
    web = lean(placement={"constraints": ["node.role == manager"]})

    def deploy(stack: str, name: str, *options: str, code: int = 0) -> str:
        file = cluster.compose_file({"services": {"web": {**web, "image": name}}})
        command = ("deploy", "-c", file, "--stable", "0", "--resolve-image", "never")
        return cluster.stack(*command, *options, stack, env=env, code=code).stderr

    deploy("vault", image(registry), "--with-registry-auth")
    image_id = cluster.lab.engine(1, "GET", f"/images/{image(registry)}/json")["Id"]
    rights = ("--stack", "shop", "--allow", "host-namespaces")
    env["STACK_TOKEN"] = cluster.stack("token", "create", "pulling", *rights).stdout.strip()
    assert "registry has not confirmed" in deploy("shop", image(registry), code=1)
    assert "reads as an ID" in deploy("shop", image_id, code=1)
    deploy("shop", image(registry), "--with-registry-auth")
    cluster.wait_running("shop_web", 1)
    cluster.stack("token", "rm", "pulling")


def test_nodes_have_a_new_image_before_the_first_task_is_replaced(
    cluster: Cluster, registry: Registry
) -> None:
    def deploy(tag: str, code: int, **more: object) -> None:
        file = cluster.compose_file(
            {"services": {"web": lean() | {"image": image(registry, tag)} | more}}
        )
        options = ("-c", file, "--stable", "0", "--no-atomic", "--with-registry-auth", "shop")
        cluster.stack("deploy", *options, env={"DOCKER_CONFIG": cluster.docker_config}, code=code)

    push(cluster, registry, "checked", "HEALTHCHECK --interval=1h CMD true")
    deploy("checked", 0)  # the check of an image is tried early too
    push(cluster, registry, "2")
    deploy("2", 1, entrypoint=["missing"])  # the update ends with its first task
    digest = image_of(cluster, "shop_web").partition("@")[2]
    assert all(digest in str(cluster.lab.engine(host, "GET", "/images/json")) for host in HOSTS)
    with pytest.raises(LabError, match="has no digest"):
        cluster.api("POST", f"/stackyard/services/shop_web/pull?image={image(registry)}")


def test_the_doctor_finds_an_expired_login_until_the_next_deployment(
    cluster: Cluster, registry: Registry
) -> None:
    def refused() -> list[str]:
        found = json.loads(cluster.stack("cluster", "doctor", "--json", code=None).stdout)
        return [one["Text"] for one in found if one["Check"] == "logins"]

    services = {"web": {**lean(replicas=0), "image": image(registry)}}
    file = cluster.compose_file({"services": services})
    deploy = ("deploy", "-c", file, "--detach", "--with-registry-auth", "shop")
    cluster.stack(*deploy, env={"DOCKER_CONFIG": cluster.docker_config})
    registry.change_password()
    assert refused() == [f"service shop_web: {registry.address} refuses the login for its image"]
    login = ("login", "--username", USER, "--password-stdin", registry.address)
    cluster.docker(*login, stdin=registry.password)
    cluster.stack(*deploy, env={"DOCKER_CONFIG": cluster.docker_config})
    assert refused() == []


def push_index(cluster: Cluster, registry: Registry) -> list[str]:
    """Make tag "all" an index of tag 1 for this machine, and of another image for s390x.

    Each has an attestation, for which a further image stands. Returns the attestations' digests.
    """
    curl = ("curl", "-fsS", "--noproxy", "*", "-u", f"{USER}:{registry.password}", "-H")
    url = f"http://{registry.address}/v2/team/web/manifests"
    accept = f"Accept: {_OCI}manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"

    def part(tag: str, architecture: str, system: str) -> dict[str, Any]:
        if tag != "1":
            push(cluster, registry, tag)
        content = cluster.lab.enter(1, *curl, accept, f"{url}/{tag}").stdout.encode()
        kind = json.loads(content)["mediaType"]
        platform = {"architecture": architecture, "os": system}
        return {**named(content), "mediaType": kind, "platform": platform}

    own = cluster.lab.engine(1, "GET", "/version")["Arch"]
    parts = [part("1", own, "linux"), part("2", "s390x", "linux")]
    attestations = []
    for number, subject in enumerate(parts):
        annotations = {
            "vnd.docker.reference.digest": subject["digest"],
            "vnd.docker.reference.type": "attestation-manifest",
        }
        attestation = part(f"about-{number}", "unknown", "unknown")
        attestations.append({**attestation, "annotations": annotations})
    parts += attestations
    kind = f"{_OCI}index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": parts})
    cluster.lab.enter(1, *curl, f"Content-Type: {kind}", "-XPUT", "-d", index, f"{url}/all")
    return [one["digest"] for one in attestations]


@pytest.mark.variant(of="test_nodes_pull_with_the_credentials_of_the_service")
def test_a_stored_image_outlasts_its_login_its_registry_and_its_node(
    cluster: Cluster, registry: Registry
) -> None:
    attestations = push_index(cluster, registry)
    rights = ("--stack", "kept", "--allow", "host-namespaces")
    made = cluster.stack("token", "create", "storing", *rights).stdout
    env = {
        "STACK_TOKEN": next(word for word in made.split() if word.startswith("stk_")),
        "STACK_INSECURE_REGISTRIES": registry.address,
        "DOCKER_CONFIG": cluster.docker_config,
    }
    web = lean(placement={"constraints": ["node.role == worker"]})
    file = cluster.compose_file({"services": {"web": {**web, "image": image(registry, "all")}}})

    def deploy(*options: str) -> str:
        client = ("env", *map("=".join, env.items()), "stack")
        target = ("-H", f"unix://{cluster.lab.host(1).stackd_socket}")
        command = ("deploy", "-c", file, "--stable", "0", "--store-images", *options, "kept")
        return cluster.lab.enter(1, *client, *target, *command).stderr

    assert "stored in the cluster" in deploy()
    (first,) = cluster.wait_running("kept_web", 1)
    blobs = [cluster.api("GET", f"/stackyard/images/blobs/{one}") for one in attestations]
    assert [blob["Complete"] for blob in blobs] == [True, False]
    history = cluster.stack("history", "kept").stdout.splitlines()
    assert "stored in the cluster" not in deploy("--with-registry-auth")
    assert len(cluster.stack("history", "kept").stdout.splitlines()) == len(history)
    cluster.stack("token", "rm", "storing")

    registry.change_password()
    assert "refuses the login" not in cluster.stack("cluster", "doctor", code=None).stdout
    registry.stop()
    cluster.lab.poweroff(first.host)
    try:
        (second,) = cluster.wait_running("kept_web", 1, without=[first.id])
        assert second.host != first.host
    finally:
        cluster.restore()


def assert_hides(registry: Registry, text: str, place: str) -> None:
    pair = base64.b64encode(f"{USER}:{registry.password}".encode()).decode()
    login = {"username": USER, "password": registry.password, "serveraddress": registry.address}
    encoded = base64.urlsafe_b64encode(json.dumps(login, separators=(",", ":")).encode()).decode()
    for secret in (registry.password, pair, encoded.rstrip("=")):
        assert secret not in text, f"{place} shows the login"


def test_without_credentials_the_task_shows_the_registrys_error(
    cluster: Cluster, registry: Registry
) -> None:
    create = ("service", "create", "--detach", "--restart-condition", "none", "--name", "web")
    cluster.docker(*create, image(registry))
    wait_for("a rejection", lambda: [t.state for t in cluster.tasks("web")] == ["rejected"])
    assert "no basic auth credentials" in cluster.tasks("web")[0].error
    assert "--with-registry-auth" in cluster.tasks("web")[0].error


def test_a_stack_is_pinned_and_keeps_its_images_without_the_registry(
    cluster: Cluster, registry: Registry
) -> None:
    file = cluster.compose_file({"services": {"web": {"image": image(registry)}}})

    def deploy(*options: str, code: int = 0) -> str:
        env = {"DOCKER_CONFIG": cluster.docker_config}
        command = ("deploy", "-c", file, "--stable", "0", *options, "shop")
        said = cluster.stack(*command, env=env, code=code).stderr
        return "".join(line for line in said.splitlines() if registry.address in line)

    assert "deploy with --with-registry-auth" in deploy(code=1)
    assert deploy("--with-registry-auth") == ""
    (first,) = cluster.wait_running("shop_web", 1)
    pinned = image_of(cluster, "shop_web")
    assert pinned.startswith(f"{image(registry)}@sha256:")

    # the tag moves: only "always" looks
    push(cluster, registry, "2")
    cluster.docker("pull", "--quiet", image(registry, "2"))
    cluster.docker("tag", image(registry, "2"), image(registry))
    cluster.docker("push", "--quiet", image(registry))
    with cluster.unchanged("shop_web", written=True):
        assert deploy("--with-registry-auth", "--resolve-image", "changed") == ""
        assert deploy("--resolve-image", "never") == ""
    assert deploy("--with-registry-auth") == ""
    cluster.wait_running("shop_web", 1, without=[first.id])
    moved = image_of(cluster, "shop_web")
    assert moved.startswith(f"{image(registry)}@sha256:")
    assert moved != pinned

    # without the registry known digests are kept, with a warning
    registry.stop()
    with cluster.unchanged("shop_web", written=True):
        said = deploy("--with-registry-auth")
        assert "no digest" in said
        assert moved.partition("@")[2] in said
        assert "no digest" in deploy("--strict", code=2)
    assert image_of(cluster, "shop_web") == moved

    # an unknown image is refused, whatever else is in the file
    def with_another(tag: str) -> str:
        new = {"image": image(registry, tag), "deploy": {"replicas": 0}}
        return cluster.compose_file({"services": {"web": {"image": image(registry)}, "new": new}})

    file = with_another("3")
    with cluster.unchanged("shop_web"):
        said = deploy("--atomic", code=1)
        assert "--resolve-image never" in said
    # and one that the manager's engine has from there is taken by the digest of that, where the
    # engine distinguishes it from images that were built there
    file = with_another("2")
    said = deploy()
    stores = cluster.lab.engine(1, "GET", "/info")["DriverStatus"]
    if ["driver-type", "io.containerd.snapshotter.v1"] in stores:
        assert "its own copy" in said
        assert image_of(cluster, "shop_new") == image(registry, "2")
    else:
        assert f"using {moved.partition('@')[2]}" in said
        assert image_of(cluster, "shop_new") == f"{image(registry, '2')}@{moved.partition('@')[2]}"


def with_login(cluster: Cluster, *words: str) -> str:
    env = {"DOCKER_CONFIG": cluster.docker_config}
    return cluster.stack(*words, "--with-registry-auth", "--stable", "0", env=env).stderr


@pytest.mark.variant(of="test_nodes_pull_with_the_credentials_of_the_service")
def test_a_cron_job_outlasts_its_login_and_the_health_check_of_its_image(
    cluster: Cluster, registry: Registry
) -> None:
    push(cluster, registry, "job", "HEALTHCHECK --interval=200ms --retries=1 CMD false")
    job = lean(placement={"constraints": ["node.hostname == h2"]})
    job["deploy"].pop("restart_policy", None)
    job |= {"image": image(registry, "job"), "entrypoint": ["sh", "-c", "sleep 2"]}
    file = cluster.compose_file(
        {"services": {"job": job | {"x-stack": {"schedule": "0 3 29 2 *"}}}}
    )
    assert "may be missing" not in with_login(cluster, "deploy", "-c", file, "night")
    registry.change_password()
    cluster.stack("service", "run", "night_job")

    moved = ("--constraint-rm", "node.hostname == h2", "--constraint-add", "node.hostname == h3")
    cluster.stack("service", "update", "--detach", *moved, "night_job")
    said = cluster.stack("service", "run", "night_job", code=1).stderr
    assert "the login was refused" in said
    assert "stack logs" not in said
    Path(file).write_text(Path(file).read_text().replace("== h2", "== h3"))
    assert "missing on h3" in with_login(cluster, "deploy", "-c", file, "night")

"""Images pinned to digests, and credentials for registries."""

import base64
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from stack.cli.main import run
from stack.deploy.images.image_digests import engine_lookup
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.unit.stack.cli.command_line import DEPLOY, FILE, Cli
from tests.unit.stack.engine_server import serving
from tests.unit.stack.stacks_server import StacksServer


def _images(cli: Cli) -> dict[str, str]:
    return {
        one["Spec"]["Name"]: one["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        for one in cli.engine.services.values()
    }


def test_the_option_decides_which_images_are_pinned(cli: Cli) -> None:
    first, second = "sha256:" + "a" * 64, "sha256:" + "b" * 64
    cli(*DEPLOY, "--resolve-image", "never")
    assert _images(cli) == {"shop_web": "i:latest", "shop_db": "i:latest"}
    cli(*DEPLOY)
    assert set(_images(cli).values()) == {f"i:latest@{first}"}
    (web, _) = cli.engine.services.values()
    assert web["Spec"]["TaskTemplate"]["Placement"]["Platforms"] == [
        {"Architecture": "amd64", "OS": "linux"}
    ]
    cli.engine.digests["i:latest"] = second
    for option in ("changed", "never"):
        cli(*DEPLOY, "--resolve-image", option)
        assert cli.engine.requests == []
    cli(*DEPLOY, "--resolve-image", "always")
    assert set(_images(cli).values()) == {f"i:latest@{second}"}
    Path("v2.yml").write_text(FILE.replace("image: i,", "image: i:2,"))
    cli(*DEPLOY, "--resolve-image", "changed", "-c", "v2.yml", "shop")
    assert set(_images(cli).values()) == {f"i:2@{first}"}
    assert cli.err == ""


def test_the_running_digest_is_kept_while_a_registry_is_away(cli: Cli) -> None:
    cli(*DEPLOY)
    cli.engine.digests["i:latest"] = ""
    cli(*DEPLOY)
    assert cli.engine.requests == []
    known = "sha256:" + "a" * 64
    reason = "image i:latest: its registry gave no digest (connection refused)"
    assert cli.err == f"warning: {reason}: kept as it is, {known}\n"
    Path("more.yml").write_text(FILE.replace("db:", "more:"))
    cli(*DEPLOY, "-c", "more.yml", "shop")
    assert _images(cli)["shop_more"] == f"i:latest@{known}", "its neighbours have it"
    assert f"warning: {reason}: using {known}, with which shop_" in cli.err


def test_each_stack_gets_the_image_pushed_for_it(cli: Cli) -> None:
    pushed = f"sha256:{'b' * 64}"
    cli.engine.digests["i:latest for shop"] = pushed
    cli(*DEPLOY)
    Path("other.yml").write_text("services: {web: {image: i}}")
    cli(*DEPLOY, "-c", "other.yml", "other")
    label = ("--label", f"{NAMESPACE_LABEL}=shop")
    cli("service", "create", "-d", "--name", "shop_more", *label, "i:latest")
    cli("service", "create", "-d", "--name", "plain", "i:latest")
    found = _images(cli)
    assert {name for name, image in found.items() if image == f"i:latest@{pushed}"} == {
        "shop_web",
        "shop_db",
        "shop_more",
    }
    assert set(found) == {"shop_web", "shop_db", "shop_more", "other_web", "plain"}


def test_a_changed_origin_of_an_image_gives_a_warning(cli: Cli) -> None:
    digests = {who: f"sha256:{number}" for number, who in enumerate(("registry", "ci", "ann"))}
    cli.engine.pushers = {digests["ci"]: "token ci", digests["ann"]: "user ann"}
    cli.engine.digests["i:latest"] = digests["registry"]
    cli(*DEPLOY)
    assert cli.err == ""
    for who, origin in (
        ("ci", "pushed by token ci"),
        ("ann", "pushed by user ann"),
        ("registry", "from its registry, no longer pushed by user ann"),
    ):
        cli.engine.digests["i:latest"] = digests[who]
        lines = [f"{name}: image i:latest, {origin}" for name in ("db", "web")]
        for command in (("diff",), (*DEPLOY, "--dry-run")):
            cli(*command, code=10)
            assert sorted(cli.err.splitlines()) == lines
        cli(*DEPLOY, "--strict")
        assert sorted(cli.err.splitlines()) == lines
        cli(*DEPLOY)
        assert cli.err == "", "nothing has changed"
    cli.engine.digests["i:latest"] = "sha256:3"
    cli(*DEPLOY)
    assert cli.err == "", "it is the registry's still"


def test_a_new_service_with_a_pushed_image_names_who_pushed_it(cli: Cli) -> None:
    digest = f"sha256:{'1' * 64}"
    cli.engine.digests["i:latest"] = digest
    cli.engine.pushers = {digest: "token ci"}
    cli(*DEPLOY)
    assert "web: image i:latest, pushed by token ci\n" in cli.err
    Path("one.yml").write_text(f"services: {{one: {{image: 'i@{digest}'}}}}")
    cli(*DEPLOY, "-c", "one.yml", "other")
    assert cli.err == "", "the file says which"


AWAY = "image i:latest: its registry gave no digest (connection refused)"
TAG_ONLY = (
    "image i:latest has no digest from a registry: each node uses its own copy. 'stack image push "
    "i:latest' gives all nodes the same one; if they have it already, deploy with --resolve-image "
    "never"
)


def test_an_image_without_any_digest_is_refused(cli: Cli) -> None:
    cli.engine.digests["i:latest"] = ""
    for command in (DEPLOY, ("diff",)):
        cli(*command, code=1)
        assert cli.err.startswith(f"error: {AWAY}, and neither the stack nor the manager's engine")
        assert "--resolve-image never" in cli.err
        assert cli.engine.requests == []
    cli("service", "create", "-d", "--name", "one", "i:latest", code=1)
    assert cli.engine.requests == []
    cli(*DEPLOY, "--resolve-image", "never")
    assert set(_images(cli).values()) == {"i:latest"}
    cli(*DEPLOY, "--resolve-image", "changed")
    assert cli.engine.requests == [], "an image that runs is not asked for"
    cli(*DEPLOY)
    assert cli.err == f"warning: {TAG_ONLY}\n"
    assert cli.engine.requests == []


def test_an_image_that_the_managers_engine_has_from_no_registry_is_local(cli: Cli) -> None:
    cli.engine.digests["i:latest"] = ""
    cli.engine.images["i:latest"] = ["other@sha256:" + "c" * 64]  # under another name only
    cli(*DEPLOY)
    assert set(_images(cli).values()) == {"i:latest"}
    assert cli.err == f"warning: {TAG_ONLY}\n"
    cli("rm", "shop")
    cli(*DEPLOY, "--strict", code=2)
    assert TAG_ONLY in cli.err


def test_the_registrys_error_is_shown_if_the_image_names_it(cli: Cli) -> None:
    image = "registry.example:5000/i:1"
    cli.engine.digests[image] = ""
    cli.engine.images[image] = []
    Path("one.yml").write_text(f"services: {{web: {{image: '{image}'}}}}")
    cli(*DEPLOY, "-c", "one.yml", "shop")
    assert f"image {image} has no digest from a registry (connection refused): each" in cli.err


@pytest.mark.parametrize(
    ("image", "short"),
    [
        ("i", "i"),
        ("docker.io/library/i:1", "i"),
        ("docker.io/team/i:1", "team/i"),
        ("registry:5000/team/i", "registry:5000/team/i"),
    ],
)
def test_the_digest_of_the_managers_engine_is_used(cli: Cli, image: str, short: str) -> None:
    full = f"{short}:{'1' if image.endswith(':1') else 'latest'}"  # as Docker's client sends it
    digest = "sha256:" + "c" * 64
    cli.engine.digests[full] = ""
    cli.engine.images[full] = ["other@sha256:" + "d" * 64, f"{short}@{digest}"]
    Path("one.yml").write_text(f"services: {{web: {{image: {image}}}}}")
    cli(*DEPLOY, "-c", "one.yml", "shop")
    assert _images(cli) == {"shop_web": f"{full}@{digest}"}
    assert f"using {digest}, which the manager's engine has" in cli.err
    cli(*DEPLOY, "-c", "one.yml", "shop")
    assert cli.engine.requests == []
    assert f"kept as it is, {digest}" in cli.err


def test_a_digest_without_a_known_registry_is_not_used(cli: Cli) -> None:
    digest = "sha256:" + "c" * 64
    cli.engine.has_containerd_store = True  # it gives each image a digest
    cli.engine.digests["i:latest"] = ""
    cli.engine.images["i:latest"] = [f"i@{digest}"]
    for cli.engine.pulls in ([], ["docker.io/mirror/i"]):
        cli(*DEPLOY)
        assert set(_images(cli).values()) == {"i:latest"}
        assert cli.err == f"warning: {TAG_ONLY}\n"
        cli("rm", "shop")
    cli.engine.pulls = ["docker.io/mirror/i", "docker.io/library/i"]
    cli(*DEPLOY)
    assert set(_images(cli).values()) == {f"i:latest@{digest}"}


def test_an_image_with_a_descriptor_shows_its_store_without_the_engines_info() -> None:
    client = Mock(spec=["image", "info"])
    client.image.return_value = {"RepoDigests": ["i@sha256:" + "c" * 64], "Descriptor": {}}
    assert engine_lookup(client)("i:latest") == ()
    client.info.assert_not_called()


@pytest.mark.parametrize(("refused", "asked"), [(0, 1), (1, 2)])
def test_registries_are_queried_once_unless_another_deployment_interferes(
    cli: Cli,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    refused: int,
    asked: int,
) -> None:
    server = StacksServer()
    server.digests["i:latest"] = ""
    server.images["i:latest"] = []
    server.refused_leases = refused
    (tmp_path / "stacks").mkdir()
    with serving(server, tmp_path / "stacks") as host:
        assert run(["-H", host, "deploy", "--detach", "shop"]) == 0
    assert server.asked_registries == ["i:latest"] * asked
    said = capsys.readouterr().err
    assert said.count(TAG_ONLY) == 1
    assert said.count("Waiting up to 300 s for another deployment of shop to end") == refused
    assert len(server.deployments) == 1


def test_credentials_are_sent_only_if_requested(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    auth = base64.b64encode(b"alice:secret").decode()
    Path("config.json").write_text(
        json.dumps({"auths": {"https://index.docker.io/v1/": {"auth": auth}}})
    )
    monkeypatch.setenv("DOCKER_CONFIG", str(Path.cwd()))
    cli(*DEPLOY)
    assert cli.engine.logins == []
    cli(*DEPLOY, "--with-registry-auth")
    assert cli.engine.requests == ["POST /services/s3/update", "POST /services/s6/update"]
    assert "shop_web is unchanged" in cli.out
    places = sorted({path.partition("/")[2].partition("/")[2] for path, _ in cli.engine.logins})
    lookups = ["distribution/i:latest/json", "stackyard/digests"]  # the fake has only the first
    assert places == sorted([*lookups, "services/s3/update", "services/s6/update"])
    (login,) = {login for _, login in cli.engine.logins}
    assert json.loads(base64.urlsafe_b64decode(login)) == {
        "username": "alice",
        "password": "secret",
        "serveraddress": "https://index.docker.io/v1/",
    }
    Path("config.json").write_text("{")
    cli(*DEPLOY, "--with-registry-auth", code=1)
    assert "config.json: cannot read the file" in cli.err


def test_the_image_of_a_step_is_pinned_like_that_of_a_service(cli: Cli) -> None:
    def images() -> list[str]:
        (web,) = cli.engine.services.values()
        steps = json.loads(web["Spec"]["Labels"][EXTENSION_LABEL])["pre_start"]
        return [one["template"]["ContainerSpec"].get("Image", "") for one in steps]

    first, second = "sha256:" + "a" * 64, "sha256:" + "b" * 64
    steps = "pre_start: [{command: a}, {image: 'tools:1', command: b}]"
    Path("one.yml").write_text(f"services: {{web: {{image: i, {steps}}}}}")
    deploy = (*DEPLOY, "-c", "one.yml", "shop")
    cli(*deploy)
    assert images() == ["", f"tools:1@{first}"]
    cli.engine.digests["tools:1"] = second
    for option in ("changed", "never"):
        cli(*deploy, "--resolve-image", option)
        assert cli.engine.requests == []
    cli(*deploy)
    assert images() == ["", f"tools:1@{second}"]
    cli.engine.digests["tools:1"] = ""
    cli(*deploy)
    assert cli.engine.requests == []
    assert (
        f"image tools:1: its registry gave no digest (connection refused): kept as it is, {second}"
        in cli.err
    )
    Path("one.yml").write_text("services: {web: {image: i, pre_start: [{image: 'gone:1'}]}}")
    cli.engine.digests["gone:1"] = ""
    cli(*deploy, code=1)
    assert cli.err.startswith("error: image gone:1: its registry gave no digest")

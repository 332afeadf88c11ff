"""Which images `stack deploy` builds without --build; tests/e2e/images/test_images.py builds real ones."""

from pathlib import Path
from typing import Any

import pytest

from stack.deploy.images.image_digests import Distribution
from tests.unit.stack.cli.command_line import DEPLOY, Cli
from tests.unit.stack.engine_server import Failure

DIGEST = "sha256:" + "b" * 64
MISSING = "docker-compose.yml:2: services.web.build: image mine:latest is not in the cluster"


@pytest.fixture
def done(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What was built and pushed; the server takes images, and is this machine's engine too."""
    done: list[str] = []

    def build(builds: Any, *_: Any) -> None:
        done.extend(f"build {one.service}" for one in builds)

    def push(_engine: Any, _client: Any, images: list[str], *_: Any) -> Any:
        done.extend(f"push {one}" for one in images)
        return dict.fromkeys(images, Distribution(DIGEST))

    monkeypatch.setattr("stack.cli.builds.build.build_images", build)
    monkeypatch.setattr("stack.cli.builds.build.push_images", push)
    monkeypatch.setenv("STACK_BUILD_HOST", cli.host)
    cli.engine.pushers[DIGEST] = "ann"
    cli.engine.digests["mine:latest"] = ""
    write("image: mine, build: .")
    return done


def write(web: str, more: str = "") -> None:
    Path("docker-compose.yml").write_text(f"services:\n  web: {{{web}}}\n{more}")


@pytest.mark.parametrize(
    ("web", "pushed"),
    [
        ("image: mine, build: .", "mine"),
        ("image: public, build: .", ""),
        ("image: public, build: ., pull_policy: always", ""),
        ("image: public, build: ., pull_policy: never", "public"),
        ("image: public, build: ., pull_policy: build", "public"),
        ("build: .", "shop-web"),  # whatever a registry has under that name
    ],
)
def test_an_image_is_built_unless_it_may_and_can_be_pulled(
    cli: Cli, done: list[str], web: str, pushed: str
) -> None:
    write(web, "  other: {image: public2, build: .}")
    cli(*DEPLOY, "--strict")
    assert done == (["build web", f"push {pushed}:latest"] if pushed else [])
    assert (f"{pushed}:latest@{DIGEST}" in str(cli.engine.bodies)) == bool(pushed)


@pytest.mark.parametrize(("policy", "times"), [("missing", 1), ("build", 2)])
def test_only_a_policy_builds_again_what_runs(
    cli: Cli, done: list[str], policy: str, times: int
) -> None:
    write(f"image: mine, build: ., pull_policy: {policy}")
    cli(*DEPLOY)
    cli(*DEPLOY)
    assert done.count("build web") == times


def test_a_policy_that_cannot_be_followed_here_leaves_the_image_to_its_registry(
    cli: Cli, done: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STACK_BUILD_HOST", f"unix://{Path.cwd()}/none.sock")
    write("image: public, build: ., pull_policy: build")
    cli(*DEPLOY)
    assert "has pull_policy: build, and this machine cannot build it" in cli.err
    assert done == []


@pytest.mark.parametrize(
    ("image", "error", "policy", "is_built"),
    [
        ("example.com/mine:1", "connection refused", "missing", False),
        ("example.com/mine:1", "404 page not found", "missing", False),
        ("example.com/mine:1", "no basic auth credentials", "missing", False),
        ("example.com/mine:1", "manifest unknown", "missing", True),
        ("example.com/mine:1", "connection refused", "never", True),
        ("ann/mine:1", "denied: requested access to the resource is denied", "missing", True),
    ],
)
def test_a_build_hides_no_image_that_a_named_registry_may_have(
    cli: Cli, done: list[str], image: str, error: str, policy: str, *, is_built: bool
) -> None:
    answer = cli.engine.answer

    def failing(method: str, path: str, *rest: Any) -> Any:
        if "distribution/" in path:
            raise Failure(500, error)
        return answer(method, path, *rest)

    write(f"image: '{image}', build: ., pull_policy: {policy}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cli.engine, "answer", failing)
        cli(*DEPLOY, code=0 if is_built else 1)
    assert f"its registry gave no digest ({error})" in cli.err
    assert (f"deployments now use the pushed {image}" if is_built else "--build builds") in cli.err
    assert done == (["build web", f"push {image}"] if is_built else [])


def test_a_base_is_built_first_and_not_pushed(cli: Cli, done: list[str]) -> None:
    web = "image: mine, build: {additional_contexts: {base: 'service:base'}}"
    write(web, "  base: {image: public, build: .}")
    cli(*DEPLOY)
    assert done == ["build base", "build web", "push mine:latest"]


def test_previews_plans_and_refused_files_build_nothing(cli: Cli, done: list[str]) -> None:
    for command in (("diff", "--strict"), ("deploy", "--dry-run")):
        assert "+ service shop_web: create" in cli(*command, code=10)
        assert f"{MISSING}: stack deploy builds and pushes it" in cli.err
    for command in (("diff", "-o", "plan.json"), (*DEPLOY, "--no-build")):
        cli(*command, code=1)
        assert f"error: {MISSING}: add --build" in cli.err
    cli(*DEPLOY, "--build", "--no-build", code=2)
    write("image: mine, build: ., deploy: {placement: {constraints: [nonsense]}}")
    cli(*DEPLOY, code=2)
    cli.engine.digests["lost:latest"] = ""
    write("image: mine, build: .", "  db: {image: lost}")
    cli(*DEPLOY, code=1)
    assert cli.engine.requests == []
    write("image: mine, build: .")
    cli(*DEPLOY, "--resolve-image", "never")
    assert done == []


@pytest.mark.parametrize("why", ["this machine cannot build", "cannot be pushed"])
def test_an_image_that_cannot_be_built_here_is_refused_at_its_line(
    cli: Cli, done: list[str], why: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    answer = cli.engine.answer

    def refusing(method: str, path: str, *rest: Any) -> Any:
        if "/blobs/" in path:
            raise Failure(403, "not for this token")
        return answer(method, path, *rest)

    if "machine" in why:
        monkeypatch.setenv("STACK_BUILD_HOST", f"unix://{tmp_path}/none.sock")
    else:
        monkeypatch.setattr(cli.engine, "answer", refusing)
    for command, code, word in ((DEPLOY, 1, "error"), (("diff",), 10, "warning")):
        cli(*command, code=code)
        assert f"{word}: {MISSING}, and " in cli.err
        assert why in cli.err
        assert cli.engine.requests == done == []

"""A stack remembers its files and variables, with the real client and leader."""

import json
import shlex
import shutil
import subprocess
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.backups.rules.groups import has_default_policy
from cluster.store.transaction import Transaction
from stack.engine_api.deployment_inputs import MAX_INPUTS_LENGTH, DeploymentInputs
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

DEPLOY = ("deploy", "--resolve-image", "never", "--stable", "0")
UP = ("up", "-d", "--resolve-image", "never", "--stable", "0")
DIFF = ("diff", "--resolve-image", "never")
OVERRIDE = "services: {web: {environment: {DEBUG: '1'}}}"


@pytest.fixture(autouse=True)
def _in_checkout(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.here.mkdir()
    monkeypatch.chdir(shop.here)


def describe(shop: Shop, top: dict[str, Any] | None = None, **services: Any) -> None:
    whole = {name: {"image": "i", "network_mode": "none"} | one for name, one in services.items()}
    shop.write({"compose.yml": json.dumps({"name": "shop", "services": whole, **(top or {})})})


def inputs(shop: Shop) -> DeploymentInputs:
    found = shop.cluster.state.revisions_of("shop")[-1].inputs
    assert found is not None
    return found


def environment(shop: Shop, service: str = "web") -> list[str]:
    return list(shop.tasks(service)[0].spec.container.env)


def refused(shop: Shop, *arguments: str, code: int = 1) -> list[str]:
    """Run a command that must change nothing, and return the words of the first printed one."""
    before = list(shop.cluster.state.services)
    printed = shop.stack(*arguments, code=code)
    assert list(shop.cluster.state.services) == before
    assert "s3cret" not in printed
    commands = [line for line in printed.splitlines() if line.startswith("  stack ")]
    assert commands, printed
    return shlex.split(commands[0])[1:]


def forget(shop: Shop) -> None:
    """Make the revisions those of a client that sends no inputs."""

    def change(tx: Transaction) -> None:
        for revision in tx.state.revisions_of("shop"):
            tx.update(replace(revision, inputs=None))

    shop.cluster.store.commit(change)


SECRET = {"secrets": {"key": {"environment": "KEY"}}}
CONFIG = {"configs": {"site": {"content": "key ${KEY:-none}"}}}


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(
    ("web", "top", "before", "after"),
    [
        ({"environment": {"URL": "db://app:${KEY}@db"}}, {}, "KEY=s3cret", ""),
        ({"environment": {"A": "${KEY:-changeme}"}}, {}, "KEY=s3cret", ""),
        ({"environment": {"A": "${KEY}"}}, {}, "KEY=s3cret", "KEY="),
        ({"environment": ["KEY"]}, {}, "KEY=s3cret", ""),
        ({"command": "serve ${KEY:+--safe}"}, {}, "KEY=1", ""),
        ({"image": "i:${KEY:-latest}"}, {}, "KEY=2", ""),
        ({"deploy": {"replicas": "${KEY:-1}"}}, {}, "KEY=2", ""),
        ({"restart": "${KEY:-always}"}, {}, "KEY=on-failure", ""),
        ({"configs": ["site"]}, CONFIG, "KEY=s3cret", ""),
        ({"env_file": ".env"}, {}, "KEY=s3cret", "KEY="),
        ({"env_file": [{"path": ".env", "required": False}]}, {}, "KEY=s3cret", None),
    ],
)
def test_a_variable_that_had_a_value_is_not_lost_unasked(
    shop: Shop, web: Any, top: Any, before: str, after: str | None, is_recorded: bool
) -> None:
    describe(shop, top, web=web)
    shop.write({".env": before})
    shop.stack(*DEPLOY, "-d")
    assert "s3cret" not in str(inputs(shop))
    if not is_recorded:
        forget(shop)
    Path(".env").unlink()
    if after is not None:
        shop.write({".env": after})
    command = refused(shop, *DEPLOY, "-d")
    assert command == [*DEPLOY, "-d", "--accept", "KEY"]
    shop.stack(*command)
    describe(shop, top, web=web | {"labels": {"release": "2"}})
    shop.stack(*DEPLOY, "-d")


def test_a_variable_inside_a_value_of_the_env_file_counts(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    describe(shop, web={"environment": {"URL": "${URL}"}})
    shop.write({".env": "URL=db://app:${KEY}@db"})
    monkeypatch.setenv("KEY", "s3cret")
    shop.stack(*DEPLOY)
    monkeypatch.setenv("KEY", "")
    assert refused(shop, *DEPLOY, "--dry-run")[-2:] == ["--accept", "KEY"]


def test_a_secret_from_the_environment_does_not_become_empty(shop: Shop) -> None:
    describe(shop, SECRET, web={"secrets": ["key"]})
    shop.write({".env": "KEY=s3cret"})
    shop.stack(*DEPLOY)
    before = shop.task_ids("web")
    shop.write({".env": "KEY="})
    assert shop.cluster.type(DEPLOY)[0] in {1, 2}
    assert shop.task_ids("web") == before


@pytest.mark.parametrize("is_recorded", [True, False])
def test_ordinary_releases_need_no_consent(shop: Shop, is_recorded: bool) -> None:
    def release(tag: int, **variables: str) -> None:
        optional = {"path": "local.env", "required": False}
        image = f"${{REGISTRY:-example.org}}/app:{tag}"
        web = {"image": image, "restart": "${RESTART:-always}", "env_file": [optional, "app.env"]}
        describe(shop, web=web | {"environment": {"MAIL": "${MAIL}", **variables}})
        shop.stack(*DEPLOY)
        if not is_recorded:
            forget(shop)

    shop.write({".env": "LEVEL=info\nOLD=1\nREGISTRY=example.org", "app.env": "A=1"})
    release(1, LEVEL="${LEVEL:-info}", OLD="${OLD}")
    shop.write({".env": "", "app.env": "A=2"})
    release(2, LEVEL="${LEVEL:-info}", OLD="fixed", NEW="${NEW:-1}")
    assert environment(shop) == ["A=2", "LEVEL=info", "MAIL=", "NEW=1", "OLD=fixed"]


def test_the_default_of_a_variable_that_never_had_a_value_may_change(shop: Shop) -> None:
    for default, lines in ((1, "A=1\nB=1"), (2, "A=1")):
        shop.write({"app.env": lines})
        describe(shop, web={"image": f"i:${{TAG:-{default}}}", "env_file": "app.env"})
        shop.stack(*DEPLOY)
    assert environment(shop) == ["A=1"]


def test_the_record_outlives_other_revisions_and_returns_with_a_rollback(shop: Shop) -> None:
    describe(shop, web={"environment": ["A"]}, db={"environment": ["KEY"]}, old={})
    shop.write({".env": "A=1\nKEY=s3cret"})
    shop.stack(*DEPLOY)
    first = inputs(shop)
    assert first == DeploymentInputs(files=("compose.yml",), variables=("A", "KEY"))
    shop.write({".env": "A=2"})
    shop.stack(*UP, "web")
    shop.stack("service", "rm", "shop_old")
    assert inputs(shop) == first
    describe(shop, web={"environment": ["A"]}, db={"environment": ["KEY"]})
    shop.stack(*refused(shop, *DEPLOY))
    assert [one.inputs for one in shop.cluster.state.revisions_of("shop")[:-1]] == [first] * 3
    assert inputs(shop).variables == ("A",)
    shop.stack("rollback", "--stable", "0", "shop")
    assert inputs(shop) == first
    refused(shop, *DEPLOY)


def test_an_unchanged_deployment_stores_only_another_record(shop: Shop) -> None:
    describe(shop, web={})
    shop.stack(*DEPLOY)
    forget(shop)
    shop.stack(*DEPLOY)
    (revision,) = shop.cluster.state.revisions_of("shop")
    assert inputs(shop).files == ("compose.yml",)
    shop.stack(*DEPLOY)
    assert list(shop.cluster.state.revisions_of("shop")) == [revision]


@pytest.mark.parametrize("has_record", [False, True])
def test_an_unchanged_deployment_begins_the_default_backups(
    shop: Shop, *, has_record: bool
) -> None:
    def as_the_last_release_stored(tx: Transaction) -> None:
        for service in tx.state.services:
            tx.update(replace(service, has_default_backups=False))

    describe(shop, {"volumes": {"data": {}}}, db={"volumes": ["data:/data"]})
    shop.stack(*DEPLOY)
    [task] = shop.tasks("db")
    if not has_record:
        forget(shop)
    shop.cluster.store.commit(as_the_last_release_stored)
    assert not has_default_policy(shop.cluster.state, "shop_data")
    shop.stack(*DEPLOY)
    assert has_default_policy(shop.cluster.state, "shop_data")
    assert [one.id for one in shop.tasks("db")] == [task.id]


def test_a_variable_of_an_image_is_missed_before_the_next_build(shop: Shop) -> None:
    describe(shop, web={"build": {"context": ".", "args": ["KEY"]}})
    shop.write({".env": "KEY=s3cret", "Dockerfile": "FROM scratch"})
    shop.stack(*DEPLOY, "--no-build")
    shop.write({".env": ""})
    shop.stack(*DEPLOY, "--no-build")
    assert refused(shop, *DEPLOY, "--build")[-2:] == ["--accept", "KEY"]


def test_a_build_without_files_pushes_no_image_of_the_override(shop: Shop) -> None:
    describe(shop, web={"build": "."})
    shop.write({"compose.override.yml": OVERRIDE, "Dockerfile": "FROM scratch"})
    shop.stack(*DEPLOY, "--no-build", "-c", "compose.yml")
    assert refused(shop, "build", code=2) == ["-f", "compose.yml", "build"]


def test_the_record_is_limited_and_a_larger_project_is_deployed(shop: Shop) -> None:
    names = [f"{'V' * 100}{number}" for number in range(MAX_INPUTS_LENGTH // 100)]
    describe(shop, web={"environment": names})
    shop.write({".env": "\n".join(f"{name}=1" for name in names)})
    shop.stack(*DEPLOY)
    assert 0 < len(inputs(shop).variables) < len(names)
    body = json.dumps({"Inputs": {"Variables": names}}).encode()
    answer = shop.cluster.answer("POST", "/stacks/shop/deploy", body, {})
    assert answer.status == HTTPStatus.BAD_REQUEST


def test_a_preview_may_lose_a_variable(shop: Shop) -> None:
    describe(shop, web={"environment": ["KEY"]})
    for text in ("KEY=1", ""):
        shop.write({"preview.env": text})
        shop.stack(*DEPLOY, "--env-file", "preview.env", "--preview", "pr-1")


@pytest.mark.parametrize(
    "command",
    [DEPLOY, UP, (*UP, "web"), (*DEPLOY, "--dry-run"), DIFF, ("run", "-v", "/x", "web")],
)
def test_a_command_without_files_adds_no_override(shop: Shop, command: tuple[str, ...]) -> None:
    describe(shop, web={})
    shop.write({"compose.override.yml": OVERRIDE, "prod.yml": "services: {}", "prod.env": ""})
    shop.stack(*DEPLOY, "-c", "compose.yml", "-c", "prod.yml", "--env-file", "prod.env")
    recorded = refused(shop, *command, code=2)
    assert [word for word in recorded if "." in word] == ["compose.yml", "prod.yml", "prod.env"]
    if "run" not in command:
        shop.stack(*recorded, code=None if "diff" in command else 0)
    assert environment(shop) == []


def test_an_override_is_deployed_if_it_is_named_or_was_before_or_nothing_is_recorded(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    describe(shop, web={})
    shop.write({"compose.override.yml": OVERRIDE})
    shop.stack(*DEPLOY, "-c", "compose.yml")
    with monkeypatch.context() as patch:
        patch.setenv("COMPOSE_FILE", "compose.yml:compose.override.yml")
        shop.stack(*DEPLOY)
    shop.stack(*DEPLOY)
    assert environment(shop) == ["DEBUG=1"]
    shop.stack(*DEPLOY, "-c", "compose.yml")
    assert environment(shop) == []
    forget(shop)
    shop.stack(*DEPLOY)
    assert environment(shop) == ["DEBUG=1"]


def test_a_restart_compares_and_suggests_the_recorded_files(shop: Shop) -> None:
    describe(shop, web={"volumes": ["./site.conf:/site.conf:ro"]})
    override = "services: {web: {volumes: ['./dev.conf:/dev.conf:ro']}}"
    shop.write({"compose.override.yml": override, "site.conf": "1", "dev.conf": "1"})
    shop.stack(*DEPLOY, "-c", "compose.yml")
    assert "up -d" not in shop.stack("restart", "--stable", "0", "web")
    shop.write({"site.conf": "2"})
    assert "`stack -f compose.yml up -d web`" in shop.stack("restart", "--stable", "0", "web")


@pytest.mark.parametrize("production", ["KEY=other", "TAG=1"])
def test_the_replaced_env_file_does_not_reach_a_service_unasked(
    shop: Shop, production: str
) -> None:
    describe(shop, web={"env_file": ".env"})
    shop.write({".env": "KEY=s3cret", "prod.env": production})
    command = (*DEPLOY, "--env-file", "prod.env")
    assert refused(shop, *command) == [*command, "--accept", ".env"]
    assert "--accept .env" in shop.stack("run", "--env-file", "prod.env", "web", code=1)
    describe(shop, web={"env_file": "${ENV_FILE:-.env}"})
    shop.write({"prod.env": f"{production}\nENV_FILE=prod.env"})
    shop.stack(*command)
    assert production in environment(shop)


def test_a_replaced_env_file_with_harmless_values_is_deployed(shop: Shop) -> None:
    describe(shop, web={"env_file": ".env", "environment": {"KEY": "${KEY}"}})
    shop.write({".env": "KEY=s3cret\nA=1", "prod.env": "KEY=other\nA=1\nB=1"})
    shop.stack(*DEPLOY, "--env-file", "prod.env")
    assert environment(shop) == ["A=1", "KEY=other"]
    assert refused(shop, *DEPLOY) == [*DEPLOY, "--accept", ".env"]


@pytest.mark.parametrize("mount", ["data:/data", "./data:/data"])
def test_a_checkout_of_another_name_starts_no_twin(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, mount: str
) -> None:
    describe(shop, {"name": "", "volumes": {"data": None}}, web={"volumes": [mount]})
    shop.stack(*DEPLOY, "shop")
    monkeypatch.chdir(shutil.copytree(shop.here, shop.root / "shop-main"))
    for command in (UP, (*DEPLOY, "--dry-run"), DIFF, ("-f", "compose.yml", "run", "web")):
        assert refused(shop, *command, code=2) == ["-p", "shop", *command]
    shop.stack("-p", "shop-main", *DEPLOY)
    shop.stack(*DEPLOY)


@pytest.mark.parametrize(
    ("first", "second"),
    [([], []), (["one:/data"], ["two:/data"]), (["./one:/data"], ["./two:/data"])],
)
def test_another_project_with_the_same_services_is_no_twin(
    shop: Shop, first: list[str], second: list[str]
) -> None:
    top = {"name": "", "volumes": {"one": None, "two": None}}
    describe(shop, top, web={"volumes": first})
    shop.stack(*DEPLOY, "shop")
    describe(shop, top, web={"volumes": second})
    shop.stack(*DEPLOY)
    assert shop.cluster.state.service_by_name("first_web") is not None


def git(*arguments: str) -> str:
    who = ("-c", "user.name=Ann", "-c", "user.email=ann@example.com")
    done = subprocess.run(["git", *who, *arguments], capture_output=True, text=True, check=True)
    return done.stdout.strip()


def commit_all(subject: str) -> str:
    git("init", "-q")
    git("add", ".")
    git("commit", "--allow-empty", "-m", subject)
    return git("rev-parse", "--short", "HEAD")


def commits(shop: Shop) -> list[str]:
    return shop.stack("history", "shop", "--format", "<{{.Commit}}>").splitlines()


def test_the_history_has_the_commit_and_a_rollback_carries_it(shop: Shop) -> None:
    describe(shop, web={"command": "one"})
    first = commit_all("Open the \x1bshop")
    shop.stack(*DEPLOY, "-d")
    describe(shop, web={"command": "two"})
    shop.stack(*DEPLOY, "-d")
    shop.stack("rollback", "shop", "-d")
    clean = f"<{first} Open the shop>"
    assert commits(shop) == [clean, f"<{first} (uncommitted changes) Open the shop>", clean]
    assert first in shop.stack("history", "shop")


def test_a_commit_that_changes_no_service_writes_nothing(shop: Shop) -> None:
    describe(shop, web={})
    commit_all("Open the shop")
    shop.stack(*DEPLOY, "-d")
    before = shop.cluster.state.revision
    commit_all("Edit the manual")
    shop.stack(*DEPLOY, "-d")
    assert shop.cluster.state.revision == before


def test_an_image_that_another_client_has_set_has_no_commit(shop: Shop) -> None:
    describe(shop, web={})
    first = commit_all("Open the shop")
    shop.stack(*DEPLOY, "-d")
    shop.stack("service", "update", "-d", "--no-resolve-image", "--image", "other", "shop_web")
    shop.stack("rollback", "shop", "1", "-d")
    assert commits(shop) == [f"<{first} Open the shop>", "<>", f"<{first} Open the shop>"]


def test_a_project_that_git_does_not_track_has_no_commit(shop: Shop) -> None:
    commit_all("Begin with nothing")
    describe(shop, web={})
    shop.stack(*DEPLOY, "-d")
    assert "COMMIT" not in shop.stack("history", "shop")

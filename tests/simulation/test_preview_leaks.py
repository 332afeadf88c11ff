"""A preview gets no file that is kept out of git, unless the user has named it for previews."""

from typing import Any

import pytest

from tests.simulation.shop_checkouts import Shop, shop
from tests.unit.cluster.rules.shop_project import accepts_in

__all__ = ["shop"]

LIVE = {".env": "PW=live-value\n", "key": "live-value"}
KEY = "secrets: {key: {file: ./key}}"
USES = [
    ("environment: {PW: $PW}", "", "./.env"),
    ("environment: {PW: '${PW:?}'}", "", "./.env"),
    ("environment: [PW]", "", "./.env"),
    ("env_file: .env", "", "./.env"),
    ("secrets: [key]", "secrets: {key: {environment: PW}}", "./.env"),
    ("volumes: ['./.env:/app/.env:ro']", "", "./.env"),
    ("secrets: [key]", KEY, "./key"),
    ("configs: [key]", "configs: {key: {file: ./key}}", "./key"),
    ("volumes: ['./key:/key:ro']", "", "./key"),
    ("secrets: [token]", "secrets: {token: {x-command: cat key}}", "token"),
]


def check_out(shop: Shop, keys: str, rest: str = "", *, has_git: bool = True) -> None:
    project = f"services: {{web: {{image: i, network_mode: none, {keys}}}}}\n{rest}"
    shop.write({**LIVE, "compose.yml": project, ".gitignore": "*env*\n*key\ndist\n"})
    if has_git:
        shop.commit(".")


def preview(shop: Shop, *options: str, **keys: Any) -> str:
    return shop.deploy("--preview", "--detach", "shop-pr", *options, **keys)


@pytest.mark.parametrize(("keys", "rest", "path"), USES)
def test_an_ignored_file_is_refused_until_it_is_accepted(
    shop: Shop, keys: str, rest: str, path: str
) -> None:
    check_out(shop, keys, rest)
    printed = preview(shop, code=1)
    assert printed.endswith(f" --accept {path}\n")
    assert "live-value" not in printed
    assert shop.cluster.state.stack_by_name("shop-pr") is None
    preview(shop, "--accept", path)
    shop.deploy("--detach")  # production needs no consent


def test_without_a_checkout_files_for_credentials_are_refused(shop: Shop) -> None:
    check_out(shop, "env_file: .env, secrets: [key]", KEY, has_git=False)
    assert preview(shop, code=1).endswith(" --accept ./.env --accept ./key\n")


def test_files_that_are_named_for_previews_replace_them(shop: Shop) -> None:
    check_out(shop, "env_file: .env, environment: {PW: $PW}, secrets: [key]", KEY)
    own = "services: {web: {env_file: !override test.env}}\nsecrets: {key: {file: test-key}}"
    shop.write({"compose.preview.yaml": own, "test.env": "PW=test", "test-key": "test"})
    files = ("-c", f"{shop.here}/compose.preview.yaml")
    preview(shop, *files, code=1)
    preview(shop, *files, "--env-file", f"{shop.here}/test.env")


def test_a_pipeline_passes_its_own_variables(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    check_out(shop, "environment: {PW: $PW}")
    monkeypatch.setenv("PW", "test")
    preview(shop)


def test_committed_files_unused_ones_and_build_output_pass(shop: Shop) -> None:
    check_out(shop, "env_file: defaults, volumes: ['./dist:/www:ro', './new:/new:ro']")
    shop.write({"defaults": "A=1", "dist/index.html": "built", "new": "not yet added"})
    shop.commit("defaults")
    preview(shop)


@pytest.mark.parametrize(
    ("mounted", "file", "refused"),
    [
        ("./app", "app/config/master.key", "./app/config/master.key"),
        ("./app", "app/.env.production", "./app/.env.production"),
        ("./app", "app/secrets/stripe", "./app/secrets"),
        ("./secrets", "secrets/stripe", "./secrets"),
        ("./dist", "dist/db_password.txt", "./dist/db_password.txt"),
        ("./dist/site", "dist/site/.htpasswd", "./dist/site/.htpasswd"),
        ("./app/new", "app/new/master.key", "./app/new/master.key"),
    ],
)
def test_ignored_credentials_in_a_mounted_directory_are_refused(
    shop: Shop, mounted: str, file: str, refused: str
) -> None:
    check_out(shop, f"volumes: ['{mounted}:/app:ro']")
    shop.write({"app/config/routes.rb": "", ".gitignore": "*env*\n*key\ndist\nsecrets/\n"})
    shop.commit(".")
    shop.write({file: "live-value"})
    assert accepts_in(preview(shop, code=1)) == [refused]
    preview(shop, "--accept", refused)


def test_other_ignored_files_in_a_mounted_directory_pass(shop: Shop) -> None:
    check_out(shop, "volumes: ['./app:/app:ro', './test:/app/master.key:ro']")
    shop.write({"app/sample.pem": "public", "test": "test"})
    shop.commit(".")
    ignored = (
        "master.key",
        "preview.env",
        "next-env.d.ts",
        ".env/bin/python",
        "dist/reset-password.html",
        "dist/library/test/sample.key",
    )
    shop.write({f"app/{name}": "text" for name in ignored} | {"app/empty.key": ""})
    preview(shop)


def test_a_command_that_is_written_for_previews_passes(shop: Shop) -> None:
    check_out(shop, "secrets: [key]", "secrets: {key: {x-command: 'echo ${STAGE:-live}'}}")
    shop.write({"compose.preview.yaml": "secrets: {key: {x-command: echo test}}"})
    shop.write({"preview.env": "STAGE=preview"})
    preview(shop, code=1)
    preview(shop, "-c", f"{shop.here}/compose.preview.yaml")
    preview(shop, "--env-file", f"{shop.here}/preview.env")

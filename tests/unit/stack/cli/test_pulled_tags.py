"""When a deployment follows a moved tag although the service has a ``pull_policy``."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.compose_verbs import UP, specs

FILE = """
services:
  web: {image: app, pull_policy: missing}
  worker: {image: "app:latest", pull_policy: missing}
  db: {image: "postgres:16", pull_policy: missing}
"""


@pytest.fixture(autouse=True)
def notes(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Deploy release 1 and publish release 2; return the directory for the notes of pulls."""
    (tmp_path / "settings").mkdir()
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "settings"))
    Path("docker-compose.yml").write_text(FILE)
    publish(cli, "1")
    cli(*UP)
    publish(cli, "2")
    return tmp_path / "settings/stackyard-pulls"


def publish(cli: Cli, release: str) -> None:
    cli.engine.digests = dict.fromkeys(("app:latest", "postgres:16"), f"sha256:{release * 64}")


def run_script(cli: Cli, script: str) -> None:
    for command, *words in map(str.split, script.split(";")):
        if command == "publish":
            publish(cli, *words)
        elif command == "up":
            cli(*UP, *words)
        else:
            cli(command, *words)


def releases(cli: Cli) -> str:
    """Return the releases of web, worker and db."""
    templates = (specs(cli)[f"shop_{name}"]["TaskTemplate"] for name in ("web", "worker", "db"))
    return "".join(template["ContainerSpec"]["Image"][-1] for template in templates)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("up", "111"),
        ("pull", "111"),
        ("pull; up", "221"),
        ("pull -q; deploy -d", "221"),
        ("pull; stop; up", "221"),
        ("pull; down web; up web", "211"),
        ("pull; up web; up worker", "221"),
        ("pull; up --dry-run; up --no-recreate; up db; up", "221"),
        ("pull; up --pull missing", "111"),
        ("pull db; up", "111"),
        ("pull --policy missing; up", "111"),
        ("-p other pull; up", "111"),
        ("pull; up; publish 3; up", "221"),
        ("publish 1; pull; publish 2; up", "111"),
        (f"pull; up; service update -d --image app:latest@sha256:{'1' * 64} shop_web; up", "121"),
        ("deploy -d --resolve-image always", "222"),
        ("up --resolve-image always db", "112"),
        ("up --resolve-image always --pull missing", "111"),
    ],
)
def test_a_script_ships_only_what_it_asks_for(cli: Cli, script: str, expected: str) -> None:
    run_script(cli, script)
    assert releases(cli) == expected


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("up", "221"),
        ("up --force-recreate", "221"),
        ("stop; up", "221"),
        ("up --pull always db", "112"),
        ("pull; up", "222"),
    ],
)
def test_a_database_needs_no_policy_and_follows_any_pull(
    cli: Cli, script: str, expected: str
) -> None:
    Path("docker-compose.yml").write_text(FILE.replace(", pull_policy: missing", ""))
    run_script(cli, script)
    assert releases(cli) == expected


def test_no_image_is_chosen_that_the_nodes_may_never_pull(cli: Cli) -> None:
    Path("docker-compose.yml").write_text(FILE.replace("missing", "never"))
    cli("pull")
    cli(*UP, "--resolve-image", "always")
    assert releases(cli) == "111"


def test_a_pull_outlasts_a_deployment_without_a_registry(cli: Cli, notes: Path) -> None:
    cli("pull")
    cli.engine.digests["app:latest"] = ""
    cli(*UP)
    assert "kept as it is" in cli.err
    publish(cli, "2")
    cli(*UP)
    assert releases(cli) == "221"
    assert not list(notes.iterdir())


def test_a_pull_without_a_registry_warns_and_fails_no_strict_deployment(cli: Cli) -> None:
    cli.engine.digests["app:latest"] = ""
    cli("pull")
    assert "image app:latest is kept" in cli.err
    cli(*UP, "--strict")


def test_a_pull_that_cannot_be_noted_names_the_way_out(cli: Cli, notes: Path) -> None:
    notes.write_text("no directory")
    cli("pull", "-q")
    assert "'stack up -d --pull always SERVICE'" in cli.err
    cli(*UP, "--pull", "always", "web")
    assert releases(cli) == "211"


def test_a_damaged_note_stops_no_deployment(cli: Cli, notes: Path) -> None:
    cli("pull")
    [note] = notes.iterdir()
    note.write_bytes(b"{\xff")
    cli(*UP)
    assert releases(cli) == "111"

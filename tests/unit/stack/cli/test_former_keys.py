"""A former key for backups fails wherever it stands, and names its successor."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli

SUCCESSORS = {
    "copies: 1": "backups",
    "elsewhere: true": "offsite",
    "recover_after: 1m": "failover_after",
    "prove: false": "verify",
    "prove_at: daily": "verify_at",
}
SERVICE = "services: {db: {image: i, volumes: ['data:/d']}}\n"
PLAIN = SERVICE + "volumes: {data: }\n"
MOUNT = "{type: bind, source: ./d, target: /d, x-stack: {KEY}}"
MAIN = "docker-compose.yml"

PLACES = {
    "volume": {MAIN: SERVICE + "volumes: {data: {x-stack: {KEY}}}"},
    "unused volume": {MAIN: SERVICE + "volumes: {data: , spare: {x-stack: {KEY}}}"},
    "beside today's": {MAIN: SERVICE + "volumes: {data: {x-stack: {backups: 2, KEY}}}"},
    "mount": {MAIN: f"services: {{db: {{image: i, volumes: [{MOUNT}]}}}}"},
    "other profile": {
        MAIN: f"services: {{a: {{image: i}}, b: {{image: i, profiles: [p], volumes: [{MOUNT}]}}}}"
    },
    "service": {MAIN: "services: {db: {image: i, x-stack: {KEY}}}"},
    "defaults": {MAIN: PLAIN + "x-stack: {volumes: {KEY}}"},
    "defaults with an anchor": {MAIN: PLAIN + "x-stack: {volumes: &all {KEY}}"},
    "misshapen defaults": {MAIN: PLAIN + "x-stack: {volumes: {data: {every: 1h, KEY}}}"},
    "listed defaults": {MAIN: PLAIN + "x-stack: {volumes: [{KEY}]}"},
    "alias": {MAIN: "x-kept: &kept {KEY}\n" + SERVICE + "volumes: {data: {x-stack: *kept}}"},
    "merged defaults": {MAIN: "x-kept: &kept {KEY}\n" + PLAIN + "x-stack: {volumes: {<<: *kept}}"},
    "override": {MAIN: PLAIN, "compose.override.yml": "volumes: {data: {x-stack: {KEY}}}"},
    "own override": {MAIN: PLAIN, "compose.stackyard.yaml": "x-stack: {volumes: {KEY}}"},
    "include": {
        MAIN: "include: [part.yml]",
        "part.yml": SERVICE + "volumes: {data: {x-stack: {KEY}}}",
    },
    "included defaults": {
        MAIN: "include: [part.yml]",
        "part.yml": PLAIN + "x-stack: {volumes: {KEY}}",
    },
    "extends": {
        MAIN: "services: {db: {extends: {file: part.yml, service: base}}}",
        "part.yml": f"services: {{base: {{image: i, volumes: [{MOUNT}]}}}}",
    },
}


def write(files: dict[str, str], setting: str) -> str:
    """Write the files, and return the file and line of the setting."""
    place = ""
    for name, text in files.items():
        Path(name).write_text(text.replace("KEY", setting))
        if "KEY" in text:
            line = len(text.partition("KEY")[0].splitlines())
            place = f"{name}:{line}"
    return place


@pytest.mark.parametrize("place", PLACES)
def test_each_former_key_is_refused_at_its_line(cli: Cli, place: str) -> None:
    for setting, successor in SUCCESSORS.items():
        line = write(PLACES[place], setting)
        cli("config", code=2)
        assert line in cli.err
        assert f"`{setting.partition(':')[0]}` is now `{successor}`" in cli.err


@pytest.mark.parametrize("place", ["volume", "defaults"])
@pytest.mark.parametrize(
    "line",
    ["config --strict", "config --no-interpolate", "check", "diff", "deploy", "up -d"],
)
def test_each_command_refuses_it_and_changes_nothing(cli: Cli, place: str, line: str) -> None:
    write(PLACES[place], "copies: 1")
    said = cli(*line.split(), code=1 if line == "check" else 2) + cli.err
    assert "`copies` is now `backups`" in said
    assert not [request for request in cli.engine.requests if not request.startswith("GET")]


def test_one_error_names_all_former_keys_of_a_block(cli: Cli) -> None:
    write(PLACES["volume"], "copies: 1, prove: false")
    cli("config", code=2)
    assert "x-stack.copies: `copies` is now `backups`, `prove` is now `verify`" in cli.err


@pytest.mark.parametrize(
    "text",
    [
        PLAIN + "x-stack: {copies: 1}",
        PLAIN + "x-stack: {volumes: {copis: 1}}",
        SERVICE + "volumes: {data: {x-stack: {Copies: 1}}}",
        SERVICE + "volumes: {data: {x-stack.copies: 1}}",
        SERVICE + "volumes: {data: {x-stak: {copies: 1}}}",
    ],
)
def test_a_misplaced_or_misspelt_former_key_leads_to_its_successor(cli: Cli, text: str) -> None:
    Path(MAIN).write_text(text)
    cli("deploy", code=2)
    assert "{backups: …}" in cli.err or "did you mean backups?" in cli.err


def test_an_unknown_setting_in_the_defaults_is_refused(cli: Cli) -> None:
    write(PLACES["defaults"], "snapshots: 2")
    cli("config", code=2)
    assert f"{MAIN}:3: x-stack.volumes.snapshots: unknown, so 2 gives no backups" in cli.err


def test_a_volume_may_have_the_name_of_a_former_key(cli: Cli) -> None:
    listed = "x-stack: {volumes: {copies: {size: large}}}"
    Path(MAIN).write_text(PLAIN.replace("data", "copies") + listed)
    cli("config", "--strict")
    assert not cli.err

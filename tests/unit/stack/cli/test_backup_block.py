"""A block for backups that would have no effect is an error, and the user's own keys are none."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import Cli

PROJECT = "services: {db: {image: i, volumes: ['data:/d']}}\nvolumes: {data: }\n"


@pytest.fixture(autouse=True)
def _in_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("command", "code"), [("deploy", 2), ("check", 1), ("config", 2)])
@pytest.mark.parametrize(
    "block",
    [
        "{volumes: [{backups: 2}]}",
        "{volumes: [backups=2]}",
        "{volumes: {data: {backups: 2}}}",
        "{volumes: {data: {x-stack: {backups: 2}}}}",
        "{defaults: {backups: 2}}",
        "[{volumes: {backups: 2}}]",
        "{volumes: &all {backups: 2}}",
        "{volumes: &all {backups: 2}}  # *all",
        "&all {volumes: {backups: 2}}",
        "{volumes: {backups: &count 2}}",
        "&all {backups: 2}",
        "{volumes: &all [{backups: 2}]}",
    ],
)
def test_a_block_without_effect_is_refused(cli: Cli, command: str, code: int, block: str) -> None:
    Path("compose.yaml").write_text(f"{PROJECT}x-stack: {block}")
    cli(command, code=code)
    assert "compose.yaml:3: " in cli.err + cli.out
    assert "backups: 2" in cli.err + cli.out


@pytest.mark.parametrize(
    "own",
    [
        "x-logging: &unused {driver: local}",
        "x-saved: &unused {backups: 2}",
        "x-backup: {volumes: [{every: day}]}",
        "x-stack: &unused {name: shop, volumes: [data]}",
        "x-stack: {services: {web: {http: 80}}}",
        "x-stack: {owner: &unused me, volumes: {backups: 2}}",
        "x-stack: {volumes: &all {backups: 2}}\nx-use: {<<: *all}",
        "x-stack: [&all {backups: 2}]\nx-use: *all",
    ],
)
def test_other_keys_and_used_anchors_pass(cli: Cli, own: str) -> None:
    Path("compose.yaml").write_text(PROJECT + own)
    cli("config")

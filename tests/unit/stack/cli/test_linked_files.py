"""No file of a project is read through a link that leaves a directory to which containers write."""

from pathlib import Path

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli


@pytest.mark.parametrize(
    ("setting", "top"),
    [
        ("env_file: FILE", ""),
        ("label_file: FILE", ""),
        ("secrets: [a]", "secrets: {a: {file: FILE}}"),
        ("configs: [a]", "configs: {a: {file: FILE}}"),
    ],
)
def test_only_the_owners_links_are_followed(cli: Cli, setting: str, top: str) -> None:
    Path("private").write_text("KEY=hush")
    Path("uploads").mkdir()
    Path("uploads/link").symlink_to("../private")
    Path("own").symlink_to("private")
    text = f"services: {{web: {{image: i, volumes: ['./uploads:/u'], {setting}}}}}\n{top}"
    Path("a.yml").write_text(text.replace("FILE", "uploads/link"))
    cli(*DEPLOY, "-c", "a.yml", "s", code=2)
    assert "uploads/link is a link that a container may have made" in cli.err
    assert "s_web" not in cli("service", "ls")
    Path("a.yml").write_text(text.replace("FILE", "own"))
    cli(*DEPLOY, "-c", "a.yml", "s")

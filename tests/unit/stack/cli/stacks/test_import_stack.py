"""``stack import`` against an Engine API on a real socket."""

from pathlib import Path

import pytest
import yaml

from tests.unit.stack.cli.command_line import DEPLOY, Cli


def test_an_imported_stack_can_be_deployed_without_a_change(with_files: Cli) -> None:
    with_files(*DEPLOY, "--resolve-image", "never")
    out = with_files("import", "shop", "-o", "out")
    assert out.splitlines() == [
        "out/docker-compose.yml",
        "out/configs/shop_conf",
        "secrets to create before deploying it to a new cluster: given, shop_pass",
    ]
    written = yaml.safe_load(Path("out/docker-compose.yml").read_text())
    assert written["secrets"]["pass"] == {"external": True, "name": "shop_pass"}
    assert Path("out/configs/shop_conf").read_text() == "text"
    files = [one for one in Path("out").rglob("*") if one.is_file()]
    assert {one.stat().st_mode & 0o777 for one in files} == {0o600}
    again = (*DEPLOY, "--resolve-image", "never", "-c", "out/docker-compose.yml")
    assert "Service shop_web is unchanged" in with_files(*again)
    assert with_files.engine.requests == []


@pytest.mark.parametrize("stack", ["shop", "nosuch"])
def test_a_directory_with_files_and_an_unknown_stack_are_refused(
    with_files: Cli, stack: str
) -> None:
    with_files(*DEPLOY)
    Path("out").mkdir()
    Path("out/mine").write_text("")
    with_files("import", stack, "-o", "out", code=2 if stack == "shop" else 1)
    assert ("out: directory not empty" in with_files.err) is (stack == "shop")
    assert [one.name for one in Path("out").iterdir()] == ["mine"]


def test_dependencies_are_written_with_the_names_of_the_file(cli: Cli) -> None:
    text = "services: {db: {image: i}, web: {image: i, depends_on: [db], pull_policy: always}}"
    Path("docker-compose.yml").write_text(text)
    cli(*DEPLOY)
    cli("import", "shop", "-o", "out")
    written = yaml.safe_load(Path("out/docker-compose.yml").read_text())["services"]["web"]
    assert written["depends_on"] == {"db": {"condition": "service_started"}}
    assert "no changes" in cli("diff", "-c", "out/docker-compose.yml")

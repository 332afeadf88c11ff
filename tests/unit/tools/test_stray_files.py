"""What `scripts/test` holds against a run: files on the machine, and missing tools."""

from pathlib import Path

import pytest

from tools.checks.stray_files import watched_paths
from tools.lab.programs import REQUIRE_TOOLS, missing_tool


def test_paths_of_tested_programs_are_found_and_those_of_others_are_not(tmp_path: Path) -> None:
    stray = {tmp_path / "var/lib/docker", tmp_path / "opt/stackyard", tmp_path / "home/.ansible"}
    for path in (*stray, tmp_path / "var/lib/apt", tmp_path / "home/notes"):
        path.mkdir(parents=True)
    assert watched_paths(tmp_path, tmp_path / "home") == stray


@pytest.mark.parametrize(("value", "outcome"), [("1", pytest.fail), ("", pytest.skip)])
def test_a_missing_tool_fails_only_where_tools_are_required(
    monkeypatch: pytest.MonkeyPatch, value: str, outcome
) -> None:
    monkeypatch.setenv(REQUIRE_TOOLS, value)
    with pytest.raises((pytest.fail.Exception, pytest.skip.Exception), match="no npm") as raised:
        missing_tool("no npm")
    assert raised.type is outcome.Exception

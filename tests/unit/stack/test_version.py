"""The version of releases and of the commits between them, in repositories without tags."""

import os
import re
import runpy
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.version import Version

from stack.version import VERSION

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")

ROOT = Path(__file__).parents[3]


def git(directory: Path, *command: str, time_s: int = 1_800_000_000) -> str:
    author = ("-c", "user.name=a", "-c", "user.email=a@example.com")
    env = {**os.environ, "GIT_COMMITTER_DATE": f"{time_s} +0000"}
    words = ["git", "-C", str(directory), *author, *command]
    return subprocess.check_output(words, env=env, text=True).strip()


def write(tree: Path, version: str) -> None:
    (tree / "stack").mkdir(parents=True)
    source = (ROOT / "stack/version.py").read_text()
    (tree / "stack/version.py").write_text(source.replace(f'"{VERSION}"', f'"{version}"'))


def commit(tree: Path, time_s: int) -> None:
    git(tree, "init", "-q")
    git(tree, "add", ".")
    git(tree, "commit", "-q", "--allow-empty", "-m", "more", time_s=time_s)


def version_in(tree: Path, function: str = "package_version") -> str:
    return str(runpy.run_path(str(tree / "stack/version.py"))[function]())


def test_a_release_has_its_number_with_and_without_git(tmp_path: Path) -> None:
    write(tmp_path, "7.1.0")
    assert version_in(tmp_path) == "7.1.0"
    commit(tmp_path, 1_800_000_000)
    git(tmp_path, "tag", "v0.1.0")
    assert version_in(tmp_path) == version_in(tmp_path, "source_version") == "7.1.0"


def test_commits_between_releases_are_ordered_in_any_clone(tmp_path: Path) -> None:
    write(tree := tmp_path / "full", "7.2.0.dev")
    assert version_in(tree, "source_version") == "7.2.0.dev0"
    commit(tree, 1_800_000_000)
    first = version_in(tree)
    assert first == f"7.2.0.dev1800000000+g{git(tree, 'rev-parse', '--short=7', 'HEAD')}"
    commit(tree, 1_800_000_001)
    git(tmp_path, "clone", "-q", "--depth=1", f"file://{tree}", "shallow")
    if os.getuid() == 0:  # as with sudo in the clone of a user
        subprocess.run(["chown", "-R", "1234", tmp_path / "shallow"], check=True)
    assert version_in(tmp_path / "shallow") == version_in(tree)
    assert Version("7.1.0") < Version(first) < Version(version_in(tree)) < Version("7.2.0")


def test_the_changelog_begins_with_this_version() -> None:
    first = re.findall(r"(?m)^## (\S+)", (ROOT / "CHANGELOG.md").read_text())[0]
    assert first == ("Unreleased" if VERSION.endswith(".dev") else VERSION)

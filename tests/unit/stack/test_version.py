"""Versions from tags and commits, in repositories created here."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.version import Version

from stack.version import LAST_RELEASE, next_version, package_version, source_version, version_of

NO_ARCHIVE = ("$Format:x$", "$Format:%h$")


def git(directory: Path, *command: str) -> str:
    author = ("-c", "user.name=a", "-c", "user.email=a@example.com")
    return subprocess.run(
        ["git", "-C", directory, *author, *command], capture_output=True, text=True, check=True
    ).stdout.strip()


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """Three commits without a tag."""
    directory = tmp_path / "clone"
    directory.mkdir()
    git(directory, "init", "-q")
    (directory / "file").touch()
    git(directory, "add", "file")
    for number in range(3):
        git(directory, "commit", "-q", "--allow-empty", "-m", str(number))
    return directory


@pytest.mark.parametrize(
    ("description", "version"),
    [
        ("v0.1.0-0-g6ad1bf7", "0.1.0"),
        ("v0.1.0", "0.1.0"),
        ("v0.1.0-150-g6ad1bf7", "0.1.1.dev150+g6ad1bf7"),
        ("v0.1.0-150-g6ad1bf7-dirty", "0.1.1.dev150+g6ad1bf7.dirty"),
        ("v0.1.0-0-g6ad1bf7-dirty", "0.1.1.dev0+g6ad1bf7.dirty"),
        ("v0.2.0rc1-3-g6ad1bf7", "0.2.0rc2.dev3+g6ad1bf7"),
        ("6ad1bf7", "0.1.1.dev9+g6ad1bf7"),
        ("6ad1bf7-dirty", "0.1.1.dev9+g6ad1bf7.dirty"),
    ],
)
def test_the_description_of_a_commit_becomes_a_version(description: str, version: str) -> None:
    assert version_of(description, commits=9) == version
    assert str(Version(version)) == version


def test_commits_after_a_tag_are_counted(repository: Path) -> None:
    git(repository, "tag", "v0.3.9")
    assert source_version(repository, NO_ARCHIVE) == "0.3.9"
    git(repository, "commit", "-q", "--allow-empty", "-m", "later")
    commit = git(repository, "rev-parse", "--short=7", "HEAD")
    assert source_version(repository, NO_ARCHIVE) == f"0.3.10.dev1+g{commit}"


def test_a_clone_without_tags_has_a_version_above_the_last_release(repository: Path) -> None:
    found = source_version(repository, NO_ARCHIVE)
    commit = git(repository, "rev-parse", "--short=7", "HEAD")
    assert found == f"{next_version(LAST_RELEASE)}.dev3+g{commit}"
    assert Version(found) > Version(LAST_RELEASE)


def test_a_shallow_clone_has_a_version(repository: Path, tmp_path: Path) -> None:
    git(repository, "tag", "v0.3.9", "HEAD~2")
    git(tmp_path, "clone", "-q", "--depth=1", f"file://{repository}", "shallow")
    commit = git(repository, "rev-parse", "--short=7", "HEAD")
    assert source_version(tmp_path / "shallow", NO_ARCHIVE).endswith(f".dev1+g{commit}")


def test_a_directory_without_git_has_a_version(tmp_path: Path) -> None:
    assert source_version(tmp_path, NO_ARCHIVE) == f"{next_version(LAST_RELEASE)}.dev0"


def test_a_git_archive_contains_tag_and_commit(repository: Path, tmp_path: Path) -> None:
    root = Path(__file__).parents[3]
    (repository / "stack").mkdir()
    shutil.copy(root / "stack/version.py", repository / "stack")
    shutil.copy(root / ".gitattributes", repository)
    git(repository, "add", ".")
    git(repository, "commit", "-q", "-m", "version")

    def archived() -> str:
        git(repository, "archive", f"--output={tmp_path}/exported.tar", "HEAD", "stack/version.py")
        shutil.unpack_archive(tmp_path / "exported.tar", tmp_path / "exported")
        found = (tmp_path / "exported/stack/version.py").read_text()
        names: dict[str, object] = {"__file__": str(tmp_path / "exported/stack/version.py")}
        exec(compile(found, "version.py", "exec"), names)
        return str(eval("source_version()", names))

    commit = git(repository, "rev-parse", "--short", "HEAD")
    assert archived() == f"{next_version(LAST_RELEASE)}.dev0+g{commit}"
    git(repository, "tag", "v0.3.9", "HEAD~1")
    assert archived() == f"0.3.10.dev1+g{commit}"


def test_an_archive_of_an_older_git_contains_its_commit(tmp_path: Path) -> None:
    found = source_version(tmp_path, ("%(describe:tags=true,match=v*)", "6ad1bf7"))
    assert found == f"{next_version(LAST_RELEASE)}.dev0+g6ad1bf7"


def test_this_checkout_has_a_valid_version() -> None:
    assert re.match(r"\d+\.\d+\.\d+", package_version())
    assert Version(package_version()) >= Version(LAST_RELEASE)

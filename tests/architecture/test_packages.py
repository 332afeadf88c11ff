"""Packages contain all tracked files of `stack` and `cluster`, and no others."""

import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from stack.version import VERSION

pytest.importorskip("hatchling", reason="run scripts/bootstrap --python")
pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")

ROOT = Path(__file__).parents[2]
UNTRACKED = (
    "api_key.txt",
    ".env",
    "compose_examples/guestbook/secret.txt",
    "cluster/ca/key.pem",
    "stack/.env",
    "stack/compose/schema/notes.json",
)


def tracked() -> set[str]:
    listed = subprocess.run(
        ["git", "-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    return {name for name in listed.stdout.split("\0") if name and (ROOT / name).exists()}


def build(kind: str, source: Path, target: Path) -> Path:
    """Build one package from a directory."""
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", kind, "-d", target],
        cwd=source, check=True, capture_output=True,
    )  # fmt: skip
    [made] = target.iterdir()
    return made


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> tuple[set[str], set[str], str]:
    """What is in the sdist of a clone with untracked files, in the wheel made of it, and its name."""
    directory = tmp_path_factory.mktemp("packages")
    for name in tracked():
        (directory / "clone" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, directory / "clone" / name)
    for name in UNTRACKED:
        (directory / "clone" / name).write_text("open sesame")
    with tarfile.open(build("sdist", directory / "clone", directory / "sdist")) as sdist:
        sdist.extraction_filter = lambda member, _: member  # where Python has filters
        sdist.extractall(directory / "unpacked")
    [unpacked] = (directory / "unpacked").iterdir()
    files = (path for path in unpacked.rglob("*") if path.is_file())
    wheel = build("wheel", unpacked, directory / "wheel")
    with zipfile.ZipFile(wheel) as content:
        return {str(one.relative_to(unpacked)) for one in files}, {*content.namelist()}, wheel.name


def test_untracked_files_are_not_packaged(packages: tuple[set[str], set[str], str]) -> None:
    source, wheel, _ = packages
    assert source - tracked() == {"PKG-INFO"}
    assert {name for name in wheel if ".dist-info/" not in name} <= tracked()


def test_all_tracked_files_are_packaged(
    packages: tuple[set[str], set[str], str],
) -> None:
    wanted = {name for name in tracked() if name.startswith(("stack/", "cluster/"))}
    for packed in packages[:2]:
        assert wanted - packed == set()


def test_a_wheel_built_from_a_source_package_keeps_its_version(
    packages: tuple[set[str], set[str], str],
) -> None:
    assert packages[2].startswith(f"stackyard-{VERSION}")

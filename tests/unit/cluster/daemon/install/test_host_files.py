import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.daemon.install.host_files import RECORD, HostFile, HostFiles
from cluster.daemon.install.package_files import unit_files
from cluster.errors import FailedPrecondition

UNIT = HostFile(path=Path("/etc/systemd/system/stackd.service"), text="first")
NEWER = HostFile(path=UNIT.path, text="second")


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "etc").mkdir()
    return tmp_path


def link(root: Path) -> HostFile:
    program = root / "opt/stack"
    program.parent.mkdir(exist_ok=True)
    program.touch()
    return HostFile(path=Path("/usr/local/bin/stack"), target=program)


def content(root: Path) -> list[str]:
    return sorted(str(path.relative_to(root)) for path in root.rglob("*"))


def test_changed_files_are_replaced_and_removal_restores_the_host(root: Path) -> None:
    wanted = [UNIT, link(root)]
    before = content(root)
    assert HostFiles(root).write(wanted) == [one.path for one in wanted]
    assert (root / "usr/local/bin/stack").resolve() == root / "opt/stack"
    assert HostFiles(root).write(wanted) == []
    assert HostFiles(root).write([NEWER, wanted[1]]) == [UNIT.path]
    assert (root / "etc/systemd/system/stackd.service").read_text() == "second"
    removed, kept = HostFiles(root).remove()
    assert (len(removed), kept) == (2, [])
    assert content(root) == before


def test_foreign_files_are_neither_replaced_nor_removed(root: Path) -> None:
    wanted = [UNIT, link(root)]
    own = {UNIT.path: "mine", wanted[1].path: "haskell"}
    for path, text in own.items():
        (root / path.relative_to("/")).parent.mkdir(parents=True)
        (root / path.relative_to("/")).write_text(text)
    files = HostFiles(root)
    assert files.foreign(wanted) == list(own)
    assert files.write(wanted) == []
    assert files.remove() == ([], [])
    assert [(root / path.relative_to("/")).read_text() for path in own] == list(own.values())


def test_a_foreign_link_to_our_program_is_kept(root: Path) -> None:
    wanted = link(root)
    place = root / "usr/local/bin/stack"
    place.parent.mkdir(parents=True)
    (root / "opt/pipx").symlink_to("stack")
    place.symlink_to(root / "opt/pipx")
    files = HostFiles(root)
    assert files.foreign([wanted]) == files.write([wanted]) == []
    files.remove()
    assert place.is_symlink()


def test_a_file_that_was_changed_later_is_kept(root: Path) -> None:
    HostFiles(root).write([UNIT])
    (root / "etc/systemd/system/stackd.service").write_text("first, changed")
    assert HostFiles(root).foreign([NEWER]) == [UNIT.path]
    assert HostFiles(root).remove() == ([], [UNIT.path])
    assert (root / "etc/systemd/system/stackd.service").read_text() == "first, changed"


def test_files_that_a_newer_release_lacks_are_removed(root: Path) -> None:
    HostFiles(root).write([UNIT, link(root)])
    assert HostFiles(root).write([UNIT]) == [Path("/usr/local/bin/stack")]
    assert not (root / "usr/local/bin/stack").is_symlink()


def test_options_are_recorded(root: Path) -> None:
    HostFiles(root).remember("0.1.1", {"--host": ("tcp://10.0.0.1:2376",), "--accept-tokens": ()})
    found = HostFiles(root).record
    assert found.version == "0.1.1"
    assert found.options == {"--host": ("tcp://10.0.0.1:2376",), "--accept-tokens": ()}


def test_a_damaged_record_is_reported_with_its_path(root: Path) -> None:
    path = root / RECORD.relative_to("/")
    path.parent.mkdir()
    path.write_text("{")
    with pytest.raises(FailedPrecondition, match=r"install\.json: damaged"):
        HostFiles(root)


def test_files_do_not_depend_on_the_locale(root: Path) -> None:
    program = """
import sys
from pathlib import Path
from cluster.daemon.install.host_files import HostFiles
from cluster.daemon.install.package_files import unit_files
HostFiles(Path(sys.argv[1])).write(unit_files(Path("/opt"), {}))
"""
    ascii_only = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    subprocess.run(
        [sys.executable, "-c", program, root], env={**os.environ, **ascii_only}, check=True
    )
    assert HostFiles(root).write(unit_files(Path("/opt"), {})) == []

"""A command reads only the files of a large path that have changed, and gives the same result."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from stack.check.project_paths import first_deployed
from stack.compose.loader import Loaded, load
from stack.compose.source import Source, SourceFile
from stack.errors import StackError
from stack.project_files import digest_cache, file_system, packing
from stack.project_files.cluster import NoCluster
from stack.project_files.content import Packed
from stack.project_files.decision import decide
from stack.project_files.disk import project_disk
from stack.project_files.facts import Facts
from stack.project_files.layout import Layout

TICK_S = 0.02  # of the clock that file systems use


class Project:
    """A large directory, and the files and packs that commands have read of it."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory / "shop"
        self.app = self.directory / "app"
        self.cache = directory / "cache/stackyard/digests"
        self.hashed: list[str] = []
        self.packs_read = 0
        self.app.mkdir(parents=True)
        for number in range(600):
            (self.app / f"{number}.py").write_text(f"print({number})")
        (self.app / "model").write_bytes(bytes(5 << 20))
        time.sleep(TICK_S)
        open_file = file_system._open_without_links
        read_pack = packing._read

        def noting_file(place: str, flags: int) -> int:
            self.hashed.append(Path(place).name)
            return open_file(place, flags)

        def noting_pack(*arguments):
            self.packs_read += 1
            return read_pack(*arguments)

        monkeypatch.setattr(file_system, "_open_without_links", noting_file)
        monkeypatch.setattr(packing, "_read", noting_pack)
        monkeypatch.setattr(digest_cache, "_SETTLED_NS", 0)
        monkeypatch.setattr(digest_cache, "_COARSE_SETTLED_NS", 0)
        monkeypatch.setenv("XDG_CACHE_HOME", str(directory / "cache"))

    def loaded(self, stack: str = "shop") -> Loaded:
        self.hashed.clear()
        self.packs_read = 0
        text = json.dumps({"services": {"web": {"image": "i:1", "volumes": ["./app:/app"]}}})
        return load(Source((SourceFile("<stdin>", text.encode()),), str(self.directory), {}), stack)

    def packed(self, stack: str = "shop") -> Packed:
        loaded = self.loaded(stack)
        with project_disk(loaded) as disk:
            given = (loaded.compose, loaded.directory, disk, NoCluster(), Facts(), loaded.choices)
            layout = Layout(*given, is_deployed=True)
            decide(layout)
        return layout.packs[0]

    def edit_unnoticeably(self, name: str) -> None:
        """Change a file, but neither its size nor its mtime."""
        before = (self.app / name).stat()
        (self.app / name).write_text("x" * before.st_size)
        os.utime(self.app / name, ns=(before.st_atime_ns, before.st_mtime_ns))
        time.sleep(TICK_S)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    return Project(tmp_path, monkeypatch)


def test_only_an_edited_file_and_its_pack_are_read_and_a_fresh_checkout_agrees(
    project: Project,
) -> None:
    first = project.packed()
    assert project.packed() == first
    assert (project.hashed, project.packs_read) == ([], 0)
    project.edit_unnoticeably("17.py")
    edited = project.packed()
    assert (project.hashed, project.packs_read) == (["17.py"], 1)
    assert edited != first
    shutil.rmtree(project.cache)
    assert project.packed() == edited


def test_a_check_packs_nothing(project: Project) -> None:
    loaded, _ = first_deployed(project.loaded())
    assert (len(loaded.compose.secrets), project.packs_read) == (1, 0)


def test_another_stack_gets_other_keys(project: Project) -> None:
    keys = [{blob.key for blob in project.packed(stack).blobs} for stack in ("shop", "blog")]
    assert keys[0] & keys[1] == {b""}


def test_a_file_that_has_just_changed_is_read_again(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.packed()
    monkeypatch.setattr(digest_cache, "_SETTLED_NS", 600 * 10**9)
    project.edit_unnoticeably("17.py")
    for _ in range(2):
        project.packed()
        assert project.hashed == ["17.py"]


def test_tracked_files_are_compared_with_git_once(project: Project) -> None:
    subprocess.run("git init -q && git add .", shell=True, cwd=project.directory, check=True)

    def differs() -> bool:
        with project_disk(project.loaded()) as disk:
            return disk.has_untracked(str(project.app), ())

    assert not differs()
    assert (differs(), project.hashed) == (False, [])
    project.edit_unnoticeably("17.py")
    assert (differs(), project.hashed) == (True, ["17.py"])


def flip_a_bit(shelf: Path) -> None:
    content = bytearray(shelf.read_bytes())
    content[-10] ^= 1
    shelf.write_bytes(content)


@pytest.mark.parametrize(
    "spoil",
    [flip_a_bit, lambda shelf: shelf.chmod(0o644), lambda shelf: shelf.parent.chmod(0o770)],
    ids=["damaged", "readable", "writable"],
)
def test_a_cache_that_is_damaged_or_open_to_others_is_not_used(
    project: Project, spoil: Callable[[Path], None]
) -> None:
    first = project.packed()
    shelves = list(project.cache.iterdir())
    assert {path.stat().st_mode & 0o077 for path in (project.cache, *shelves)} == {0}
    for shelf in shelves:
        spoil(shelf)
    assert project.packed() == first
    assert len(project.hashed) == 601
    assert project.packs_read > 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_nothing_is_created_in_the_home_of_another_user(project: Project) -> None:
    home = project.cache.parents[1]
    home.mkdir()
    os.chown(home, 1000, 1000)
    project.packed()
    assert not list(home.iterdir())


def test_no_cache_is_made_within_a_mounted_path(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(project.app / ".cache"))
    project.packed()
    assert not (project.app / ".cache").exists()


def test_only_the_newest_shelves_stay(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(digest_cache, "_MAX_SHELVES", 2)
    project.packed("shop")
    project.packed("blog")
    assert len(list(project.cache.iterdir())) == 2


def test_a_digest_that_proves_wrong_is_forgotten(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as lying:
        lying.setattr(file_system, "_digest_and_size", lambda _: bytes(32) + b"1")
        first_deployed(project.loaded())
    with pytest.raises(StackError, match="has changed while it was read"):
        project.packed()
    project.packed()

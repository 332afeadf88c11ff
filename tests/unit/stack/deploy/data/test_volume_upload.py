"""The archive of a local path shows one moment of it, or is not completed."""

import io
import os
import socket
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest

from stack.deploy.data.volume_upload import CHUNK_BYTES, FileChanged, archive_chunks, local_files
from stack.engine_api.volume_archive import ArchiveReader


def members(source: Path) -> dict[str, tarfile.TarInfo]:
    reader = ArchiveReader()
    data = b"".join(
        map(reader.feed, archive_chunks(list(local_files(str(source))), local_files(str(source))))
    )
    reader.check()
    return {one.name: one for one in tarfile.TarFile(fileobj=io.BytesIO(data))}


def test_links_stay_links_and_what_is_no_data_stays_here(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    (tmp_path / "rows").write_text("1")
    (tmp_path / "same").hardlink_to(tmp_path / "rows")
    (tmp_path / "out").symlink_to("/etc")
    (tmp_path / os.fsdecode(b"\xff" * 200)).touch()
    os.mkfifo(tmp_path / "pipe")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "s"))
    found = members(tmp_path)
    assert set(found) == {".", "./rows", "./same", "./out", "./" + os.fsdecode(b"\xff" * 200)}
    assert (found["./out"].linkname, found["./same"].linkname) == ("/etc", "./rows")
    assert {name: one.size for name, one in members(tmp_path / "rows").items()} == {
        ".": 0,
        "rows": 1,
    }


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other owners")
def test_the_files_of_the_user_become_those_of_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, owners in (("mine", (1000, 100)), ("shared", (1000, 33)), ("db", (999, 100))):
        (tmp_path / name).touch()
        os.chown(tmp_path / name, *owners)
        (tmp_path / name).chmod(0o4750)
    monkeypatch.setattr(os, "getuid", lambda: 1000)
    monkeypatch.setattr(os, "getgid", lambda: 100)
    found = {name: (one.uid, one.gid, one.mode) for name, one in members(tmp_path).items()}
    assert found["./mine"] == (0, 0, 0o750)
    assert (found["./shared"], found["./db"]) == ((0, 33, 0o750), (999, 100, 0o4750))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other owners")
def test_root_sends_a_users_checkout_as_that_user_would(tmp_path: Path) -> None:
    os.chown(tmp_path, 1000, 100)
    [top] = local_files(str(tmp_path), deployer=(1000, 100))
    assert (top.uid, top.gid) == (0, 0)


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("a", lambda path: path.write_text("sent before")),
        ("b", lambda path: os.truncate(path, 5)),
        ("c", Path.unlink),
        ("d", Path.touch),
    ],
)
def test_a_change_while_it_is_read_names_the_file(
    tmp_path: Path, name: str, change: Callable[[Path], object]
) -> None:
    for one, size in (("a", 1), ("b", 2 * CHUNK_BYTES), ("c", 1)):
        (tmp_path / one).write_bytes(bytes(size))
    chunks = archive_chunks(list(local_files(str(tmp_path))), local_files(str(tmp_path)))
    next(chunks)
    change(tmp_path / name)
    with pytest.raises(FileChanged, match=f"/{name}$"):
        list(chunks)

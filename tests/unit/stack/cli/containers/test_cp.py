"""`stack cp` with unusual paths, between two directories; one of them plays a container."""

import io
import os
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from stack.cli.containers.cp import cp
from stack.console import command_context
from stack.engine.containers import PathStat
from stack.errors import NotFound, StackError
from tests.unit.stack.cli.task_api import Api


class Files:
    """The calls of the API for a container's files, as the engine carries them out."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.forged = b""  # sent instead of the container's archive

    def stat(self, _container: str, path: str, **_: bool) -> PathStat:
        place = self._place(path)
        if not os.path.lexists(place):
            raise NotFound(404, f"Could not find the file {path}")
        is_link = place.is_symlink() and not path.endswith("/")
        mode = 1 << 27 if is_link else (1 << 31 if place.is_dir() else 0)
        target = f"/{place.resolve().relative_to(self.root)}" if is_link else ""
        return PathStat({"name": place.name, "mode": mode, "linkTarget": target})

    def stat_and_archive(self, container: str, path: str) -> tuple[PathStat, Iterator[bytes]]:
        return self.stat(container, path), self.archive(container, path)

    def archive(self, _container: str, path: str) -> Iterator[bytes]:
        if self.forged:
            yield self.forged
            return
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w") as files:
            files.add(self._place(path), "." if path.endswith("/.") else self._place(path).name)
        yield content.getvalue()

    def extract(
        self, _container: str, path: str, archive: Iterable[bytes], *, keep_owner: bool
    ) -> None:
        assert not keep_owner
        with tarfile.open(fileobj=io.BytesIO(b"".join(archive))) as files:
            files.extraction_filter = lambda member, _: member  # where Python has filters
            files.extractall(self._place(path))

    def _place(self, path: str) -> Path:
        return self.root / path.lstrip("/")


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Files:
    """The container's files; the current directory is another one."""
    far, near = tmp_path / "far", tmp_path / "near"
    (far / "etc/app").mkdir(parents=True)
    (far / "etc/app/one").write_text("1")
    (far / "etc/current").symlink_to("app/one")
    (near / "directory").mkdir(parents=True)
    (near / "directory/two").write_text("2")
    (near / "link").symlink_to("directory")
    monkeypatch.chdir(near)
    files = Files(far)
    client = SimpleNamespace(containers=files, services=list, reading_ahead=Api().reading_ahead)
    monkeypatch.setattr(command_context, "api_client", lambda _ctx: client)
    return files


@pytest.fixture
def far(files: Files) -> Path:
    """The container's root directory."""
    return files.root


def copy(*arguments: str) -> str:
    """Run the command; return its error."""
    return str(CliRunner().invoke(cp, arguments).exception or "")


def test_a_directory_or_its_contents_are_copied(far: Path) -> None:
    assert not copy("web:/etc/app", "new")
    assert not copy("web:/etc/app", "directory")
    assert not copy("web:/etc/app/.", "directory")
    assert {str(one) for one in Path().rglob("one")} == {
        "new/one",
        "directory/app/one",
        "directory/one",
    }
    assert not copy("link/.", "web:/etc/app")
    assert not copy("link/", "web:/etc")
    assert not copy("link", "web:/")
    assert (far / "etc/app/two").read_text() == (far / "etc/link/two").read_text() == "2"
    assert (far / "link").is_symlink()


def test_a_path_that_is_no_link_is_described_once(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    stat = Mock(wraps=files.stat)
    monkeypatch.setattr(files, "stat", stat)
    assert not copy("directory/two", "web:/etc/app")
    stat.assert_called_once_with("web", "/etc/app", explains=False)


def test_the_target_of_a_link_is_replaced(far: Path) -> None:
    assert not copy("directory/two", "web:/etc/current")
    assert (far / "etc/app/one").read_text() == "2"
    assert (far / "etc/current").is_symlink()
    Path("elsewhere").symlink_to(far / "etc/new")
    assert not copy("web:/etc/app/one", "elsewhere")
    assert (far / "etc/new").read_text() == "2"


def test_an_archive_cannot_write_outside_of_its_target(files: Files) -> None:
    (files.root / "etc/app/one").chmod(0o4777)
    assert not copy("web:/etc/app", "new")
    assert Path("new/one").stat().st_mode & 0o7777 == 0o755

    Path("../beside").write_text("ours")
    link, file = tarfile.TarInfo("app/link"), tarfile.TarInfo("app/link")
    link.type, link.linkname, file.size = tarfile.LNKTYPE, "app/../../beside", 4
    Path("other").mkdir()
    for members in ([tarfile.TarInfo("app/../../stolen")], [link, file]):
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w") as archive:
            for member in members:
                archive.addfile(member, io.BytesIO(b"evil"))
        files.forged = content.getvalue()
        assert "the container's archive is refused" in copy("web:/etc/app/.", "other")
    assert not Path("../stolen").exists()
    assert Path("../beside").read_text() == "ours"


@pytest.mark.usefixtures("far")
def test_a_named_pipe_is_not_written_to() -> None:
    os.mkfifo("pipe", 0o600)  # as /dev/null, whose mode would become the file's
    reading = os.open("pipe", os.O_RDONLY | os.O_NONBLOCK)
    assert "neither a file nor a directory" in copy("web:/etc/app/one", "pipe")
    assert os.read(reading, 1) == b""
    os.close(reading)


@pytest.mark.usefixtures("far")
def test_missing_paths_are_named() -> None:
    assert copy("nothing", "web:/etc") == "nothing: no such file or directory"
    assert "no such directory in the container" in copy("directory/two", "web:/nothing/")
    assert "no such directory: create it first" in copy("web:/etc/app/one", "nothing/one")
    assert "Could not find the file" in copy("web:/nothing", "directory")


class Replicas(Api):
    """The replicas 2 and 3 of shop_web, on two nodes; `files` has those of each container."""

    def __init__(self, root: Path) -> None:
        self.files = {f"shop_web-{slot}": Files(root / str(slot)) for slot in (2, 3)}
        self.listed = super().tasks({"service": "shop_web"})[:2]
        self.containers = self
        for files in self.files.values():
            (files.root / "etc").mkdir(parents=True)

    def services(self) -> list[dict[str, Any]]:
        services = super().services()
        for service in services:
            service["Spec"]["Mode"] = {"Replicated": {}}
        return services

    def tasks(self, filters: dict[str, str]) -> list[dict[str, Any]]:
        return self.listed

    def stat(self, container: str, path: str, **_: bool) -> PathStat:
        return self.files[container].stat(container, path)

    def stat_and_archive(self, container: str, path: str) -> tuple[PathStat, Iterator[bytes]]:
        return self.files[container].stat_and_archive(container, path)

    def extract(self, container: str, path: str, archive: Iterable[bytes], **more: bool) -> None:
        if not (self.files[container].root / path.lstrip("/")).is_dir():
            raise NotFound(404, f"Could not find the file {path}")
        self.files[container].extract(container, path, archive, **more)


@pytest.fixture
def replicas(far: Path, monkeypatch: pytest.MonkeyPatch) -> Replicas:
    client = Replicas(far)
    monkeypatch.setattr(command_context, "api_client", lambda _ctx: client)
    return client


def copies(far: Path) -> set[str]:
    return {str(path.relative_to(far)) for path in far.rglob("two")}


@pytest.mark.usefixtures("replicas")
@pytest.mark.parametrize(
    ("words", "slots"),
    [("shop_web:/etc", "23"), ("shop_web:/etc --index 3", "3"), ("shop_web.2:/etc", "2")],
)
def test_all_replicas_get_a_file_unless_one_is_chosen(far: Path, words: str, slots: str) -> None:
    assert not copy("directory/two", *words.split())
    assert copies(far) == {f"{slot}/etc/two" for slot in slots}


@pytest.mark.usefixtures("replicas")
def test_all_replicas_get_standard_input(far: Path) -> None:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        archive.add("directory/two", "two")
    assert CliRunner().invoke(cp, ("-", "shop_web:/etc"), content.getvalue()).exit_code == 0
    assert copies(far) == {"2/etc/two", "3/etc/two"}


def test_replicas_that_share_a_volume_get_a_new_directory_once(
    far: Path, replicas: Replicas
) -> None:
    replicas.files["shop_web-3"] = replicas.files["shop_web-2"]
    assert not copy("directory", "shop_web:/etc/new")
    assert copies(far) == {"2/etc/new/two"}


@pytest.mark.usefixtures("replicas")
@pytest.mark.parametrize("destination", ["shop_web:/etc/", "shop_web:/etc/two"])
def test_a_replica_that_fails_is_named_and_the_others_get_the_file(
    far: Path, destination: str
) -> None:
    (far / "2/etc").rmdir()
    error = CliRunner().invoke(cp, ("directory/two", destination)).exception
    assert isinstance(error, StackError)
    assert str(error).endswith(" shop_web.3")
    assert [note.partition(":")[0] for note in error.__notes__] == ["shop_web.2"]
    assert copies(far) == {"3/etc/two"}


def test_a_replica_that_does_not_run_fails_the_copy(far: Path, replicas: Replicas) -> None:
    replicas.listed[0]["Status"] = {"State": "pending"}
    assert copy("directory/two", "shop_web:/etc").endswith(" shop_web.2")
    assert copies(far) == {"2/etc/two"}
    assert not copy("directory/two", "shop_web.2:/etc")


@pytest.mark.usefixtures("replicas")
def test_a_file_comes_from_the_first_replica_or_the_chosen_one(far: Path) -> None:
    for slot in "23":
        (far / slot / "etc/slot").write_text(slot)
    assert not copy("shop_web:/etc/slot", "first")
    assert not copy("shop_web:/etc/slot", "chosen", "--index", "3")
    assert (Path("first").read_text(), Path("chosen").read_text()) == ("2", "3")

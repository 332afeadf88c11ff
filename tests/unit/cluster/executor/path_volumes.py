"""Volumes of a project's paths on a real disk, for the tests of deliveries."""

import os
import stat
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from cluster.executor.fills.fill_record import Stamp
from cluster.executor.fills.fill_rules import Delivery, DeliveryPlan
from cluster.executor.fills.path_volume import PathVolume, Supply, Use
from stack.engine_api.project_files import (
    Archive,
    Entry,
    Origin,
    Overwrite,
    pack_archive,
    unpack_archive,
)

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


def a_volume(directory: Path) -> Path:
    (top := directory / "volume/_data").mkdir(parents=True)
    top.chmod(0o755)
    return top


def archive(files: Mapping[str, str], origin: Origin = "", **more: Any) -> Archive:
    """Files by path; "->" begins a link, "#!" a script, "key" a private and "?" an untracked file."""
    above = {str(one) for path in files for one in Path(path).parents} - {"."}
    made = [Entry("data", path, "directory", origin=origin) for path in ("", *above)]
    for path, text in files.items():
        made.append(
            Entry(
                "data",
                path,
                "link" if text.startswith("->") else "file",
                text.removeprefix("->").encode(),
                is_executable=text.startswith("#!"),
                is_private=text.startswith("key"),
                origin="untracked" if text.startswith("?") else origin,
            )
        )
    return unpack_archive(pack_archive(Archive(entries=tuple(made), **more)))


def git(files: Mapping[str, str], **more: Any) -> Archive:
    return archive(files, "tracked", **more)


def overwrite(*paths: str, name: str = "order") -> Overwrite:
    return Overwrite(paths=paths, id=name, until=2**63)


def stamp(version: int) -> Stamp:
    return Stamp("cluster", version, 100, 0)


def deliver(
    top: Path, files: Mapping[str, str] | Archive, version: int = 1, *uses: Use
) -> DeliveryPlan:
    sent = files if isinstance(files, Archive) else archive(files)
    delivery = Delivery(sent, "data", stamp(version), time.time_ns())
    return PathVolume(top).make_ready(Supply(delivery), uses)


def write(top: Path, files: Mapping[str, str]) -> None:
    """Write as a container does."""
    for path, text in files.items():
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).write_text(text)


def content(top: Path) -> dict[str, str]:
    return {
        str(one.relative_to(top)): f"->{one.readlink()}" if one.is_symlink() else one.read_text()
        for one in top.rglob("*")
        if one.is_symlink() or one.is_file()
    }


def access(path: Path) -> tuple[int, int, int]:
    status = path.lstat()
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)

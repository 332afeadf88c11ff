"""Exchanges the data of a volume by renames, so that the process may die between any two of them.

    VOLUME/_data                            the data that containers see, called `top`
    VOLUME/.stackyard-ready-ID/plan.json    an `ExchangePlan`
                              /_data        the new data, and after the exchange the former data
                              /new-dump     a dump that comes with the new data
                              /former-dump  an unread dump of the former data

`exchanges` calls these functions, which block. Each may be repeated after a crash, except
`prepare`, whose exchange the leader gives up. An *aside* is a volume that keeps former data.
"""

import contextlib
from pathlib import Path
from typing import Final, Literal

import msgspec

from cluster.engine import volume_directory
from cluster.engine.directory_trees import exchange, remove_tree, write_out
from cluster.errors import FailedPrecondition
from cluster.model.spec_struct import Labels
from cluster.model.volume import PENDING_DUMP
from cluster.system.durable_files import replace_file

READY_PREFIX: Final = ".stackyard-ready-"

_KEPT_PREFIX: Final = ".stackyard-kept-"
"""Former data cannot be renamed off a disk of its own. It stays in such a directory beside the
volume's data, and its aside has a link to it."""


class ExchangePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What a prepared exchange does; the other members are those of `steps.PrepareExchange`."""

    format: Literal[1] = 1
    inode: int  # of the new data, which shows whether it is in place
    aside: str
    aside_labels: Labels
    source: str


class ReadyDirectory:
    """The directory of one exchange, which need not exist."""

    def __init__(self, top: Path, transfer_id: str) -> None:
        """Work beside the data `top` of a volume."""
        name = Path(transfer_id).name
        self._top = top
        self._directory = top.with_name(READY_PREFIX + name)
        self._kept = top.with_name(_KEPT_PREFIX + name) / top.name
        self._plan = self._directory / "plan.json"
        self._data = self._directory / top.name
        self._new_dump = self._directory / "new-dump"
        self._former_dump = self._directory / "former-dump"

    def prepare(self, plan: ExchangePlan, data: Path, dump: Path) -> None:
        """Take the new data and its dump, if it has one. The volume itself is not touched."""
        self._directory.mkdir(mode=0o700)
        self._data.mkdir()
        replace_file(self._plan, [msgspec.json.encode(plan)])
        # After a crash from here on, the plan says to which aside the data goes back, if any.
        exchange(data, self._data)  # this also proves that the file system can exchange
        _rename_if_there(dump, self._new_dump)
        write_out(self._directory)

    def plan(self) -> ExchangePlan | None:
        """Return the plan; None if the exchange has taken no data yet, or is over."""
        try:
            return msgspec.json.decode(self._plan.read_bytes(), type=ExchangePlan)
        except FileNotFoundError:
            return None

    def is_in_place(self, plan: ExchangePlan) -> bool:
        """Whether the volume has the new data."""
        return self._top.lstat().st_ino == plan.inode

    def put_in_place(self, plan: ExchangePlan) -> None:
        """Give the volume the new data, and take its former data."""
        pending_dump = self._top.with_name(PENDING_DUMP)
        if not self.is_in_place(plan):
            volume_directory.renew_copy(self._top)
            volume_directory.forget_source(self._top)
            _rename_if_there(pending_dump, self._former_dump)
            # After a crash here, the volume has its former files, and the new ones are beside it.
            exchange(self._top, self._data)
        # After a crash here, it is the other way round. No task starts without the new dump.
        _rename_if_there(self._new_dump, pending_dump)
        if self._top.is_symlink() and self._top.is_dir():
            volume_directory.note_directory(self._top)
        write_out(self._directory)

    def hand_over(self, aside_top: Path) -> None:
        """Move the data that the volume does not use to an aside.

        Raises:
            FailedPrecondition: the aside has other data.
        """
        if aside_top.parent.stat().st_dev != self._directory.stat().st_dev:
            self._link_from(aside_top)
        aside = data_of_aside(aside_top)
        if not has_files(aside):
            exchange(self._data, aside)
        elif has_files(self._data):
            raise FailedPrecondition(f"volume {aside_top.parent.name} has other data: remove it")
        # After a crash here, the aside has the files, and this directory has an empty `_data`.
        for dump in (self._former_dump, self._new_dump):  # at most one of them is here
            _rename_if_there(dump, aside.with_name(PENDING_DUMP))
        write_out(aside.parent)

    def end(self, staged: Path) -> None:
        """Delete what is left; as services wait, leave that to a staging directory if possible."""
        # After a crash from here on, the directory has only data that nobody needs.
        self._plan.unlink(missing_ok=True)
        with contextlib.suppress(FileNotFoundError):
            self._directory.rename(staged / self._directory.name)
        remove_tree(self._directory)

    def _link_from(self, aside_top: Path) -> None:
        if has_files(aside_top):
            return
        self._kept.parent.mkdir(mode=0o700, exist_ok=True)
        self._kept.mkdir(exist_ok=True)
        link = aside_top.with_name(_KEPT_PREFIX)
        remove_tree(link)
        link.symlink_to(self._kept)
        exchange(aside_top, link)
        write_out(aside_top.parent)


def data_of_aside(top: Path) -> Path:
    """Return where the data of an aside is: at its `top`, or on the disk of its former volume."""
    if not top.is_symlink():
        return top
    target = top.readlink()
    is_beside_volume = target.parent.parent.parent == top.parent.parent
    return target if is_beside_volume and target.parent.name.startswith(_KEPT_PREFIX) else top


def has_files(top: Path) -> bool:
    """Whether a volume has files, or a link to a directory of the host."""
    return top.is_symlink() or any(top.iterdir())


def _rename_if_there(source: Path, target: Path) -> None:
    if source.exists():
        source.rename(target)

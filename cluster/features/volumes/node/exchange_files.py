"""Exchanges the data of a volume by renames, so that the process may die between any two of them.

    VOLUME/_data                            the data that containers see, called `top`
    VOLUME/.stackyard-ready-ID/plan.json    an `ExchangePlan`
                              /_data        the new data, and after the exchange the former data
                              /new-dump     a dump that comes with the new data
                              /former-dump  an unread dump of the former data
                              /holder       has both versions in place of `_data`, if the data is
                                            to stay in a host's directory (`directory_exchange`)
                              /note         orders a note in the host's directory otherwise

`exchanges` calls these functions, which block. Each may be repeated after a crash, except
`prepare`, whose exchange the leader gives up. An *aside* is a volume that keeps former data.
"""

import contextlib
import os
from pathlib import Path
from typing import Literal

import msgspec

from cluster.engine import outdated_directories, volume_directory
from cluster.engine.aside_volumes import move_dump, set_aside
from cluster.engine.delivery_records import put_record_inside
from cluster.engine.directory_trees import copy_access, exchange, remove_tree, write_out
from cluster.errors import ClusterError
from cluster.features.volumes.node import directory_exchange
from cluster.model.spec_struct import Labels
from cluster.runtime.log import log
from cluster.system.durable_files import replace_file
from stack.engine_api.volume_markers import NOTE_SUFFIX, PENDING_DUMP, READY_PREFIX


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
        self._holder = self._directory / "holder"
        self._note_order = self._directory / "note"
        self._plan = self._directory / "plan.json"
        self._new_dump = self._directory / "new-dump"
        self._former_dump = self._directory / "former-dump"

    def prepare(self, plan: ExchangePlan, staged: Path, data: Path, dump: Path) -> None:
        """Take the new data, its dump and what is beside `staged`. The volume is not touched."""
        self._directory.mkdir(mode=0o700)
        _rename_if_there(directory_exchange.staged_holder(staged), self._holder)
        _rename_if_there(staged_note_order(staged), self._note_order)
        is_copied_already = self._data.exists()
        self._data.mkdir(exist_ok=True)
        replace_file(self._plan, [msgspec.json.encode(plan)])
        # After a crash from here on, the plan says to which aside the data goes back, if any.
        if not is_copied_already:
            exchange(data, self._data)  # this also proves that the file system can exchange
        if self._has_holder:
            # A dump or a plain archive names no owner, and containers must go on writing.
            if not plan.source and self._data.stat().st_uid == 0 and self._top.exists():
                copy_access(self._top, self._data)
            write_out(self._holder)
        move_dump(dump, self._new_dump)
        write_out(self._directory)

    def plan(self) -> ExchangePlan | None:
        """Return the plan; None if the exchange has taken no data yet, or is over."""
        try:
            return msgspec.json.decode(self._plan.read_bytes(), type=ExchangePlan)
        except FileNotFoundError:
            return None

    def is_in_place(self, plan: ExchangePlan) -> bool:
        """Whether the volume has the new data, or has begun to get it."""
        if self._has_holder:
            return directory_exchange.has_begun(self._holder)
        return self._top.lstat().st_ino == plan.inode

    def put_in_place(self, plan: ExchangePlan) -> None:
        """Give the volume the new data, and take its former data."""
        pending_dump = self._top.with_name(PENDING_DUMP)
        if not self.is_in_place(plan):
            _rename_if_there(pending_dump, self._former_dump)
        # After a crash here, the volume has its former files, and the new ones are beside it.
        if self._has_holder:
            directory_exchange.exchange_contents(self._top, self._holder)
        elif not self.is_in_place(plan):
            self._exchange_top()
        # After a crash here, it is the other way round. No task starts without the new dump.
        _rename_if_there(self._new_dump, pending_dump)
        if self._top.is_symlink() and self._top.is_dir():
            # Each task tries this again, and shows the error.
            with log.warning_on(ClusterError, OSError, event="cannot bring files back"):
                outdated_directories.bring_back(self._top)
            volume_directory.note_directory(self._top)
        write_out(self._directory)

    def hand_over(self, aside_top: Path) -> None:
        """Move the data that the volume does not use to an aside; raises as `set_aside`."""
        data = self._data
        if directory_exchange.has_begun(self._holder):
            data = self._holder / directory_exchange.FORMER
        disk = self._holder.readlink().parent if self._holder.is_symlink() else self._top.parent
        dump = self._former_dump if self._former_dump.exists() else self._new_dump
        set_aside(data, aside_top, disk=disk, dump=dump)

    def end(self, staged: Path) -> None:
        """Delete what is left; as services wait, leave that to a staging directory if possible."""
        # After a crash from here on, the directory has only data that nobody needs.
        self._plan.unlink(missing_ok=True)
        if staged.exists():
            _rename_if_there(self._holder, directory_exchange.staged_holder(staged))
        with contextlib.suppress(FileNotFoundError):
            self._directory.rename(staged / self._directory.name)
        directory_exchange.remove_holder(self._holder)
        remove_tree(self._directory)

    @property
    def _has_holder(self) -> bool:
        return os.path.lexists(self._holder)  # also while its disk is not mounted

    @property
    def _data(self) -> Path:
        if self._has_holder:
            return self._holder / directory_exchange.NEW
        return self._directory / self._top.name

    def _exchange_top(self) -> None:
        if self._note_order.exists():
            with log.warning_on(ClusterError, OSError, event="cannot mark a directory"):
                outdated_directories.write_note(self._top)
        volume_directory.renew_copy(self._top)
        volume_directory.forget_source(self._top)
        put_record_inside(self._top)
        exchange(self._top, self._data)


def staged_note_order(staged: Path) -> Path:
    """Return the file which says that the exchange of `staged` outdates a directory of the host."""
    return staged.with_name(staged.name + NOTE_SUFFIX)


def _rename_if_there(source: Path, target: Path) -> None:
    if source.exists():
        source.rename(target)

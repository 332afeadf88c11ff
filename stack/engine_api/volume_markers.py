"""Lists the markers of a volume's directory, and says what becomes of each of them.

A *marker* is a file, directory or extended attribute that Stackyard keeps in or beside the data:

    VOLUME/_data/       the data, which containers see; a link if a directory was taken over
    VOLUME/NAME         a marker beside the data, which no container sees

The names are on the disks of all earlier releases, so none may change. No other module defines
such a name. The modules that write a marker say what it holds. The client's migration reads
volumes too, which is why the list is in this package.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

# Extended attributes of the data's directories.
RECORD_ATTRIBUTE: Final = "user.stackyard.delivered"
RECORD_ID_ATTRIBUTE: Final = "user.stackyard.record"
HOST_NAME_PREFIX: Final = "user.stackyard.host."
FIRST_START_PREFIX: Final = "user.stackyard.first-start."

# At the top of the data.
RECORD_FILE: Final = ".stackyard-delivered"
NEW_RECORD_FILE: Final = ".stackyard-delivered-new"
NEW_DELIVERY: Final = ".stackyard-new"

# In a directory of the host that the data has left.
OUTDATED_FILES: Final = "stackyard-outdated"
OUTDATED_NOTE: Final = "STACKYARD-OUTDATED.txt"

# Beside the data.
RECORD_PREFIX: Final = ".stackyard-record-"
DIRECTORY_RECORD_PREFIX: Final = ".stackyard-delivered-"
PENDING_DUMP: Final = ".stackyard-dump"
COPIED_DUMP: Final = ".stackyard-copied-dump"
LAST_RUN: Final = ".last-backup-run"
LASTING_MIRROR: Final = ".stackyard-mirror-lasting"
MIRROR_PREFIX: Final = ".stackyard-mirror-"
STAGED_PREFIX: Final = ".stackyard-received-"
READY_PREFIX: Final = ".stackyard-ready-"
KEPT_PREFIX: Final = ".stackyard-kept-"
IMAGE_RECORD: Final = ".stackyard-given"
FORMER_PREFIX: Final = ".stackyard-former-"
TRADED_DATA: Final = ".stackyard-exchanged"
RESCUED_FILES: Final = ".stackyard-from-container"
DIRECTORY_MARK: Final = ".stackyard-directory"
UNFINISHED_RESTORE: Final = ".stackyard-exchanging"
FINISHED_RESTORE: Final = ".stackyard-restored"
UNFINISHED_OUTDATING: Final = ".stackyard-moving"
NEW_LINK: Final = ".stackyard-link"
DETACHED_LINK: Final = ".stackyard-detached"
ORIGINAL_FILE: Final = ".stackyard-original"
NEW_COPY: Final = ".stackyard-copy"

# Each of these follows the name of a staging directory, and belongs to the same transfer.
HOLDER_SUFFIX: Final = ".holder"
DUMP_SUFFIX: Final = ".dump"
NOTE_SUFFIX: Final = ".note"


class Place(Enum):
    """Where a marker is."""

    ATTRIBUTE = auto()
    INSIDE = auto()
    BESIDE = auto()
    LEFT_DIRECTORY = auto()  # a directory of the host that was the data


class Fate(Enum):
    """What an operation does to a marker of the volume that it reads, replaces or removes."""

    FOLLOWS = auto()  # goes with the data: to the other node, into the backup, or aside
    STAYS = auto()  # stays where it is, and nothing else gets it
    DELETED = auto()
    REFUSES = auto()  # the operation fails while the marker is there


@dataclass(frozen=True, kw_only=True)
class Marker:
    """One kind of marker. The fates that are not given are those of most markers beside the data.

    A move ends with the removal of the former volume, which deletes what has stayed there.
    """

    name: str  # one that ends in "-" or "." is followed by an ID
    meaning: str
    place: Place = Place.BESIDE
    move: Fate = Fate.STAYS
    backup: Fate = Fate.STAYS
    restore: Fate = Fate.STAYS
    removal: Fate = Fate.DELETED
    is_work: bool = False  # it may hold data, or shows that work on the volume is under way

    def matches(self, name: str) -> bool:
        """Whether a file or attribute is a marker of this kind."""
        if self.name.endswith(("-", ".")):
            return name.startswith(self.name)
        return name == self.name


def _with_data(name: str, meaning: str, place: Place) -> Marker:
    follows = Fate.FOLLOWS
    return Marker(
        name=name, meaning=meaning, place=place, move=follows, backup=follows, restore=follows
    )


def _work(name: str, meaning: str) -> Marker:
    return Marker(name=name, meaning=meaning, is_work=True)


def _left(name: str, meaning: str) -> Marker:
    return Marker(name=name, meaning=meaning, place=Place.LEFT_DIRECTORY, removal=Fate.STAYS)


MARKERS: Final = (
    _with_data(RECORD_ATTRIBUTE, "the record of the project's delivered files", Place.ATTRIBUTE),
    Marker(
        name=RECORD_ID_ATTRIBUTE,
        meaning="the ID of such a record beside the data, until that record moves inside",
        place=Place.ATTRIBUTE,
        move=Fate.DELETED,
        backup=Fate.FOLLOWS,
        restore=Fate.DELETED,
    ),
    _with_data(HOST_NAME_PREFIX, "the host name of a replica that writes here", Place.ATTRIBUTE),
    _with_data(FIRST_START_PREFIX, "a container is setting this directory up", Place.ATTRIBUTE),
    _with_data(RECORD_FILE, "the record of delivered files on its way", Place.INSIDE),
    _with_data(NEW_RECORD_FILE, "that record while it is written", Place.INSIDE),
    _with_data(NEW_DELIVERY, "the files of a delivery before they are renamed", Place.INSIDE),
    _left(OUTDATED_FILES, "the files that the directory had as the data"),
    _left(OUTDATED_NOTE, "the note which says that the directory is outdated"),
    _with_data(RECORD_PREFIX, "a large record; it travels as RECORD_FILE", Place.BESIDE),
    Marker(name=DIRECTORY_RECORD_PREFIX, meaning="that record for a directory of the host"),
    Marker(
        name=PENDING_DUMP,
        meaning="a dump that the service has not read yet",
        move=Fate.REFUSES,
        backup=Fate.REFUSES,
        restore=Fate.FOLLOWS,
        is_work=True,
    ),
    _work(COPIED_DUMP, "such a dump on its way to another disk"),
    Marker(name=LAST_RUN, meaning="the number of the last backup run"),
    Marker(name=LASTING_MIRROR, meaning="the mirror that is kept between backups"),
    _work(MIRROR_PREFIX, "the mirror of one transfer"),
    Marker(
        name=STAGED_PREFIX,
        meaning="what a transfer has received",
        restore=Fate.DELETED,
        is_work=True,
    ),
    _work(READY_PREFIX, "both versions of the data until a restore is decided"),
    Marker(
        name=KEPT_PREFIX,
        meaning="data that was set aside on this disk; without an ID, the sign of a link to it",
        removal=Fate.REFUSES,
        is_work=True,
    ),
    Marker(name=IMAGE_RECORD, meaning="what the image gave an anonymous volume"),
    _work(FORMER_PREFIX, "the directory that a replaced container still uses"),
    _work(TRADED_DATA, "a directory between two renames, where one step cannot exchange it"),
    _work(RESCUED_FILES, "SQLite files from a container's layer before they are renamed"),
    Marker(
        name=DIRECTORY_MARK,
        meaning="which directory of the host was taken over",
        restore=Fate.DELETED,
    ),
    Marker(
        name=UNFINISHED_RESTORE,
        meaning="a restore is replacing the files of that directory",
        move=Fate.REFUSES,
        backup=Fate.REFUSES,
        restore=Fate.DELETED,
        is_work=True,
    ),
    Marker(name=FINISHED_RESTORE, meaning="which restore last replaced those files"),
    _work(UNFINISHED_OUTDATING, "files are moving into or out of the outdated ones"),
    _work(NEW_LINK, "the link to a directory before it is renamed"),
    _work(DETACHED_LINK, "the link to a directory while the volume is removed"),
    Marker(
        name=ORIGINAL_FILE,
        meaning="the link to a file of the host whose copy is not final",
        restore=Fate.DELETED,
        is_work=True,
    ),
    _work(NEW_COPY, "the copy of that file before it is renamed"),
)
"""All markers. A name that another marker's prefix matches too stands before that marker."""

INSIDE_NAMES: Final = frozenset(one.name for one in MARKERS if one.place is Place.INSIDE)
"""The names at the top of the data that belong to neither the project nor the containers."""


def marker_beside(name: str) -> Marker | None:
    """Return the kind of an entry beside a volume's data; None if it is no marker."""
    beside = (marker for marker in MARKERS if marker.place is Place.BESIDE)
    return next((marker for marker in beside if marker.matches(name)), None)


def shows_work(names: Iterable[str]) -> bool:
    """Whether an entry beside a volume's data may hold data, or belongs to unfinished work."""
    markers = (marker_beside(name) for name in names)
    return any(marker is not None and marker.is_work for marker in markers)

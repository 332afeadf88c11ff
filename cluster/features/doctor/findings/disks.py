"""Describes the disks that are filling or full, and the data that was set aside on them; pure.

The nodes decide which disks are filling (`node.disk_survey`). That warning lasts while the disk is
full, as an alert would otherwise call it resolved when it has become worse.
"""

import math
from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Final

from cluster.locality.left_volumes import aside_time
from cluster.model.messages.diagnosis import (
    Amount,
    DiskPart,
    FillingDisk,
    Finding,
    NodeDiagnosis,
    finding,
)
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_exchange import KEPT_UNTIL_LABEL
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.well_known import FREE_SPACE
from stack.engine_api.wording import counted, format_size, name_some

_DAY_NS: Final = 86_400 * SECOND_NS
_MOST_NAMED: Final = 5
_LEAST_SHOWN: Final = 0.005  # of what is used; smaller parts would only lengthen the text
_OTHER: Final = "other files"

_REMEDIES: Final[Mapping[str, str]] = {
    DiskPart.IMAGES: "run `stack image prune`; `docker image ls` on the node shows what stays",
    DiskPart.BUILD_CACHE: "run `docker builder prune --all` on the node",
    DiskPart.CONTAINERS: "find the container with `docker ps --all --size` on the node",
    DiskPart.VOLUMES: (
        "see `stack volume ls --size`, then remove old copies with `stack volume prune`, move a"
        " volume with `stack volume move`, or enlarge the disk"
    ),
    DiskPart.ASIDES: "see `stack volume ls --size`, and remove it with `stack volume rm VOLUME`",
    DiskPart.BACKUPS: (
        "see `stack backup ls`, then remove stale ones with `stack backup rm --stale VOLUME`, or"
        " enlarge the disk"
    ),
    DiskPart.KEPT_LOGS: "keep less with `stack cluster logs limit --max-size SIZE`",
    DiskPart.LOGS: "give the services that print most a lower logging.options.max-size",
    DiskPart.PUSHED_IMAGES: "run `stack image prune`; `stack image ls` shows what stays",
}


def disk_findings(node: Node, diagnosis: NodeDiagnosis | None) -> Iterator[Finding]:
    """Yield the disks of a node that are filling or full; only the latter show in the state."""
    filling = {disk.directory: disk for disk in diagnosis.filling_disks} if diagnosis else {}
    free_bytes = diagnosis.full_disks if diagnosis else {}
    for directory, disk in filling.items():
        found = finding("warning", "disk.filling", node, _text(disk), _remedy(disk))
        yield found.about(key=directory)
    for directory in sorted({*free_bytes, *node.full_disks}):
        known = filling.get(directory)
        amount = ""
        if known is not None and known.lacks_inodes:
            amount = f": {known.free.inodes} inodes are free"
        elif directory in free_bytes:
            amount = f": {format_size(free_bytes[directory])} are free"
        text = f"the disk of {directory} is nearly full{amount}; it gets no new tasks or images"
        found = finding("error", "disk.full", node, text, _remedy(known) if known else FREE_SPACE)
        yield found.about(key=directory)


def aside_findings(
    node: Node, typed_name: str, sizes: Mapping[str, Amount], now: Timestamp
) -> Iterator[Finding]:
    """Yield one note with the sizes and ages of the volumes that a node has set aside for good.

    The data that a restore has replaced is deleted after some days, and has a note of its own.
    """
    asides = [
        volume
        for volume in node.volumes or ()
        if ASIDE_LABEL in volume.labels and KEPT_UNTIL_LABEL not in volume.labels
    ]
    if not asides:
        return
    asides.sort(key=lambda volume: -sizes.get(volume.name, Amount()).size_bytes)
    described = (_aside_text(volume, sizes.get(volume.name), now) for volume in asides)
    text = f"keeps data that was set aside: {name_some(described, _MOST_NAMED)}"
    names = " ".join(quote(volume.name) for volume in asides[:_MOST_NAMED])
    removal = f"stack volume rm --node {typed_name} {names}"
    remedy = f"it may have writes that exist nowhere else; once you have saved those: {removal}"
    yield finding("note", "disk.asides", node, text, remedy)


def _text(disk: FillingDisk) -> str:
    """Describe a disk. An alert shows only what precedes the colon."""
    total = _number(disk, disk.total)
    free = _number(disk, disk.free)
    percent = math.ceil(100 * (total - free) / max(1, total))  # df rounds up too
    kind = "inodes" if disk.lacks_inodes else "space"
    text = f"the disk of {disk.directory} is filling up, with {percent} % of its {kind} used"
    parts = _parts(disk)
    if disk.limits_pushes:
        text += " and pushed images near their limit"
    elif parts:
        text += f", most of all by {next(iter(parts))}"
    shown = str if disk.lacks_inodes else format_size
    is_partial = any(amount.is_partial for amount in disk.parts.values())
    listed = []
    for name, number in parts.items():
        bound = ""
        if name == _OTHER and is_partial:
            bound = "at most "
        elif name != _OTHER and disk.parts[name].is_partial:
            bound = "at least "
        listed.append(f"{name} {bound}{shown(number)}")
    uses = ", ".join(listed) or "what takes the room is not measured yet"
    return f"{text}: {uses}; {shown(free)} are free"


def _remedy(disk: FillingDisk) -> str:
    if disk.limits_pushes:
        return _REMEDIES[DiskPart.PUSHED_IMAGES]
    largest = next(iter(_parts(disk)), "")
    if largest != _OTHER:
        return _REMEDIES.get(largest, FREE_SPACE)
    option = "--inodes" if disk.lacks_inodes else "-h"
    search = f"du -x -d 2 {option} $(stat -c %m {quote(disk.directory)}) | sort -h"
    return f"find the files with `{search}` on the node, or enlarge the disk"


def _parts(disk: FillingDisk) -> dict[str, int]:
    """Return how much each part takes of what the disk lacks, the largest first."""
    if not disk.parts:
        return {}
    used = _number(disk, disk.total) - _number(disk, disk.free)
    numbers = {name: _number(disk, amount) for name, amount in disk.parts.items()}
    rest = used - sum(numbers.values())
    # What was not counted in time probably belongs to the parts at which the counting stopped.
    ranks = {name: numbers[name] + rest for name, amount in disk.parts.items() if amount.is_partial}
    numbers[_OTHER] = rest
    ranks = numbers | ranks
    ranked = sorted(numbers, key=lambda name: -ranks[name])
    return {name: numbers[name] for name in ranked if ranks[name] > used * _LEAST_SHOWN}


def _number(disk: FillingDisk, amount: Amount) -> int:
    return amount.inodes if disk.lacks_inodes else amount.size_bytes


def _aside_text(volume: NodeVolume, amount: Amount | None, now: Timestamp) -> str:
    if volume.directory:
        size = f"its files stay in {volume.directory}"
    elif amount is None:
        size = "not measured"
    else:
        size = f"{'at least ' if amount.is_partial else ''}{format_size(amount.size_bytes)}"
    days = (now - aside_time(volume)) // _DAY_NS
    age = counted(days, "day") if days > 0 else "less than a day"
    return f"{volume.name} ({size}, {age} old)"

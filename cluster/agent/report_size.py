"""Makes a node's report of its volumes and backups small enough to be accepted.

A stack's author chooses the labels and options of its volumes. These must not keep the
managers from learning about the volumes of other stacks, so what is too long is left out.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.model.volume_recovery import ASIDE_LABEL
from cluster.rpc.messages import VolumesReport
from cluster.rpc.methods import MAX_DESCRIPTION_BYTES
from stack.engine_api.well_known import NAMESPACE_LABEL, VOLUME_LABEL

BUDGETS: Final = (8192, 1024, 0)
"""The characters of one volume's labels or options: the first with which the report fits."""

_NEEDED: Final = frozenset({NAMESPACE_LABEL, VOLUME_LABEL, ASIDE_LABEL, "device", "type"})
"""The labels and options by which the managers decide. They are shortened, but never left out."""

_LONGEST_NEEDED: Final = 255
_LARGEST_BYTES: Final = MAX_DESCRIPTION_BYTES - 4096


def within_limit(report: VolumesReport) -> VolumesReport:
    """Return the report with every volume and backup, and as many of their labels as fit."""
    for budget in BUDGETS:
        volumes = (
            replace(one, labels=_within(one.labels, budget), options=_within(one.options, budget))
            for one in report.volumes
        )
        backups = (replace(one, labels=_within(one.labels, budget)) for one in report.backups)
        report = replace(report, volumes=tuple(volumes), backups=tuple(backups))
        if len(msgspec.msgpack.encode(report)) <= _LARGEST_BYTES:
            break
    return report


def _within(entries: Mapping[str, str], budget: int) -> Mapping[str, str]:
    """Keep the needed entries, and the shortest ones of the others."""
    if sum(len(name) + len(value) for name, value in entries.items()) <= budget:
        return entries
    kept = {name: value[:_LONGEST_NEEDED] for name, value in entries.items() if name in _NEEDED}
    for name in sorted(entries.keys() - _NEEDED, key=lambda n: (len(n) + len(entries[n]), n)):
        budget -= len(name) + len(entries[name])
        if budget < 0:
            break
        kept[name] = entries[name]
    return kept

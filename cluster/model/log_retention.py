"""The limits within which each node keeps the logs of removed containers."""

from collections.abc import Mapping
from typing import Final

from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import MIB_BYTES, SECOND_NS, DurationNs, Timestamp

DEFAULT_MAX_AGE_NS: Final = 7 * 24 * 3600 * SECOND_NS
DEFAULT_MAX_BYTES: Final = 1024 * MIB_BYTES


class LogRetention(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The settings of `cluster.features.logs`, which every node gets with its session.

    `deleted` says by the name of a stack when a user last deleted its logs. A node that was away at
    that time learns of it here. `previews` are the stacks whose logs make room before all others.
    """

    max_age_ns: DurationNs = DEFAULT_MAX_AGE_NS
    max_bytes: int = DEFAULT_MAX_BYTES
    deleted: Mapping[str, Timestamp] = {}
    previews: tuple[str, ...] = ()  # written by `cluster.features.previews`

"""Data that a user has deleted on purpose, and whose default backups go with it.

`cluster.features.backups.rules.discards` keeps these records, as the volume's home is gone.
"""

from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp


class DiscardedData(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Some generations of a volume's data, which was removed `at` some time."""

    volume: str
    generations: tuple[int, ...]
    at: Timestamp

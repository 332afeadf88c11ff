"""Pins, which keep backups from being replaced, and the progress of a rollback with data.

`cluster.features.backups.rules.pins` decides which pins exist.
"""

from collections.abc import Mapping
from typing import Final, Literal

from cluster.model.ids import RevisionId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp

Occasion = Literal["manual", "deploy", "retry", "rollback"]
"""Why backups were made: a user asked for them, or a change of their stack was about to begin.

A "retry" is a deployment that follows one that has not succeeded.
"""

RESTING_PREFIX: Final = "resting-"
"""Begins the ID of a pin whose backups are made of data that no container uses."""


class BackupPin(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Keeps the backups that show some volumes at `moments`, on whichever nodes they are.

    With `revision_id`, they have the data with which that revision of `stack` last ran. The ID is
    set once all backups are made. Unlike a number, it is not used again by a new stack of the name.
    The leader sets `has_succeeded` once the deployment that followed the backups has run steadily,
    or once the rollback that followed them has begun to replace the data.
    """

    id: str
    occasion: Occasion
    made_at: Timestamp
    until: Timestamp
    moments: Mapping[str, Timestamp] = {}  # by volume
    stack: str = ""
    revision_id: RevisionId = RevisionId("")
    has_succeeded: bool = False
    unnamed: tuple[str, ...] = ()  # volumes that have only joined the run of a manual backup
    optional: tuple[str, ...] = ()  # volumes that its deployment has gone on without, if need be

    @property
    def is_of_resting_data(self) -> bool:
        """Whether its backups are generations of their own, which may not exist yet."""
        return self.id.startswith(RESTING_PREFIX)


class DataRollback(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A rollback with data that has begun; it is outdated once its stack has a newer revision."""

    left_revision: int  # the number of the revision that the stack had at the beginning
    pin_id: str  # of the backups to restore
    undo_pin_id: str  # of the backups of the data that is replaced; they may not exist yet
    restore_version: int = 0  # of the state when a restore last began; 0 if none has

    @property
    def is_of_leader(self) -> bool:
        """Whether the leader does all steps. It pins the former data only when it decides."""
        return not self.undo_pin_id

"""Defines the changes of objects that a log entry holds, and the plans that reconcilers return.

A change has the whole object as the leader computed it, with versions and timestamps. So applying
it needs neither clock nor random numbers, and gives the same state on every manager.
"""

from cluster.model.audit import AuditEntry
from cluster.model.cluster import Cluster
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.spec_struct import ObjectStruct
from cluster.model.stack import Stack, StackRevision
from cluster.model.tasks.task import Task
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp

StoredObject = (
    Cluster
    | Node
    | Service
    | Task
    | Network
    | Secret
    | Config
    | Stack
    | StackRevision
    | Attachment
    | DeployToken
    | AuditEntry
)
"""Encoded with a ``kind`` tag that names the type."""


class Created(ObjectStruct, frozen=True, kw_only=False, gc=False, tag="created"):
    """A new object."""

    item: StoredObject


class Updated(ObjectStruct, frozen=True, kw_only=False, gc=False, tag="updated"):
    """A changed object."""

    item: StoredObject


class Deleted(ObjectStruct, frozen=True, kw_only=False, gc=False, tag="deleted"):
    """A deleted object, as it was last."""

    item: StoredObject


Change = Created | Updated | Deleted


class LogEntry(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The changes of one transaction."""

    changes: tuple[Change, ...]


class ChangePlan(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Changes that bring the state closer to the desired one, and the time of the next run.

    An empty plan means that nothing needs to change. `Transaction.carry_out` applies a plan and
    sets versions and timestamps.
    """

    create: tuple[StoredObject, ...] = ()
    update: tuple[StoredObject, ...] = ()
    delete: tuple[StoredObject, ...] = ()
    wake_at: Timestamp | None = None

    @property
    def is_empty(self) -> bool:
        """Whether there are no changes."""
        return not (self.create or self.update or self.delete)


NOTHING = ChangePlan()

"""Transactions: collect changes of objects that are committed together or not at all.

`ClusterStore.update` creates a transaction, passes it to a function and commits the
changes as one log entry:

    def work(tx: Transaction) -> None:
        service = tx.state.service(service_id)              # read
        tx.update(replace(service, spec=spec), expected_version=version)
        tx.create(network)                                  # later reads include these changes

    await store.update(work)

The function is synchronous, takes the time from `tx.now`, and writes only through `create`,
`update` and `delete`. To abort, it raises: then nothing has changed. Objects are immutable, so it
passes a changed copy; the transaction sets its `meta`.

Guarantees:

- `tx.state` includes all changes so far; the state that the transaction was created from stays as
  it is.
- IDs are unique within a kind of object. So are the names of services, networks, secrets and
  configs, regardless of case.
- A service gets no spec that the `admission` of a feature refuses.
- With `expected_version`, an update fails if the object has changed since the caller read it.
- An object with a member of a newer format moves the cluster to that format, or is refused as by
  `formats.use_format`.
- `tx.changes` has at most one change for each object, with timestamps and versions.
  `ClusterState.apply` needs nothing else, so every manager gets the same state.

A version is the revision of the last change that a user could conflict with. Observations, such as
the status of a node, change an object without changing its version.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, Final, Protocol

from msgspec.structs import replace

from cluster.errors import AlreadyExists, NotFound, OutOfSequence
from cluster.model.audit import AuditEntry
from cluster.model.cluster import Cluster
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import Network
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.stack import Stack, StackRevision
from cluster.model.tasks.anonymous_volumes import with_anonymous
from cluster.model.tasks.host_names import with_migrated_names
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import all_mounts, may_share_storage
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.store.added_members import additions_in
from cluster.store.change import Change, ChangePlan, Created, Deleted, StoredObject, Updated
from cluster.store.formats import NEWEST_FORMAT, format_of, use_format
from cluster.store.state import ClusterState, Leaving
from stack.engine_api.losses import Loss

_TAKEN: Final = {
    Service: "name conflicts with an existing object: service",
    Network: "network with name",
    Secret: "secret",
    Config: "config",
}
"""What errors say before a name that another object has, in the words of Docker Swarm."""


class Transaction:
    """The changes of one log entry; the module's docstring says how to use it."""

    def __init__(self, base: ClusterState, now: Timestamp) -> None:
        self.now = now  # the timestamp of the changes
        self.revision = base.revision + 1  # of the state after the commit
        self.guard: Callable[[Service], None] = lambda _: None  # may refuse each new spec
        self.losses: list[Loss] = []  # that a user has to accept (`cluster.commands.guard`)
        self._base = base
        self.state = base  # with the changes so far
        self._format = format_of(base)
        self._changes: dict[tuple[type, str], Change] = {}

    @property
    def changes(self) -> tuple[Change, ...]:
        """The changes so far, one for each object, in the order of their first change."""
        return tuple(self._changes.values())

    def create(self, item: StoredObject) -> None:
        """Add a new object.

        Raises:
            AlreadyExists: an object of its kind has this ID or name.
        """
        if item.id in self.state.table_of(item):
            raise AlreadyExists(f"object {item.id} already exists")
        self._check_name(item)
        if isinstance(item, Service):
            item = self._admitted(item)
        item = self._raise_format_for(item)
        meta = Meta(version=self.revision, created_at=self.now, updated_at=self.now)
        self._record(Created(replace(item, meta=meta)))

    def update(self, item: StoredObject, *, expected_version: int | None = None) -> None:
        """Replace an object; an equal one changes nothing.

        Args:
            item: the new object; its `meta` is ignored.
            expected_version: the version that the user has read. An update by a user changes the
                version even if the object is equal.

        Raises:
            NotFound: the object does not exist.
            OutOfSequence: the object has another version.
        """
        old = self._stored(item)
        if expected_version is not None and old.meta.version != expected_version:
            raise OutOfSequence
        if isinstance(item, Service) and item.spec is not old.spec and item.spec != old.spec:
            item = self._admitted(item)
        item = self._raise_format_for(item)
        is_by_user = expected_version is not None
        if not is_by_user and replace(item, meta=old.meta) == old:
            return
        self._check_name(item)
        is_new_version = is_by_user or _users_could_conflict(old, item)
        version = self.revision if is_new_version else old.meta.version
        meta = Meta(version=version, created_at=old.meta.created_at, updated_at=self.now)
        self._record(Updated(replace(item, meta=meta)))

    def admit(self, spec: ServiceSpec, leaving: Leaving = ()) -> None:
        """Run the checks of features on a spec, and raise what they raise.

        `create` and `update` call it for each new spec. Commands call it too, once they know which
        services of the stack are `leaving`.
        """
        for admission in self.state.admission:
            admission.check(self, spec, leaving)

    def delete(self, item: StoredObject) -> None:
        """Remove an object.

        Raises:
            NotFound: the object does not exist.
        """
        old = self._stored(item)
        self._record(Deleted(old))

    def carry_out(self, plan: ChangePlan) -> None:
        """Make the changes of a reconciler's plan."""
        for item in plan.delete:
            self.delete(item)
        for item in plan.update:
            self.update(item)
        for item in plan.create:
            self.create(item)

    def _admitted(self, service: Service) -> Service:
        """Run the checks on a service's new spec; return the service with its derived members."""
        self.guard(service)
        self.admit(service.spec, None)
        if (cluster := self.state.cluster) is not None:
            service = with_anonymous(service, cluster.anonymous_volumes)
        return replace(
            with_migrated_names(service),
            follows_storage=bool(all_mounts(service.spec.task_template)),
            shares_storage=may_share_storage(service.spec, self.state.service(service.id)),
        )

    def _stored(self, item: StoredObject) -> Any:
        found = self.state.table_of(item).get(item.id)
        if found is None:
            raise NotFound(f"{type(item).__name__.lower()} {item.id} not found")
        return found

    def _check_name(self, item: StoredObject) -> None:
        if not isinstance(item, Service | Network | Secret | Config):
            return
        table: Any = self.state.table_of(item)
        for other in table.find("name", item.spec.name.lower()):
            if other.id != item.id:
                error = AlreadyExists(f"{_TAKEN[type(item)]} {item.spec.name} already exists")
                if not isinstance(item, Service):  # that message does not begin with its name
                    error.about(type(item).__name__.lower(), item.spec.name)
                raise error.naming_no_others()

    def _raise_format_for(self, item: StoredObject) -> StoredObject:
        """Move the cluster to the format that an object needs, and return the object to store.

        A cluster object may have been read before such a move, so it gets the present format.
        """
        if isinstance(item, Cluster) and item.stored_format > self._format:
            self._format = item.stored_format
            return item
        if self._format < NEWEST_FORMAT:
            newest = max(additions_in(item), default=None)
            if newest is not None:
                use_format(self, newest.format, newest.feature)
        if isinstance(item, Cluster):
            stored = self.state.cluster
            if stored is not None:
                return replace(
                    item, stored_format=stored.stored_format, format_reason=stored.format_reason
                )
        return item

    def _record(self, change: Change) -> None:
        """Apply a change to `state`, and merge it with an earlier change of the same object."""
        key = (type(change.item), change.item.id)
        self.state = self.state.preview((change,), self._base.revision)
        earlier = self._changes.get(key)
        match earlier, change:
            case Created(), Updated():
                change = Created(change.item)
            case Created(), Deleted():
                del self._changes[key]
                return
            case Deleted(), Created():
                change = Updated(change.item)
        self._changes[key] = change


class Committed(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The changes of one or more committed log entries, and the state after them."""

    changes: tuple[Change, ...]
    state: ClusterState


class Subscription(Protocol):
    """A feed of all committed changes after the state `start`."""

    start: ClusterState

    def __aiter__(self) -> AsyncIterator[Committed]:
        """Iterate over the changes; those of several entries may be combined."""


class ClusterStore(Protocol):
    """The replicated state of the cluster, as all other packages see it.

    `cluster.replication.replicated_store` implements it, and describes how to use it.
    """

    def view(self) -> ClusterState:
        """Return the last committed state that this manager knows."""

    async def update[T](self, work: Callable[[Transaction], T]) -> T:
        """Run `work` on a transaction, and return its result once the changes are committed.

        `work` is synchronous and must not keep the transaction. It sees all earlier updates, also
        uncommitted ones. If it raises, nothing changes, and the error is passed on.

        Raises:
            NotLeader: this manager is not the leader, or lost leadership before the commit; then
                the changes may still be committed.
        """

    async def compute_update[T](self, work: Callable[[Transaction], T]) -> T:
        """Do as `update`, but run `work` outside the event loop, as a computation.

        It is for work whose time grows with a user's input. Other updates wait meanwhile.
        """

    def subscribe(self) -> AbstractAsyncContextManager[Subscription]:
        """Subscribe to committed changes until the context ends."""


def _users_could_conflict(old: Any, new: Any) -> bool:
    """Return whether a concurrent update by a user must fail because of this change."""
    if isinstance(new, Task | Stack | StackRevision | Attachment | DeployToken | AuditEntry):
        return True
    if isinstance(new, Service):
        return bool(old.spec != new.spec or old.previous_spec != new.previous_spec)
    return bool(old.spec != new.spec)

"""Gives the handler of a request access to cluster and node, with the rights of the caller.

The server makes one `RequestContext` when it starts, and derives one from it for each request, with
the caller that `authentication` returns and the action that the route names. It is frozen: a
handler that runs a second time, as after an election, sees the same one.

What a handler can rely on:

- `state` is this manager's copy of the cluster's state; for a caller with a deploy token, only the
  part that the token may see. `routing` says which requests wait until the copy is current.
- `store` and `leased_store` change the cluster, under the guards of `guarded_store`. On a manager
  that does not lead both raise `LeaderRequired` at once, and the server forwards the request as it
  came. So a handler takes the store before it does anything that must not happen twice.
- `engine` and `node` know nothing of the caller. A route that is open to deploy tokens checks
  `is_limited` before it shows anything from them.
- Work that grows with the request or with the state goes through `cluster.runtime.computation`, as
  `ApiRequest.decoded`, `routing.computed` and the stores do. The caller's token pays for it.
- Work that must not stop halfway when the client disconnects goes through `run_to_completion`.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import msgspec

from cluster.api.callers.authentication import Caller
from cluster.api.event_stream import ClusterEvents
from cluster.api.guarded_store import GuardedStore, TokenLimits
from cluster.api.json_cache import JsonCache
from cluster.api.local_node import LocalNode
from cluster.api.request import ApiRequest
from cluster.api.scrape_cache import ScrapeCache
from cluster.api.throttling import PollThrottle
from cluster.api.tokens.token_images import TokenImages
from cluster.api.tokens.token_views import TokenViews
from cluster.api.viewers import Viewers
from cluster.commands.access.token_quota import Sizes
from cluster.commands.access.token_scope import check_own
from cluster.engine.client import EngineClient
from cluster.errors import ClusterError, NotManager, Unavailable
from cluster.model.audit import AuditedChange, Author
from cluster.model.ids import NewId, TokenId
from cluster.model.spec_struct import Labels
from cluster.model.volumes.volume import VolumeJob
from cluster.rpc.write_limit import WriteLimit
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.audit_log import may_record_read, may_record_refusal, record_read, record_refusal
from cluster.store.change import StoredObject
from cluster.store.state import ClusterState
from stack.engine_api.losses import NO_CONSENT, Consent
from stack.engine_api.redaction import without_values


class RequestContext(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of the server, and the caller of one request.

    `own_containers` caches the IDs of containers that only this node's engine knows. `jobs` has the
    work on volumes that a node does while it is in no cluster yet. `group` runs what outlives the
    request. `json_cache` and `throttle` remember earlier responses. A caller with a deploy token
    gets empty ones, since the responses to others may show more than it may see. `scrapes` and
    `viewers` are shared by all callers: a caller that may read metrics may read them all, and
    `viewers` keeps its entries apart by caller.
    """

    node: LocalNode
    engine: EngineClient
    clock: Clock
    new_id: NewId
    events: ClusterEvents
    group: TaskGroup
    write_rates: WriteLimit = msgspec.field(default_factory=WriteLimit)
    sizes: Sizes = msgspec.field(default_factory=Sizes)
    json_cache: JsonCache = msgspec.field(default_factory=JsonCache)
    throttle: PollThrottle = msgspec.field(default_factory=PollThrottle)
    scrapes: ScrapeCache = msgspec.field(default_factory=ScrapeCache)
    viewers: Viewers = msgspec.field(default_factory=Viewers)
    token_views: TokenViews = msgspec.field(default_factory=TokenViews)
    own_containers: dict[str, None] = msgspec.field(default_factory=dict)
    jobs: dict[str, VolumeJob] = msgspec.field(default_factory=dict)
    caller: Caller = Caller("the node itself")
    action: str = ""
    consent: Consent = NO_CONSENT
    fixed_state: ClusterState | None = None

    def for_request(
        self, caller: Caller, action: str, consent: Consent = NO_CONSENT
    ) -> RequestContext:
        """Return the context of one request; the audit log names it by its `action`."""
        context = msgspec.structs.replace(self, caller=caller, action=action, consent=consent)
        if not context.is_limited:
            return context
        return msgspec.structs.replace(context, json_cache=JsonCache(), throttle=PollThrottle())

    @property
    def is_limited(self) -> bool:
        """Whether the caller may see and change some stacks only, and nothing of the engine."""
        return self.caller.token is not None and not self.caller.token.is_read_only

    def encode(
        self, item: StoredObject, convert: Callable[[], dict[str, Any]], variant: str = ""
    ) -> bytes:
        """Return the JSON of an object as `JsonCache.encode` does, for a route that `is_plain`.

        Values and contents are left out if the caller may not see them.
        """
        if self.caller.sees_values:
            return self.json_cache.encode(item, convert, variant)
        return self.json_cache.encode(
            item, lambda: without_values(convert()), f"{variant} without values"
        )

    def check_own(self, kind: str, name: str, labels: Labels | None) -> None:
        """Check that the caller may create an object, before an error says who has that name.

        Raises:
            PermissionDenied: the object belongs to no stack of the caller's deploy token.
        """
        if self.caller.token is not None:
            check_own(self.caller.token, kind, name, labels)

    # -- the cluster's state -----------------------------------------------------------------

    @property
    def state(self) -> ClusterState:
        """The cluster's state as the caller may see it; raises as `LocalNode.replica` does."""
        if self.fixed_state is not None:
            return self.fixed_state
        state = self.node.replica().view()
        token = self.caller.token
        return state if token is None else self.token_views.of(state, token)

    def with_fixed_state(self) -> RequestContext:
        """Return a context whose `state` stays as it is now, for use outside the event loop."""
        return msgspec.structs.replace(self, fixed_state=self.state)

    def state_or_none(self) -> ClusterState | None:
        """Return the cluster's state, None on a node that holds none."""
        try:
            return self.state
        except NotManager:
            return None

    @property
    def store(self) -> GuardedStore:
        """The store for changes that need no lease, or check it themselves, as ``/stacks`` does.

        Raises as `LocalNode.store` does.
        """
        return self._guarded(lease=None)

    def leased_store(self, request: ApiRequest) -> GuardedStore:
        """Return the store for a request that changes single objects; raises as `store` does.

        Clients of the Engine API know no leases, so a request needs no lease unless another client
        holds the lease of a stack that it changes.
        """
        return self._guarded(request.lease)

    def _guarded(self, lease: str | None) -> GuardedStore:
        token = self.caller.token
        images = TokenImages(self.engine, lambda: self.node.manager().image_records())
        limits = TokenLimits(token, self.write_rates, self.sizes, images) if token else None
        return GuardedStore(
            self.node.store(),
            self.author,
            self.action,
            lease,
            limits,
            self.consent,
            lambda nodes, order: self.node.manager().find_closed_ports(nodes, order),
        )

    # -- the audit log -----------------------------------------------------------------------

    @property
    def author(self) -> Author:
        """The caller as the audit log names it."""
        token = self.caller.credential
        origin = self.caller.origin
        return Author(
            name=self.caller.name,
            origin=origin.place,
            node_id=origin.node_id or self.node.info().node_id,
            token_id=token.id if token is not None else TokenId(""),
        )

    async def record_refusal(self, reason: str) -> None:
        """Record that the caller's deploy token does not allow what it asked for.

        This node's log has every refusal, the audit log one a minute: the holder of a token must
        not be able to fill it.
        """
        store = self.node.store()
        author = self.author
        action = self.action
        log.info(
            "deploy token refused",
            token=author.name,
            origin=author.origin,
            action=action,
            why=reason,
        )
        if may_record_refusal(store.view(), author.token_id, self.clock.now()):
            with suppress(ClusterError):  # the client is to get the refusal itself
                await store.update(lambda tx: record_refusal(tx, author, action, reason))

    async def record_read(self, action: str) -> None:
        """Record that the caller reads a credential of the cluster, such as a join token.

        This node's log has every read, the audit log one an hour.  The caller is answered even if
        the audit log cannot be written, as in a cluster that has just lost its majority.

        Raises:
            LeaderRequired: another manager leads.
        """
        store = self.node.store()
        author = self.author
        log.info(
            "secrets of the cluster shown", to=author.name, origin=author.origin, action=action
        )
        if may_record_read(store.view(), author, action, self.clock.now()):
            with suppress(ClusterError):
                await store.update(lambda tx: record_read(tx, author, action))

    async def record_on_leader(self, action: str, stack: str, change: AuditedChange) -> None:
        """Have the leader record an action of this node; a failure is only logged."""
        with log.warning_on(ClusterError, event="cannot write the audit log", action=action):
            await self.node.containers().record(self.author, action, stack, change)

    # -- work beside and beyond the request --------------------------------------------------

    @contextmanager
    def background(self, work: Coroutine[Any, Any, None]) -> Iterator[None]:
        """Run `work`, which must not fail, until the block ends."""
        task = self.group.create_task(work)
        try:
            yield
        finally:
            task.cancel()

    async def run_to_completion[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` and return its result; a client that hangs up does not stop it halfway.

        Raises:
            Unavailable: something that the work awaited was cancelled.
        """
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        async def run() -> None:
            try:
                outcome.set_result(await work)
            except asyncio.CancelledError:
                task = asyncio.current_task()
                if task is not None and task.cancelling():  # the server stops
                    outcome.cancel()
                    raise
                outcome.set_exception(Unavailable("the operation was interrupted: try again"))
                outcome.exception()
            except Exception as error:  # noqa: BLE001 - re-raised in the awaiting caller
                outcome.set_exception(error)
                outcome.exception()  # marks it as retrieved: the caller may be gone

        self.group.create_task(run())
        return await asyncio.shield(outcome)

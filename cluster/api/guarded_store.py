"""Guards the cluster's state for one request: filters its reads, checks and records its changes.

Handlers change the cluster through `RequestContext.store` or `RequestContext.leased_store`, which
return a `GuardedStore`. A deploy token reads only the part of the state that it may see there. In
the transaction itself, on the leader's newest state, it wraps the handler's work, which is an
operation of `commands`:

1. The caller's deploy token is looked up again. One that was removed, rotated or expired since the
   request was authenticated changes nothing.
2. The work runs. If it fails, it runs again on a state without the other stacks, so that the error
   reveals nothing about them.
3. The changes are checked against the token's scope, quota and write rate, and for private images
   of other stacks. If a registry has to confirm an image, all steps are repeated after it has.
4. With `leased_store`, a change of a stack that another client is deploying is refused: that client
   holds the stack's lease, a lock that expires.
5. A change that takes something from a stack, or opens it, is refused unless the request accepts
   that (`cluster.commands.guard`). If it publishes a new port, all steps are repeated after the
   nodes have said whether their firewalls close that port.
6. Features add their own changes, such as the timetable of a new cron job.
7. The audit entry is added to the same transaction.

All steps run outside the event loop, as one computation (`cluster.runtime.computation`). So the
work must not use anything that the event loop changes.

An exception at any step undoes everything. The token is checked before the lease, because the error
about a lease names who deploys, which not every token may know.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from cluster.api.tokens.token_images import TokenImages
from cluster.commands.access.preview_tokens import narrowed
from cluster.commands.access.token_quota import Sizes, check_quota, limit_mounts, written_bytes
from cluster.commands.access.token_scope import (
    anonymous,
    check_changes,
    denied,
    visible,
    without_others,
)
from cluster.commands.deployments.leases import check_leased_changes
from cluster.commands.deployments.stack_trial import Outcome
from cluster.commands.guard.firewalled_ports import (
    NewPort,
    answering_nodes,
    firewalled_ports,
    new_ports,
    order_for,
)
from cluster.commands.images.private_images import UnconfirmedImages
from cluster.errors import ClusterError, Unaccepted, Unauthenticated, Unavailable
from cluster.model.audit import Author
from cluster.model.ids import NodeId
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.nodes.node import Node
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.write_limit import WriteLimit
from cluster.runtime.computation import compute
from cluster.store.audit_log import record
from cluster.store.change import Deleted
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.losses import NO_CONSENT, Consent, Loss

AskFirewalls = Callable[[Sequence[Node], PortsOrder], Awaitable[Mapping[NodeId, PortsReport]]]

_NEW_VOLUME_S: Final = 1.0
"""A node reports a volume within this time after a script has created it for a deployment."""


class TokenLimits(NamedTuple):
    """A deploy token, with the server's accounts of writes and sizes, and the check of images."""

    token: DeployToken
    rates: WriteLimit
    sizes: Sizes
    images: TokenImages

    def charge(self, tx: Transaction, before: ClusterState) -> None:
        """Charge changes to the write rate, since the quota misses objects that are deleted again.

        Raises:
            Unavailable: the token has written too much, and does not only delete.
        """
        wait_s = self.rates.wait_s(self.token.id, tx.now / SECOND_NS)
        if wait_s and not all(isinstance(change, Deleted) for change in tx.changes):
            raise Unavailable(
                f"deploy token {self.token.name} has changed too much in a short time: try again"
                f" in {int(wait_s) + 1} s"
            )
        for change in tx.changes:
            self.rates.record(self.token.id, written_bytes(change, before), tx.now / SECOND_NS)


class Rehearsal[T](NamedTuple):
    """A transaction that was thrown away, the state that it began with, and its work's result."""

    before: ClusterState
    tx: Transaction
    result: T


class _Rehearsed(ClusterError):
    """Ends a transaction that has passed all guards and must not be stored."""

    def __init__(self, rehearsal: Rehearsal[Any]) -> None:
        super().__init__("the transaction was only rehearsed")
        self.rehearsal = rehearsal


class _UnaskedPorts(ClusterError):
    """Ends a transaction whose new ports the nodes have to compare with their firewalls first."""

    def __init__(self, ports: Sequence[NewPort]) -> None:
        super().__init__("the nodes have not been asked about new ports")
        self.ports = ports


@dataclass(frozen=True)
class GuardedStore:
    """A store for one request, which cannot follow the changes of others."""

    _store: ClusterStore
    _author: Author
    _action: str
    _lease: str | None  # the client's lease token, "" for none; None skips the check of leases
    _limits: TokenLimits | None
    _consent: Consent = NO_CONSENT
    _ask_firewalls: AskFirewalls | None = None

    def view(self) -> ClusterState:
        """Return the last committed state; a deploy token sees only its part of it."""
        state = self._store.view()
        return state if self._limits is None else visible(state, self._limits.token)

    async def update[T](self, work: Callable[[Transaction], T]) -> T:
        """Run `work` as `ClusterStore.update` does.

        Raises:
            Unauthenticated: the deploy token was removed, rotated or expired meanwhile.
            PermissionDenied: the deploy token may not make these changes.
            Unavailable: the deploy token has written too much in a short time.
            AlreadyExists: a changed object belongs to a stack that another client is deploying.
            Unaccepted: the changes take something away, and the request does not accept that.
        """
        try:
            return await self._update(work, is_rehearsal=False)
        except Unaccepted as error:
            if not _lacks_volume(error.losses):
                raise
        await asyncio.sleep(_NEW_VOLUME_S)
        return await self._update(work, is_rehearsal=False)

    async def rehearse[T](self, work: Callable[[Transaction], T]) -> Rehearsal[T]:
        """Return what `update` would store for `work`, or raise what it would; store nothing."""
        try:
            await self._update(work, is_rehearsal=True)
        except _Rehearsed as end:
            return end.rehearsal
        raise AssertionError("a rehearsal was stored")

    def add_to(self, tx: Transaction, work: Callable[[Transaction], object]) -> None:
        """Run rehearsed work in a transaction that has changes of the leader's own, and record it.

        The rehearsal has checked the images and charged the write rate. A token's other limits are
        checked again, apart from the leader's changes.
        """
        before = tx.state
        if self._limits is not None:
            token = _current_token(before, self._limits.token, tx.now)
            _as_token(work, Transaction(before, tx.now), token, self._limits.sizes)
        work(tx)
        for feature in before.admission:
            feature.on_write(tx)
        record(tx, before, self._author, self._action)

    async def _update[T](self, work: Callable[[Transaction], T], *, is_rehearsal: bool) -> T:
        limits = self._limits
        reports: Mapping[NodeId, PortsReport] | None = None

        def guarded(tx: Transaction) -> T:
            before = tx.state
            if limits is None:
                result = work(tx)
            else:
                token = _current_token(before, limits.token, tx.now)
                if token.is_read_only:
                    raise denied(token, "change anything")
                result = _as_token(work, tx, token, limits.sizes)
                limits.images.check(tx, before, token)
            if self._lease is not None:
                check_leased_changes(tx, before, self._lease)
            ports = new_ports(before, tx.changes)
            if ports and reports is None and answering_nodes(before):
                raise _UnaskedPorts(ports)
            tx.losses += firewalled_ports(before, ports, reports or {})
            if losses := self._consent.unaccepted(tx.losses):
                raise Unaccepted(losses)
            if limits is not None:
                limits.charge(tx, before)
            for feature in before.admission:
                feature.on_write(tx)
            if is_rehearsal:
                raise _Rehearsed(Rehearsal(before, tx, result))
            record(tx, before, self._author, self._action)
            return result

        def attempt() -> Awaitable[T]:
            return self._with_confirmed_images(lambda: self._store.compute_update(guarded))

        try:
            return await attempt()
        except _UnaskedPorts as error:
            reports = await self._reports_on(error.ports)
        return await attempt()

    async def trial(
        self, work: Callable[[ClusterState], Outcome], *, checks_images: bool = False
    ) -> Outcome:
        """Run a trial on the whole state, at the same cost to a deploy token as `update`.

        Only a trial that has the images and logins of the deployment can be one that
        `checks_images`. Clients also make trials before they build, pin and store images.

        Raises:
            PermissionDenied: the deploy token may not run one of the images.
        """
        limits = self._limits
        ports: list[NewPort] = []

        def charged() -> Outcome:
            state = self._store.view()
            outcome = work(state)
            if outcome.tx is not None:
                ports[:] = new_ports(state, outcome.tx.changes)
            if limits is not None and outcome.tx is not None:
                if checks_images:
                    limits.images.check(outcome.tx, state, limits.token)
                limits.charge(outcome.tx, state)
            return outcome

        outcome = await self._with_confirmed_images(lambda: compute(charged))
        if _lacks_volume(self._consent.unaccepted(outcome.losses)):
            await asyncio.sleep(_NEW_VOLUME_S)
            outcome = await self._with_confirmed_images(lambda: compute(charged))
        reports = await self._reports_on(ports)
        firewalled = firewalled_ports(self._store.view(), ports, reports)
        return outcome._replace(losses=(*outcome.losses, *firewalled))

    async def _reports_on(self, ports: Sequence[NewPort]) -> Mapping[NodeId, PortsReport]:
        """Ask the nodes whether their firewalls close some ports."""
        state = self._store.view()
        nodes = answering_nodes(state) if ports else []
        if not nodes or self._ask_firewalls is None:
            return {}
        return await self._ask_firewalls(nodes, order_for(state, ports))

    async def _with_confirmed_images[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Make an attempt, and repeat it once if registries have to confirm images first."""
        try:
            return await attempt()
        except UnconfirmedImages as error:
            assert self._limits is not None
            await self._limits.images.confirm(error.doubts)
        return await attempt()


def _lacks_volume(losses: Iterable[Loss]) -> bool:
    return any(loss.kind == "empty" for loss in losses)


def _as_token[T](
    work: Callable[[Transaction], T], tx: Transaction, token: DeployToken, sizes: Sizes
) -> T:
    """Run and check the work of a token; its errors name no object of another stack.

    If that fails, it is repeated on a state without the other stacks. An error of that second
    run is safe to show, and is raised. If the second run succeeds, other stacks have caused the
    first error, which is then raised with an anonymous message.
    """
    before = tx.state
    limit_mounts(tx, token)
    try:
        result = work(tx)
        check_changes(tx, before, token)
    except ClusterError as error:
        own = without_others(before, token)
        alone = Transaction(own, tx.now)
        limit_mounts(alone, token)
        work(alone)
        check_changes(alone, own, token)
        error.replace_message(anonymous(error))
        raise
    check_quota(tx, before, token, sizes)
    return result


def _current_token(state: ClusterState, token: DeployToken, now: Timestamp) -> DeployToken:
    """Return the token as it is stored now.

    Raises:
        Unauthenticated: it was removed, rotated or expired since the request was authenticated.
    """
    current = state.tokens.get(token.id)
    if current is None or current.digest != token.digest:
        raise Unauthenticated(f"deploy token {token.name} was revoked during the request")
    if current.until and current.until <= now:
        raise Unauthenticated(f"deploy token {current.name} expired during the request")
    return narrowed(current, state)

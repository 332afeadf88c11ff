"""Locks a stack during a deployment: a lease keeps other clients from changing its objects.

A lease is a lock that expires after a short time, so its holder renews it while the deployment
lasts. The holder identifies itself by the lease's random token, which is no deploy token. `stack
unlock` breaks it. `guarded_store` checks each change of the API with `check_leased_changes`.

A holder that gets no response, as during an election, repeats its request under the same ID. The
lease keeps the response to the last request, so that the request takes effect only once.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cluster.commands.stack_revisions import has_services, stack_object
from cluster.errors import AlreadyExists, InvalidArgument
from cluster.model.ids import NewId
from cluster.model.networks.network import Network
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.stack import Lease, Stack, stack_of
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.store.previews import being_removed
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

LONGEST_LEASE_S: Final = 600


def take_lease(
    tx: Transaction, name: str, *, holder: str, token: str, seconds: int, new_id: NewId
) -> Lease:
    """Acquire the lease of a stack, which need not exist, or renew the lease with this token.

    `holder` is the name shown to other users. The lease lasts `seconds` from now, at most
    `LONGEST_LEASE_S`.

    Raises:
        AlreadyExists: another client holds the lease, or the lease to renew was broken.
        FailedPrecondition: the stack is a preview that is being removed.
        InvalidArgument: an invalid duration or stack name.
    """
    if not 1 <= seconds <= LONGEST_LEASE_S:
        raise InvalidArgument(f"Seconds: {seconds} is not from 1 to {LONGEST_LEASE_S}")
    check_lease(tx, name, token)
    _remove_abandoned(tx)
    stack = stack_object(tx, name, new_id)
    before = stack.lease
    is_renewed = before is not None and before.token == token
    if stack.preview is not None and stack.preview.has_ended and not is_renewed:
        raise being_removed(name)
    until = after(tx.now, seconds * SECOND_NS)
    if before is not None and is_renewed:
        lease = replace(before, holder=holder, until=until)
    else:
        lease = Lease(holder=holder, token=token or new_id(), since=tx.now, until=until)
    tx.update(replace(stack, lease=lease))
    return lease


def _remove_abandoned(tx: Transaction) -> None:
    """Remove stacks whose lease expired long ago and that were never deployed."""
    for stack in list(tx.state.stacks):
        lease = stack.lease
        is_over = lease is not None and after(lease.until, LONGEST_LEASE_S * SECOND_NS) <= tx.now
        is_needed = stack.revision or stack.rollout or stack.preview
        if is_over and not (is_needed or has_services(tx.state, stack.name)):
            tx.delete(stack)


def release_lease(tx: Transaction, name: str, token: str) -> None:
    """Release a lease, unless the stack's lease has another token.

    A stack that has neither revisions nor services is deleted with its lease, unless it is a
    preview.

    Raises:
        AlreadyExists: the lease was broken, so that other clients may have changed the stack.
    """
    stack = tx.state.stack_by_name(name)
    if stack is None or stack.lease is None or stack.lease.token != token:
        return
    _check_not_broken(stack, token)
    if stack.revision or stack.preview or has_services(tx.state, name):
        tx.update(replace(stack, lease=None))
    else:
        tx.delete(stack)


def break_lease(tx: Transaction, name: str, by: str) -> None:
    """End the lease of any client; its token becomes invalid."""
    stack = tx.state.stack_by_name(name)
    lease = held_lease(stack, tx.now)
    if stack is not None and lease is not None:
        tx.update(replace(stack, lease=replace(lease, until=tx.now, broken_by=by or "somebody")))


def respond_once(
    tx: Transaction, name: str, token: str, request_id: str, work: Callable[[], str]
) -> str:
    """Return the response of `work`, or the stored one if the request has taken effect already.

    Raises:
        AlreadyExists: the lease has gone to another client, and the stored response with it.
    """
    if not request_id:
        return work()
    if response := stored_response(tx.state, name, token, request_id):
        return response
    check_lease(tx, name, token)
    if _own_lease(tx.state, name, token) is None:
        raise AlreadyExists(
            f"the lock of stack {name} has expired, and another client has had it since:"
            f" see `stack history {name}`, and run the command again if necessary"
        )
    response = work()
    stack = tx.state.stack_by_name(name)
    if tx.changes and stack is not None and stack.lease is not None:
        lease = replace(stack.lease, last_request_id=request_id, last_response=response)
        tx.update(replace(stack, lease=lease))
    return response


def stored_response(state: ClusterState, name: str, token: str, request_id: str) -> str:
    """Return the response to a request that has taken effect under a lease, else ""."""
    lease = _own_lease(state, name, token)
    return lease.last_response if lease and lease.last_request_id == request_id else ""


def _own_lease(state: ClusterState, name: str, token: str) -> Lease | None:
    stack = state.stack_by_name(name)
    lease = stack.lease if stack else None
    return lease if lease is not None and lease.token == token else None


def check_lease(tx: Transaction, name: str, token: str) -> None:
    """Check that no other client holds the stack's lease.

    Raises:
        AlreadyExists: another client holds it, or the lease of this token was broken.
    """
    stack = tx.state.stack_by_name(name)
    _check_not_broken(stack, token)
    _check_not_held_by_other(stack, name, token, tx.now)


def check_leased_changes(tx: Transaction, before: ClusterState, token: str) -> None:
    """Check that a transaction changes no stack that another client is deploying.

    `before` is the state before the transaction, and `token` that of the client's lease, "" for
    none.

    Raises:
        AlreadyExists: another client holds the lease of a changed stack.
    """
    items = [change.item for change in tx.changes]
    formers = (before.table_of(item).get(item.id) for item in items)
    leased = (i for i in (*items, *formers) if isinstance(i, Service | Network | Secret | Config))
    for name in sorted({stack_of(item.spec.labels) for item in leased} - {""}):
        _check_not_held_by_other(before.stack_by_name(name), name, token, tx.now)


def held_lease(stack: Stack | None, now: Timestamp) -> Lease | None:
    """Return the stack's lease unless it has expired."""
    lease = stack.lease if stack else None
    return lease if lease is not None and lease.until > now else None


def _check_not_broken(stack: Stack | None, token: str) -> None:
    lease = stack.lease if stack else None
    if stack is not None and lease is not None and lease.broken_by and lease.token == token:
        raise AlreadyExists(
            f"{lease.broken_by} has unlocked stack {stack.name} during this deployment"
        )


def _check_not_held_by_other(stack: Stack | None, name: str, token: str, now: Timestamp) -> None:
    lease = held_lease(stack, now)
    if lease is None or lease.token == token:
        return
    began = f"started {(now - lease.since) // SECOND_NS} s ago, " if lease.since else ""
    raise AlreadyExists(
        f"stack {name} is being deployed by {lease.holder or 'another client'} ({began}locked "
        f"for {(lease.until - now) // SECOND_NS + 1} s more unless renewed): wait until it has "
        f"finished, or unlock the stack with `stack unlock {name}`"
    )

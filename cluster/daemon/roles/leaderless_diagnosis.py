"""Diagnoses the managers from one of them, while there is no leader to diagnose the cluster.

`cluster.features.doctor.findings.cluster` does it for the whole cluster.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cluster.api.local_node import STILL_MANAGED
from cluster.daemon.membership.state_dir import Membership
from cluster.dispatcher.host_check import connection_error
from cluster.errors import ClusterError, FailedPrecondition, NotLeader, Unavailable
from cluster.locality.takeover import takeover_steps
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Code, Finding, finding
from cluster.model.nodes.certificate_expiry import RENEW, RENEW_OR_SET_CLOCK, recorded_expiry
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.raft.quorum import majority
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty
from cluster.runtime.task_group import results_of
lazy from cluster.replication.replicated_store import ReplicatedStore

_START: Final = "start stackd there; if it is locked: 'stack cluster unlock' on it"
_SILENT: Final = "it accepts connections and sends no response"
_MAY_BE_SLOW: Final = "it may only be slow: check its load and 'journalctl -u stackd' there"
NOT_CHECKED: Final = "; nodes, networks and services were not checked"

ANSWER_TIMEOUT_S: Final = 3.0
"""How long a busy manager may take to respond."""


async def diagnose_managers(
    store: ReplicatedStore, connect: Callable[[str], NodeChannel], now: Timestamp
) -> tuple[Finding, ...]:
    """Return which managers do not respond, and how many are missing for a quorum."""
    nodes = store.view().nodes
    own_id = store.driver.raft_id
    voters = store.driver.conf.voters
    managers = {node.manager_status.raft_id: node for node in nodes if node.manager_status}
    own = managers.get(own_id)
    others = [raft_id for raft_id in managers if raft_id != own_id]
    checks = await results_of(_why_unresponsive(managers[raft_id], connect) for raft_id in others)
    errors = dict(zip(others, checks, strict=True))
    found = []
    expired = []
    for raft_id, node in managers.items():
        if error := errors.get(raft_id):
            if expiry := recorded_expiry(node, now):
                text = f"{expiry}, as far as this manager knows"
                expired.append(_expired(node.id, node.shown_name, text, RENEW))
            if expiry and error == _SILENT:
                continue
            text = f"does not respond as a manager: {error}"
            remedy = _MAY_BE_SLOW if error == _SILENT else _START
            found.append(manager_error("managers.absent", node.id, node.shown_name, text, remedy))
    responding = {own_id, *(raft_id for raft_id, error in errors.items() if not error)}
    count = len(responding.intersection(voters))
    needed = majority(len(voters))
    text = f"has no leader: {count} of {len(voters)} managers respond, {needed} are needed"
    remedy = (
        "start the missing managers; only if they are lost for good: "
        "'stack cluster init --force-new-cluster' on one that is left"
    )
    if own is not None:
        lost = [managers[raft_id] for raft_id, error in errors.items() if error]
        remedy = f"start the missing managers. {takeover_steps(store.view(), own, lost)}"
    if expired:
        remedy = f"switch the managers on, and {RENEW}"
    if count >= needed:
        remedy = "retry in a few seconds; if that does not help, see the managers' logs"
    node_id = own.id if own else NodeId("")
    name = own.shown_name if own else ""
    return (
        *expired,
        *found,
        manager_error("managers.no-leader", node_id, name, text + NOT_CHECKED, remedy),
    )


def diagnose_expired(node_id: NodeId, hostname: str, expiry: str) -> Finding:
    """Return all that a manager with an expired certificate can say: no other one answers it."""
    return _expired(node_id, hostname, expiry + NOT_CHECKED, RENEW_OR_SET_CLOCK)


def _expired(node_id: NodeId, name: str, text: str, remedy: str) -> Finding:
    return manager_error("certificates.end", node_id, name, text, remedy)


async def diagnose_locked(locked: Membership, hostname: str) -> tuple[Finding, ...]:
    """Return what a locked manager can say: it cannot read the cluster's state."""
    others = [addr for addr in locked.managers if addr != locked.manager_addr]
    text = "is locked, and takes no part in the cluster" + NOT_CHECKED
    found = [
        manager_error(
            "managers.locked", locked.node_id, hostname, text, "'stack cluster unlock' here"
        )
    ]
    for addr, error in zip(others, await results_of(map(connection_error, others)), strict=True):
        if error:
            text = f"cannot connect to the manager at {addr}: {error}"
            found.append(manager_error("managers.absent", locked.node_id, hostname, text, _START))
    return tuple(found)


async def _why_unresponsive(node: Node, connect: Callable[[str], NodeChannel]) -> str:
    """Return why a manager does not respond, "" if it does."""
    assert node.manager_status is not None
    addr = node.manager_status.addr
    if await knows_leader(addr, connect) is not None:
        return ""
    return await connection_error(addr) or _SILENT


def manager_error(code: Code, node_id: NodeId, name: str, text: str, remedy: str) -> Finding:
    """Return a problem of a manager, which need not be in the cluster's state."""
    return replace(finding("error", code, None, text, remedy), node_id=node_id, node=name)


async def check_majority_lost(
    store: ReplicatedStore,
    address_of: Callable[[int], str],
    connect: Callable[[str], NodeChannel],
) -> None:
    """Refuse to re-create the cluster while its managers have a quorum.

    `address_of` returns the host:port of a Raft member, "" if unknown.

    Raises:
        FailedPrecondition: there is a leader, or a majority of the managers responds.
    """
    own_id = store.driver.raft_id
    voters = store.driver.conf.voters
    others = [voter for voter in voters if voter != own_id]
    if not others:
        return
    asked = [knows_leader(address_of(other), connect) for other in others]
    leads, *answers = await results_of([_leads(store), *asked])
    count = 1 + sum(answer is not None for answer in answers)
    if leads or True in answers:
        why = "one of them leads"
    elif count >= majority(len(voters)):
        why = "they can elect a leader"
    else:
        return
    raise FailedPrecondition(STILL_MANAGED.format(count=count, all=len(voters), why=why))


async def _leads(store: ReplicatedStore) -> bool:
    """Whether this manager is the leader and can confirm it."""
    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            await store.read_barrier()
    except NotLeader, TimeoutError:
        return False
    return True


async def knows_leader(addr: str, connect: Callable[[str], NodeChannel]) -> bool | None:
    """Return whether another manager has a leader, None if it does not respond."""
    if not addr:
        return None
    try:
        async with connect(addr) as channel:
            await channel.call(methods.RAFT_READ_INDEX, Empty(), timeout_s=ANSWER_TIMEOUT_S)
    except ClusterError as error:
        is_silent = isinstance(error, Unavailable) and not isinstance(error, NotLeader)
        return None if is_silent else False
    return True

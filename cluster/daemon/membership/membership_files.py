"""Writes the files that make this node a member of a cluster.

The order in which they are written survives a crash. `cluster_init` makes their content.
"""

from typing import Final

import msgspec

from cluster.api.local_node import InitRequest
from cluster.ca.credentials import NodeCredentials
from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.node_lock import NodeLock, new_unlock_key
from cluster.ca.revocation import fork_of, with_fork
from cluster.commands.cluster import the_cluster, update_cluster
from cluster.daemon.membership.cluster_init import make_only_manager
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.errors import FailedPrecondition
from cluster.model.nodes.generation import first_id, generation_of, next_generation
from cluster.runtime.clock import Clock
from cluster.store.audit_log import record
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
lazy from cluster.replication.bootstrap import (  # workers do not need it
    create_cluster,
    create_joiner,
    is_alone,
    restart_alone,
)

_PAIR: Final = 2
_AFTER_ALL_ENTRIES: Final = (2**63, 0)
"""The fork if there were two managers. The other one could commit nothing without this one, so
nobody was told of an entry that only it has, and such an entry does not make it a rival."""


def write_member(
    state_dir: StateDir,
    lock: NodeLock,
    membership: Membership,
    credentials: NodeCredentials,
    initial: ClusterState | None,
) -> None:
    """Write everything, the membership last; after a failure the node is in no cluster.

    A new cluster begins with the state `initial`, which is None when one is joined.

    Raises:
        FailedPrecondition: the node is a member already, though its roles could not be started.
        FatalStorageError: the disk failed.
    """
    if state_dir.load() is not None:  # otherwise its state would be removed below
        raise FailedPrecondition(
            f"{state_dir.root}: this node is in a cluster already, and failed to start:"
            " restart stackd to see why"
        )
    try:
        if membership.role == "manager":
            if initial is None:
                create_joiner(state_dir.raft)
            else:
                create_cluster(state_dir.raft, initial, membership.raft_id)
        CredentialsFile(state_dir.certificates, lock).save(credentials)
        state_dir.save(membership)
    except BaseException:
        state_dir.forget()
        raise


def write_alone(
    state_dir: StateDir,
    lock: NodeLock,
    clock: Clock,
    membership: Membership,
    request: InitRequest,
) -> Membership:
    """Make a stopped manager the only manager of its cluster, for `--force-new-cluster`.

    `request` names the author, and may turn autolock on. The cluster keeps its other settings.
    Unless the request deposes the other managers, the cluster records the fork: the term and index
    of the last log entry that the new generation takes over. `rivals` compares the logs of the
    former managers with it.

    The manager gets a new Raft ID. That ID is noted in the membership file before the log changes,
    so that `settled` can finish the work after a crash. Errors are those of `restart_alone`.

    Returns:
        The manager's membership from now on.
    """
    generation = next_generation(generation_of(membership.raft_id), clock.now())
    new_raft_id = first_id(generation)

    def work(tx: Transaction, fork: tuple[int, int]) -> None:
        before = tx.state
        managers = sum(node.manager_status is not None for node in before.nodes)
        if managers == 1:
            fork = fork_of(the_cluster(before)) or fork  # the command was only repeated
        elif managers == _PAIR:
            fork = _AFTER_ALL_ENTRIES
        make_only_manager(tx, membership.node_id, membership.manager_addr, generation)
        if not request.depose_managers:
            tx.update(with_fork(the_cluster(tx.state), fork))
        if request.spec.encryption_config.auto_lock_managers:
            _lock_managers(tx)
        record(tx, before, request.author, "cluster init --force-new-cluster")

    before = state_dir.load()
    state_dir.save(msgspec.structs.replace(membership, next_raft_id=new_raft_id))
    try:
        restart_alone(state_dir.raft, clock, new_raft_id, work, lock)
    except FailedPrecondition:  # nothing was changed
        state_dir.save(before or membership)
        raise
    return settled(state_dir, lock)


def settled(state_dir: StateDir, lock: NodeLock) -> Membership:
    """Return the stored membership, after completing or undoing a `write_alone` on disk.

    If the file notes a next Raft ID, the log decides. The ID becomes the manager's own if the log
    was already changed to it, and is dropped otherwise. The result is saved.

    Raises:
        FatalStorageError: something is damaged, or the disk failed.
    """
    membership = state_dir.load()
    assert membership is not None, "only a member has a state to settle"
    if fresh := membership.next_raft_id:
        membership = msgspec.structs.replace(membership, next_raft_id=0)
        if is_alone(state_dir.raft, fresh, lock):
            membership = msgspec.structs.replace(membership, raft_id=fresh)
        state_dir.save(membership)
    return membership


def _lock_managers(tx: Transaction) -> None:
    cluster = the_cluster(tx.state)
    encryption = msgspec.structs.replace(cluster.spec.encryption_config, auto_lock_managers=True)
    spec = msgspec.structs.replace(cluster.spec, encryption_config=encryption)
    update_cluster(tx, spec, cluster.meta.version, new_unlock_key=new_unlock_key())

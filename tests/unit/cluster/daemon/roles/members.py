"""Makes the member of a cluster that a daemon runs."""

import random

from cluster.ca.credentials import NodeCredentials
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.membership_files import write_member
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.process import new_id
from cluster.daemon.roles.member import Member
from cluster.daemon.roles.worker_role import RoleContext
from cluster.daemon.settings.config import DaemonConfig
from cluster.runtime.clock import Clock, SystemClock
from cluster.store.state import ClusterState


def member(
    state_dir: StateDir,
    lock: NodeLock,
    membership: Membership,
    credentials: NodeCredentials,
    *,
    initial: ClusterState | None = None,
    clock: Clock | None = None,
) -> Member:
    """Write a member's files and return it."""
    write_member(state_dir, lock, membership, credentials, initial)
    config = DaemonConfig(
        state_dir=state_dir.root,
        socket=state_dir.root / "s.sock",
        engine_socket=state_dir.root / "none",
    )
    context = RoleContext(
        config=config,
        state_dir=state_dir,
        lock=lock,
        clock=clock or SystemClock(),
        rng=random.Random(1),
        new_id=new_id,
    )
    return Member(membership, context)

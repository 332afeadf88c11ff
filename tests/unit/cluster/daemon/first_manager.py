"""Initializes a cluster in a daemon of this process."""

from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.membership_files import write_member
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.process import NodeProcess
from cluster.errors import ClusterError
from tools.support.free_port import free_port
from tools.support.new_cluster import new_cluster


def initialize(state_dir: StateDir) -> None:
    membership, keys, state = new_cluster(free_port())
    with state_dir.lock():
        write_member(state_dir, NodeLock(state_dir.root), membership, keys, state)


async def is_current(node: NodeProcess) -> bool:
    try:
        await node.ensure_current()
        node.replica()
    except ClusterError:
        return False
    return True

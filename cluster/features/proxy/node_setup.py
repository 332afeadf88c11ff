"""Sets up the reverse proxy's part on every node."""

from functools import partial

from cluster.features.interface import NodeContext
from cluster.features.proxy.failures.node import CountRequests, count_requests
from cluster.features.proxy.memory import keep_protected
from cluster.features.proxy.node import WriteFiles, write_files


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    node.steps.append(({"write-proxy-files": WriteFiles}, partial(write_files, node.run_directory)))
    count = partial(count_requests, node.executor)
    node.steps.append(({"count-proxy-requests": CountRequests}, count))
    node.loops.append(partial(keep_protected, node))

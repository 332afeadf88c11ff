"""Sets up the reverse proxy's part on every node."""

from functools import partial

from cluster.features.interface import NodeContext
from cluster.features.proxy.failures.node import COUNTS_FEATURE, CountRequests, count_requests
from cluster.features.proxy.memory import keep_protected
from cluster.features.proxy.node import WriteFiles, write_files
from stack.engine_api.dns_challenge import DNS_FEATURE
from stack.engine_api.proxy import FEATURE, FILES_FEATURE, REUSE_FEATURE


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    node.steps.append(({"write-proxy-files": WriteFiles}, partial(write_files, node.run_directory)))
    count = partial(count_requests, node.executor)
    node.steps.append(({"count-proxy-requests": CountRequests}, count))
    node.loops.append(partial(keep_protected, node))
    node.capabilities.extend((FILES_FEATURE, REUSE_FEATURE, COUNTS_FEATURE, DNS_FEATURE))
    if "exec" not in node.forbidden:  # a proxy of an earlier release gets its files through exec
        node.capabilities.append(FEATURE)

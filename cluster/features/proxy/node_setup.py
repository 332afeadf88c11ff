"""Sets up the writing of the reverse proxy's files on every node."""

from functools import partial

from cluster.features.interface import NodeContext
from cluster.features.proxy.node import WriteFiles, write_files
from stack.engine_api.proxy import FEATURE, FILES_FEATURE


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    node.steps.append(({"write-proxy-files": WriteFiles}, partial(write_files, node.run_directory)))
    node.capabilities.append(FILES_FEATURE)
    if "exec" not in node.forbidden:  # a proxy of an earlier release gets its files through exec
        node.capabilities.append(FEATURE)

"""Changes the nodes that hosts are, through the API."""

import contextlib
from collections.abc import Mapping

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.errors import OutOfSequence, StackError


def change_spec(
    client: EngineClient, node_id: str, labels: Mapping[str, str], **members: str
) -> None:
    """Add labels to a node and set members of its spec, also while it reports its status."""

    def is_set() -> bool:
        node = client.node(node_id)
        old = {**node["Spec"], "Labels": node["Spec"].get("Labels") or {}}
        new = {**old, **members, "Labels": {**old["Labels"], **labels}}
        with contextlib.suppress(OutOfSequence):
            if new != old:
                client.update_node(node_id, node["Version"]["Index"], new)
            return True
        return False

    Poller().wait_until(is_set, lambda: StackError(f"node {node_id} keeps changing"), 60)

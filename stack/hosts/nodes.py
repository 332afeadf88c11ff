"""Changes the nodes that hosts are, and their cluster, through the API."""

import contextlib
from collections.abc import Callable, Mapping

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import OutOfSequence, StackError
from stack.hosts.founding import PENDING_LABEL, pending_managers


def change_spec(
    client: EngineClient, node_id: str, labels: Mapping[str, str], **members: str
) -> None:
    """Set labels and members of a node's spec, also while it reports; "" removes a label."""

    def update() -> None:
        node = client.node(node_id)
        old = {**node["Spec"], "Labels": node["Spec"].get("Labels") or {}}
        new = {**_with_labels(old, labels), **members}
        if new != old:
            client.update_node(node_id, node["Version"]["Index"], new)

    _retry_conflicts(update, f"node {node_id}")


def change_pending_managers(client: EngineClient, change: Callable[[set[str]], set[str]]) -> None:
    """Change the hosts in `PENDING_LABEL`; the label is removed with the last one."""

    def update() -> None:
        cluster = client.cluster()
        if (new := change(pending_managers(cluster))) != pending_managers(cluster):
            spec = _with_labels(cluster["Spec"], {PENDING_LABEL: " ".join(sorted(new))})
            client.update_cluster(cluster["Version"]["Index"], spec)

    _retry_conflicts(update, "the cluster")


def _with_labels(spec: Json, changes: Mapping[str, str]) -> Json:
    labels = {**(spec.get("Labels") or {}), **changes}
    return {**spec, "Labels": {key: labels[key] for key in labels if changes.get(key) != ""}}


def _retry_conflicts(update: Callable[[], None], what: str) -> None:
    def is_done() -> bool:
        with contextlib.suppress(OutOfSequence):
            update()
            return True
        return False

    Poller().wait_until(is_done, lambda: StackError(f"{what} keeps changing: try again"), 60)

"""Changes nodes and their cluster through the API, and chooses the managers of a new cluster."""

import contextlib
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node
from stack.engine_api.well_known import ENCRYPT_LABEL
from stack.engine_api.wording import counted
from stack.errors import OutOfSequence, StackError
from stack.hosts.destination import Destination
from stack.hosts.growth import PAIR, SAFE_MANAGERS, plan_growth

_CONFLICT_TIMEOUT_S: Final = 60
"""How long an update is repeated while others keep changing the same object."""


def change_spec(
    client: EngineClient, node_id: str, labels: Mapping[str, str], **members: str
) -> None:
    """Set labels and members of a node's spec, retrying on conflicts; "" removes a label."""

    def update() -> None:
        node = client.node(node_id)
        old = {**node["Spec"], "Labels": node["Spec"].get("Labels") or {}}
        new = {**_with_labels(old, labels), **members}
        if new != old:
            client.update_node(node_id, node["Version"]["Index"], new)

    retry_conflicts(update, f"node {node_id}")


def change_pending_managers(client: EngineClient, change: Callable[[set[str]], set[str]]) -> None:
    """Change the hosts in `PENDING_LABEL`; the label is removed with the last one."""
    change_cluster_label(
        client, PENDING_LABEL, lambda text: " ".join(sorted(change({*text.split()})))
    )


def change_cluster_label(client: EngineClient, label: str, change: Callable[[str], str]) -> None:
    """Change the text of a label of the cluster, retrying on conflicts; "" stands for no label."""

    def update() -> None:
        cluster = client.cluster()
        old = (cluster.get("Spec", {}).get("Labels") or {}).get(label, "")
        new = change(old)
        if new != old:
            spec = _with_labels(cluster["Spec"], {label: new})
            client.update_cluster(cluster["Version"]["Index"], spec)

    retry_conflicts(update, "the cluster")


def _with_labels(spec: Json, changes: Mapping[str, str]) -> Json:
    """Return a spec with changed labels; a change to "" removes the label."""
    labels = {**(spec.get("Labels") or {}), **changes}
    return {**spec, "Labels": {key: labels[key] for key in labels if changes.get(key) != ""}}


def retry_conflicts(update: Callable[[], None], subject: str) -> None:
    """Repeat an update while others change its object; `subject` names that in the error."""

    def is_done() -> bool:
        with contextlib.suppress(OutOfSequence):
            update()
            return True
        return False

    Poller().wait_until(
        is_done, lambda: StackError(f"{subject} keeps changing: try again"), _CONFLICT_TIMEOUT_S
    )


PENDING_LABEL: Final = "com.stackyard.pending-managers"
"""On a new cluster: the hosts that have yet to join as managers, so that a later run knows them."""


def choose_managers(
    named: Sequence[Destination], count: int | None, cluster: Json | None
) -> Sequence[Destination]:
    """Return the hosts that become managers; `count` is --managers, and a new `cluster` is None."""
    if cluster is not None and count is None:
        return [one for one in named if host_names([one]) <= pending_managers(cluster)]
    if count is None:
        count = SAFE_MANAGERS if len(named) >= SAFE_MANAGERS else 1
    if cluster is None:
        count = max(count, 1)  # the first host founds the cluster
    return named[:count]


def host_names(destinations: Iterable[Destination]) -> set[str]:
    """Return hosts for `PENDING_LABEL`: without users, as the next run may log in as another."""
    return {str(one._replace(user="")) for one in destinations}


def pending_managers(cluster: Json) -> set[str]:
    """Return the hosts in `PENDING_LABEL`."""
    return {*(cluster.get("Spec", {}).get("Labels") or {}).get(PENDING_LABEL, "").split()}


def is_encrypted(cluster: Json) -> bool:
    """Whether a cluster encrypts all its networks."""
    return str((cluster.get("Spec", {}).get("Labels") or {}).get(ENCRYPT_LABEL, "false")) != "false"


def describe(cluster: Json, nodes: Sequence[Node], named: Destination) -> str:
    """Say what a cluster consists of, and which failure it survives; `named` is a host of it."""
    managers = [node["ManagerStatus"] for node in nodes if node.get("ManagerStatus")]
    reachable = sum(one.get("Reachability") == "reachable" for one in managers)
    majority = len(managers) // 2 + 1
    spare = reachable - majority
    if spare > 0:
        outlook = (
            f"It survives the loss of any {counted(spare, 'host')}, as do volumes with backups."
        )
    elif reachable < len(managers):
        outlook = "It does not survive the loss of another manager: see 'stack cluster doctor'."
    else:
        remedy = _way_to_three_managers(nodes, named)
        outlook = f"It does not survive the loss of a manager; that needs three managers.\n{remedy}"
        if len(managers) == PAIR:
            outlook += (
                "\nUntil then, either manager can take over: commands say how once one is down."
            )
    return (
        f"The cluster has {counted(len(nodes), 'node')}, with {counted(len(managers), 'manager')}."
        f" Its networks are {'encrypted' if is_encrypted(cluster) else 'not encrypted by default'}."
        f"\n{outlook}"
    )


def _way_to_three_managers(nodes: Sequence[Node], named: Destination) -> str:
    growth = plan_growth(nodes)
    command = f"stack node add --promote {shlex.quote(str(named))}"
    if growth.workers:
        return f"To promote {growth.names}: {command}"
    if growth.obstacle:
        return f"{growth.obstacle}. Then: {command}"
    if len(nodes) < SAFE_MANAGERS:
        return "'stack node add' offers them with the third host, which may be a small one."
    return "A promotion is under way: see 'stack node ls'."

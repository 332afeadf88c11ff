"""``stack cluster encryption``: shows what is encrypted between nodes, and replaces their keys."""

import click

from stack.console.command_context import pass_client
from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.engine_api.well_known import (
    ENCRYPT_LABEL,
    ENCRYPTION_PORT_LABEL,
    RETIRED_KEY_LABEL,
)
from stack.errors import StackError
from stack.features.doctor.output import encryption_summary
from stack.hosts.nodes import change_spec

ROTATION_TIMEOUT_S = 60.0


@click.command("encryption")
@click.option("--rotate", is_flag=True, help="Have each node replace its key, one after another.")
@click.option(
    "--port",
    type=click.IntRange(1024, 65535),
    metavar="PORT",
    help="Move WireGuard to this UDP port on all nodes.",
)
@pass_client
def encryption(client: EngineClient, *, rotate: bool, port: int | None) -> None:
    """Show which networks are encrypted, or replace the nodes' keys.

    Connections stay open during a rotation. Nodes that are down replace their keys when they come
    back.
    """
    if (rotate or port) and client.endpoint.token:
        raise StackError("a deploy token may not change the encryption: ask an administrator")
    if (rotate or port) and not any(map(_key_of, client.nodes())):
        raise StackError("no node reports a key for WireGuard: upgrade stackd on the leader")
    if port:
        found = client.cluster()
        labels = {**(found["Spec"].get("Labels") or {}), ENCRYPTION_PORT_LABEL: str(port)}
        client.update_cluster(found["Version"]["Index"], {**found["Spec"], "Labels": labels})
    for node in sorted(client.nodes(), key=node_name) if rotate else ():
        say(f"{node_name(node)}: {_rotate(client, Poller(), node)}")
    for line in list(encryption_summary(client)) or ["No network is encrypted with WireGuard."]:
        say(line)


def init_labels(*, encrypt: bool, port: int | None) -> dict[str, str]:
    """Return the labels of a new cluster for the options of ``stack cluster init``."""
    labels = {ENCRYPT_LABEL: "true"} if encrypt else {}
    return labels | ({ENCRYPTION_PORT_LABEL: str(port)} if port else {})


def require_encryption(client: EngineClient) -> None:
    """Fail if a server has only stored the label of a cluster that is to encrypt."""
    if not any(network.get("Encryption") for network in client.networks({"scope": ["swarm"]})):
        raise StackError(
            "the cluster was initialized, but this server does not encrypt: run 'stack cluster"
            " leave --force', upgrade stackd, and initialize it again"
        )


def _rotate(client: EngineClient, poller: Poller, node: Node) -> str:
    """Have a node replace its key, and return the outcome."""
    if not (key := _key_of(node)):
        return "has reported no key"
    change_spec(client, node["ID"], {RETIRED_KEY_LABEL: key})
    if node["Status"]["State"] != "ready":
        return f"is {node['Status']['State']}, and replaces its key when it comes back"
    poller.wait_until(
        lambda: _key_of(client.node(node["ID"])) not in {key, ""},
        lambda: StackError(f"node {node_name(node)} has not replaced its key: see its log"),
        ROTATION_TIMEOUT_S,
    )
    change_spec(client, node["ID"], {RETIRED_KEY_LABEL: ""})
    return "replaced its key"


def _key_of(node: Node) -> str:
    return str(((node.get("Description") or {}).get("WireGuard") or {}).get("PublicKey", ""))

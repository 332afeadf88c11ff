"""The commands of ``stack cluster`` that manage keys: those of the CA, autolock and WireGuard."""

from pathlib import Path

import click

from stack.console.command_context import pass_client
from stack.console.confirmation import read_secret
from stack.console.duration_type import require_unit
from stack.console.files import read_text
from stack.console.node_options import UNPRIVILEGED_PORT
from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.engine_api.durations import option_ns
from stack.engine_api.well_known import ENCRYPTION_PORT_LABEL, RETIRED_KEY_LABEL
from stack.errors import StackError, UsageError
from stack.features.doctor.commands import encryption_summary
from stack.hosts.nodes import change_spec
from stack.translate.service_options import read_option

_ROTATION_TIMEOUT_S = 120.0
_NODE_KEY_TIMEOUT_S = 60.0
_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command("ca")
@click.option("--rotate", is_flag=True, help="Replace the root CA and all node certificates.")
@click.option(
    "--ca-cert",
    type=_FILE,
    help="With --rotate: use this root certificate (PEM) instead of a generated one.",
)
@click.option(
    "--ca-key",
    type=_FILE,
    help="Private key of --ca-cert (PEM, ECDSA, without passphrase).",
)
@click.option(
    "--cert-expiry",
    metavar="DURATION",
    help="Validity of new node certificates, such as 720h.",
)
@click.option("--detach", is_flag=True, help="Do not wait for the rotation to complete.")
@pass_client
def ca(
    client: EngineClient,
    *,
    rotate: bool,
    ca_cert: Path | None,
    ca_key: Path | None,
    cert_expiry: str | None,
    detach: bool,
) -> None:
    """Show the root certificate, or replace the root CA.

    The cluster keeps running during a rotation. Workers that are down get their certificates when
    they come back; managers must be up. Join tokens change with the root.
    """
    if (ca_cert is None) != (ca_key is None):
        raise UsageError("--ca-cert and --ca-key must be used together")
    if not rotate and (ca_cert or detach):
        raise UsageError("--ca-cert, --ca-key and --detach require --rotate")
    if rotate or cert_expiry:
        found = client.cluster()
        config = found["Spec"]["CAConfig"] = found["Spec"].get("CAConfig") or {}
        if cert_expiry:
            require_unit("--cert-expiry", cert_expiry)
            config["NodeCertExpiry"] = read_option("cert-expiry", option_ns, cert_expiry)
        if ca_cert:
            config["SigningCACert"] = read_text(str(ca_cert))
            config["SigningCAKey"] = read_text(str(ca_key))
        elif rotate:
            config["ForceRotate"] = config.get("ForceRotate", 0) + 1
        client.update_cluster(found["Version"]["Index"], found["Spec"])
    if not rotate:
        say(client.cluster()["TLSInfo"]["TrustRoot"].rstrip("\n"))
        return
    if detach:
        return
    timeout = StackError(
        f"timed out after {_ROTATION_TIMEOUT_S:.0f} s; the rotation continues in the background:"
        " column TLS of 'stack node ls' shows which nodes are missing; a manager that is down"
        " must come back, or be demoted and removed"
    )
    Poller().wait_until(lambda: _is_rotated(client), lambda: timeout, _ROTATION_TIMEOUT_S)
    down_nodes = [node_name(node) for node in client.nodes() if node["Status"]["State"] == "down"]
    say("Root CA replaced. The join tokens have changed: see 'stack cluster token worker'.")
    if down_nodes:
        say(f"Nodes that are down, and renew when they come back: {', '.join(sorted(down_nodes))}")


def _is_rotated(client: EngineClient) -> bool:
    """Whether every node that is ready trusts the new root and has a certificate from it."""
    found = client.cluster()
    return not found["RootRotationInProgress"] and all(
        (node.get("Description") or {}).get("TLSInfo") == found["TLSInfo"]
        for node in client.nodes()
        if (node.get("Status") or {}).get("State") == "ready"
    )


@click.command("unlock")
@click.option(
    "--key-file",
    type=_FILE,
    help="File with the unlock key. Default: $STACK_UNLOCK_KEY, else a prompt.",
)
@pass_client
def unlock(client: EngineClient, *, key_file: Path | None) -> None:
    """Unlock this manager after a restart."""
    client.is_pinned = True
    state = (client.info().get("Swarm") or {}).get("LocalNodeState")
    if state != "locked":
        raise StackError(f"this node is not locked (it is {state})")
    key = read_secret(key_file, "STACK_UNLOCK_KEY", "Unlock key")
    client.unlock(key)
    say("This manager is unlocked.")


@click.command("unlock-key")
@click.option("--rotate", is_flag=True, help="Create a new key and invalidate the old one.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the key.")
@pass_client
def unlock_key(client: EngineClient, *, rotate: bool, quiet: bool) -> None:
    """Show the key that unlocks managers after a restart."""
    if rotate:
        found = client.cluster()
        client.update_cluster(found["Version"]["Index"], found["Spec"], rotateManagerUnlockKey=True)
    print_unlock_key(client, quiet=quiet)


def print_unlock_key(client: EngineClient, *, quiet: bool = False) -> None:
    """Print the key, and unless `quiet` what it is for."""
    key = client.unlock_key()
    if not key:
        raise StackError("autolock is off: 'stack cluster lock on' enables it")
    if quiet:
        say(key)
        return
    say("To unlock a manager after a restart, run 'stack cluster unlock' on it and enter:\n")
    say(f"    {key}\n")
    say("Store the key outside of the cluster: managers cannot restart without it.")


@click.command("lock")
@click.argument("switch", type=click.Choice(["on", "off"]))
@pass_client
def lock(client: EngineClient, *, switch: str) -> None:
    """Enable or disable autolock.

    With autolock, managers need an unlock key after a restart.
    """
    found = client.cluster()
    spec = found["Spec"]
    spec["EncryptionConfig"] = {"AutoLockManagers": switch == "on"}
    client.update_cluster(found["Version"]["Index"], spec)
    if switch == "on":
        print_unlock_key(client)
    else:
        say("Autolock is off: managers restart without a key.")


@click.command("encryption")
@click.option("--rotate", is_flag=True, help="Have each node replace its key, one after another.")
@click.option(
    "--port",
    type=UNPRIVILEGED_PORT,
    metavar="PORT",
    help="Move WireGuard to this UDP port on all nodes.",
)
@pass_client
def encryption(client: EngineClient, *, rotate: bool, port: int | None) -> None:
    """Show which networks are encrypted, or replace the nodes' keys.

    Connections stay open during a rotation. Nodes that are down replace their keys when they come
    back.
    """
    if (rotate or port) and client.endpoint.token and not client.endpoint.is_personal:
        raise StackError("a deploy token may not change the encryption: ask an administrator")
    if port:
        found = client.cluster()
        labels = {**(found["Spec"].get("Labels") or {}), ENCRYPTION_PORT_LABEL: str(port)}
        client.update_cluster(found["Version"]["Index"], {**found["Spec"], "Labels": labels})
    if rotate:
        for node in sorted(client.nodes(), key=node_name):
            say(f"{node_name(node)}: {_rotate(client, node)}")
    for line in list(encryption_summary(client)) or ["No network is encrypted with WireGuard."]:
        say(line)


def _rotate(client: EngineClient, node: Node) -> str:
    """Have a node replace its WireGuard key, and return the outcome as text.

    A node replaces its key when the label `RETIRED_KEY_LABEL` names that key.
    """
    if not (key := _key_of(node)):
        return "has reported no key"
    change_spec(client, node["ID"], {RETIRED_KEY_LABEL: key})
    if node["Status"]["State"] != "ready":
        return f"is {node['Status']['State']}, and replaces its key when it comes back"
    Poller().wait_until(
        lambda: _key_of(client.node(node["ID"])) not in {key, ""},
        lambda: StackError(f"node {node_name(node)} has not replaced its key: see its log"),
        _NODE_KEY_TIMEOUT_S,
    )
    change_spec(client, node["ID"], {RETIRED_KEY_LABEL: ""})
    return "replaced its key"


def _key_of(node: Node) -> str:
    """Return the node's public key for WireGuard; "" if it has reported none."""
    return str(((node.get("Description") or {}).get("WireGuard") or {}).get("PublicKey", ""))

"""Calls the functions of ``steps.sh`` and ``firewall.sh`` on a host, and checks what they print.

This module matches text of apt and dpkg.
"""

import ipaddress
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from stack.deploy.poller import Poller
from stack.engine.payloads import Json, Node
from stack.engine_api.well_known import TOKEN_PORT
from stack.hosts.destination import THIS_HOST, remembered_destination
from stack.hosts.host import Host, HostError

_STEPS: Final = "".join(
    Path(__file__).with_name(name).read_text() for name in ("steps.sh", "firewall.sh")
)
_STEP_TIMEOUT_S: Final = 600
"""The longest steps start the daemons, or add up the sizes of volumes."""

_APT_TIMEOUT_S: Final = 3600.0
"""apt may have to download the Docker Engine over a slow connection."""

_LOCKED: Final = ("not get lock", "locked by")
"""The words of apt, and those of dpkg and debconf. What follows them differs between releases."""

_SHOWN_LENGTH: Final = 60
"""An error quotes so much of what a host has printed in place of an address."""


def step(host: Host, name: str, *values: str, timeout_s: float = _STEP_TIMEOUT_S) -> str:
    """Run a step, and return what it has printed."""
    return host.run(f'{_STEPS}\n"$@"', name, *values, timeout_s=timeout_s).strip()


def apt_step(host: Host, name: str, *values: str, patience_s: float) -> str:
    """Run a step that needs apt, and repeat it while apt is locked, as by a new host's updates."""
    outputs: list[str] = []
    lock_errors: list[HostError] = []

    def is_done() -> bool:
        try:
            outputs.append(step(host, name, *values, timeout_s=_APT_TIMEOUT_S))
        except HostError as error:
            if not any(words in str(error) for words in _LOCKED):
                raise
            if not lock_errors:
                host.say("waiting for another program that uses apt")
            lock_errors.append(error)
        return bool(outputs)

    Poller().wait_until(is_done, lambda: HostError(f"apt is locked: {lock_errors[-1]}"), patience_s)
    return outputs[0]


def open_token_port(host: Host, address: str) -> None:
    """Open the port for remote tokens in a manager's firewall, unless that has a rule for it."""
    if opened := step(host, "open_firewall", address, f"{TOKEN_PORT}/tcp", "any"):
        host.say(f"{opened}: opened {TOKEN_PORT}/tcp to all addresses")


def membership(host: Host) -> Json:
    """Return ``Swarm`` of a host's ``GET /info``, or {} if the host is in no cluster."""
    try:
        swarm = json.loads(step(host, "membership") or "{}")
        return {} if swarm.get("LocalNodeState", "inactive") == "inactive" else dict(swarm)
    except ValueError, AttributeError, RecursionError:
        raise HostError("its stackd gives no valid answer") from None


def node_of(host: Host, swarm: Json, nodes: Sequence[Node]) -> Node | None:
    """Return the node that a host says it is, if it is in a cluster.

    Raises:
        HostError: that is another cluster, or the node is known to be another host.
    """
    if not swarm:
        return None
    node = next((one for one in nodes if one["ID"] == swarm.get("NodeID")), None)
    if node is None:
        raise HostError(
            "it is a node of another cluster, or a locked or removed one: name a manager with -H,"
            " or run 'stack cluster leave' there"
        )
    known = remembered_destination(node)
    if known is not None:
        if host.destination != THIS_HOST and not known.is_same_host(host.destination):
            raise HostError(
                f"it says that it is node {node['ID']}, which is {known}: use that name"
            )
        return node
    for other in nodes:
        recorded = remembered_destination(other)
        if recorded is not None and recorded.is_same_host(host.destination):
            raise HostError(
                f"it says that it is node {node['ID']}, and is recorded as {other['ID']}: if it "
                f"was reinstalled, run 'stack node rm {other['ID']}'"
            )
    return node


def checked_address(text: str) -> str:
    """Return an IP address in its usual form.

    Raises:
        HostError: the text is not an IP address.
    """
    try:
        return str(ipaddress.ip_address(text.replace("%", " ")))  # a zone may be any text
    except ValueError:
        raise HostError(f"{text[:_SHOWN_LENGTH]!r} is not an IP address") from None

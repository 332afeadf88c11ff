"""Removes what the networks leave in iptables and in the engine, for ``stackd uninstall``.

`stack-netd` removes all else when its node leaves the cluster. The policy of FORWARD stays, because
forwarding stays enabled for the engine, which would have set that policy too.
"""

import asyncio
import contextlib
from pathlib import Path
from typing import Final

from cluster.engine.single_request import single_request
from cluster.errors import Unavailable
from cluster.network.device_names import GATEWAY_BRIDGE
from cluster.network.firewall.fallback_rules import remove_fallback_rules
from cluster.network.firewall.host_firewall import (
    OWN_CHAIN,
    forward_chain,
    remove_chain,
    remove_port_rules,
)

_ENGINE_TIMEOUT_S: Final = 30.0


def remove_iptables_rules() -> str:
    """Remove all rules and chains of `stack-netd`; return a warning for the user, or else ""."""
    try:
        chain = forward_chain()
        remove_port_rules()
        remove_chain("filter", OWN_CHAIN, "FORWARD")
        remove_fallback_rules()
    except Unavailable as error:
        return f"some iptables rules stay until the host restarts: {error}"
    if chain is not None and chain.has_fallback:
        return "the Docker Engine has lost its iptables rules: restart it to connect its containers"
    return ""


def remove_gateway_bridge(engine_socket: Path) -> None:
    """Remove the network that the engine made for tasks; the engine keeps it while it is in use."""
    path = f"/networks/{GATEWAY_BRIDGE}"
    with contextlib.suppress(OSError):  # the engine is stopped or gone
        asyncio.run(single_request(engine_socket, "DELETE", path, timeout_s=_ENGINE_TIMEOUT_S))

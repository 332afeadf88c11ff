"""Checks that this kernel supports the parts of a cluster's networks, by creating each of them.

``stackd install`` calls it. Everything is created in a network namespace of its own, which is
removed afterwards.
"""

from collections.abc import Callable
from contextlib import closing
from typing import Final

from cluster.errors import FailedPrecondition
from cluster.model.networks.network_view import DEFAULT_DATA_PORT
from cluster.network.balancing.balancer_rules import Balancing, Chain, render_table
from cluster.network.device_names import ROUTER_MAC, tunnel_mac
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.overlay_plan import Tunnel

NAMESPACE: Final = "stackyard-check"
_REMEDY: Final = (
    "install the kernel modules of the distribution (linux-modules-extra, kernel-modules)"
)

_LINK_MTU_BYTES: Final = 1500  # no packet is sent, so any usual sizes will do
_TUNNEL_MTU_BYTES: Final = 1400


def kernel_problems() -> list[str]:
    """Return what this host lacks, each with what to do; the caller is root."""
    try:
        namespaces.create(NAMESPACE)
    except OSError as error:
        return [f"cannot create a network namespace ({error.strerror}): run on the host itself"]
    try:
        return namespaces.in_thread(_check_all)
    finally:
        namespaces.remove(NAMESPACE)


def _check_all() -> list[str]:
    checks: dict[str, Callable[[], None]] = {
        "veth devices": _make_link,
        "vxlan devices": _make_tunnel,
        "nftables with NAT": _load_rules,
    }
    found = []
    for feature, check in checks.items():
        try:
            check()
        except FailedPrecondition as error:  # the library is missing
            found.append(str(error))
        except (RulesError, OSError) as error:
            reason = str(error).splitlines()[0]
            found.append(f"the kernel lacks {feature} ({reason}): {_REMEDY}")
    return found


def _make_link() -> None:
    with closing(Netlink(NAMESPACE)) as netlink:
        netlink.add_veth_pair("stk0", "stk1", NAMESPACE, _LINK_MTU_BYTES, peer_mac=ROUTER_MAC)


def _make_tunnel() -> None:
    with closing(Netlink(NAMESPACE)) as netlink:
        tunnel = Tunnel(
            vni=1,
            own_address="127.0.0.1",
            port=DEFAULT_DATA_PORT,
            mac=tunnel_mac(1),
            mtu=_TUNNEL_MTU_BYTES,
        )
        netlink.add_tunnel(tunnel, netlink)


def _load_rules() -> None:
    chain = Chain(entries=(("vips", "10.0.0.2"),), backends=("10.0.0.3", "10.0.0.4"))
    balancing = Balancing(chains={"check": chain}, own=frozenset({"10.0.0.3"}))
    with closing(Nftables(NAMESPACE)) as rules:
        rules.run(render_table(balancing, "10.0.0.1", ""))

"""Probes whether other nodes can be reached, with small and large packets through a tunnel.

`cluster.network.netd_process` runs a probe for `stack cluster doctor`. Every node creates a
temporary network, sends to all others through it, and echoes what it receives. So the probe tests
what tasks depend on: the port, the rules that accept only nodes, and the packet size.
`cluster.network.paths` keeps a *lasting* network of the same kind for its small probes.
"""

import asyncio
import contextlib
import random
import socket
from collections.abc import Collection
from typing import Final, NamedTuple, cast

from cluster.model.messages.diagnosis import PROBE_S, DiagnosisOrder, PeerReach
from cluster.network.device_names import TUNNEL, tunnel_address, tunnel_mac
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.network.overlay import Overlay, tunnel_end
from cluster.network.overlay_plan import Address, OverlayPlan, Route, Tunnel, tunnel_ends
from cluster.runtime.task_group import run_beside

PROBE_NETWORKS: Final = ("doctor00", "doctor01")
"""The plain one, and the one that goes through WireGuard."""

LASTING_NETWORKS: Final = ("watch000", "watch001")

PROBE_VNI: Final = 0xFFFFFE
LASTING_VNI: Final = 0xFFFFFD
PORT: Final = 7
"""The port of the echo protocol (RFC 862)."""

ENCRYPTED_PERIODS: Final = 3
"""How often the probes through WireGuard are sent for `PROBE_S` while a peer is silent.

Two nodes that begin a handshake at the same moment both lose it, and retry only after 5 s.
"""

SEND_INTERVAL_S: Final = 0.25
HEADERS_BYTES: Final = 28
"""IPv4 and UDP."""

SMALLER_BYTES: Final = range(1450, 1100, -10)
"""Sizes that are tried with a peer that loses large packets, to tell what the path carries."""

MTU_DISCOVER: Final = 10
DO_NOT_FRAGMENT: Final = 2
REQUEST = b"?"
REPLY = b"!"
SATISFIED = b"="
"""Tells a peer that its answers are no longer needed. Else the peer answers for `PROBE_S`."""


def probe_address(index: int) -> str:
    """Return the address of a node in the probe network, next to those of the tunnels."""
    return f"198.19.{index >> 8}.{index & 255}"


def probe_plan(order: DiagnosisOrder) -> OverlayPlan:
    """Return the probe network's plan on the node of the order."""
    peers = {peer.index: peer.address for peer in order.peers if peer.index != order.own_index}
    return tunnel_ends(order.own_index, peers) | {
        Address("lo", probe_address(order.own_index)),
        *(Route(f"{probe_address(index)}/32", tunnel_address(index), TUNNEL) for index in peers),
    }


class ProbeNetwork:
    """The namespace of the probe network with its socket, for the network thread only."""

    def __init__(
        self,
        host: Netlink,
        order: DiagnosisOrder,
        mtu: int,
        underlay: Netlink | None = None,
        *,
        is_lasting: bool = False,
    ) -> None:
        """Create it; `underlay` is as for `Overlay`.

        Raises:
            OSError: the kernel refused.
        """
        if underlay is None:  # plain networks may ask for more than the default
            _, mtu = tunnel_end(host, order.own_address, order.mtu)
        self.mtu = mtu
        self.max_periods = 1 if underlay is None else ENCRYPTED_PERIODS
        names = LASTING_NETWORKS if is_lasting else PROBE_NETWORKS
        self._overlay = Overlay(host, names[underlay is not None], underlay)
        self.namespace = self._overlay.name
        try:
            self._tunnel = Tunnel(
                vni=LASTING_VNI if is_lasting else PROBE_VNI,
                own_address=order.own_address,
                port=order.data_port,
                mac=tunnel_mac(order.own_index),
                mtu=mtu,
            )
            self.follow(order)
            with namespaces.inside(self._overlay.name):
                self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            self.socket.setblocking(False)  # noqa: FBT003 - the socket's own signature
            self.socket.setsockopt(socket.IPPROTO_IP, MTU_DISCOVER, DO_NOT_FRAGMENT)
            self.socket.bind((probe_address(order.own_index), PORT))
        except BaseException:
            self.remove()
            raise

    def follow(self, order: DiagnosisOrder) -> None:
        """Set up the ways to the peers of an order."""
        self._overlay.apply(probe_plan(order), self._tunnel, strict=False)

    def verify(self) -> bool:
        """Return whether the namespace is unchanged."""
        return self._overlay.verify()

    def close(self) -> None:
        """Close all sockets and leave the namespace in place."""
        self.socket.close()
        self._overlay.close()

    def remove(self) -> None:
        """Remove it."""
        self._overlay.remove()


class ProbeResult(NamedTuple):
    """Which sizes have reached each peer; `extra_s` is the time added for silent ones."""

    peers: tuple[PeerReach, ...]
    extra_s: float


async def try_peers(
    network: ProbeNetwork, order: DiagnosisOrder, rng: random.Random
) -> ProbeResult:
    """Exchange packets with all peers until all paths are proven, or for at least `PROBE_S`."""
    loop = asyncio.get_running_loop()
    peers = {p.index: probe_address(p.index) for p in order.peers if p.index != order.own_index}
    echo = _Echo(peers.values(), network.mtu)
    largest = echo.largest
    transport, _ = await loop.create_datagram_endpoint(lambda: echo, sock=network.socket)
    periods = 1

    async def send_for_a_period() -> None:
        for delay_s in send_delays_s(rng):  # a process that stalls loses no round
            await asyncio.sleep(delay_s)
            for address in peers.values():
                for size in sizes_to_try(network.mtu, largest.get(address, 0)):
                    transport.sendto(REQUEST.ljust(size - HEADERS_BYTES, b"."), (address, PORT))
            await asyncio.sleep(SEND_INTERVAL_S - delay_s)

    async def send() -> None:
        nonlocal periods
        await send_for_a_period()
        while periods < network.max_periods and set(peers.values()) - set(largest):
            periods += 1
            await send_for_a_period()
        echo.is_over.set()

    with contextlib.closing(transport):
        await run_beside(echo.is_over.wait(), send())
    reached = tuple(
        PeerReach(
            index=index,
            has_small=address in largest,
            has_large=largest.get(address, 0) >= network.mtu,
            largest=largest.get(address, 0),
        )
        for index, address in sorted(peers.items())
    )
    return ProbeResult(reached, extra_s=(periods - 1) * PROBE_S)


def send_delays_s(rng: random.Random) -> list[float]:
    """Return, for each round of a period, how long after its start the packets are sent.

    All nodes get the order at once, and a packet makes WireGuard begin or repeat its handshake.
    With a fixed rhythm, two nodes whose handshakes have collided would often collide again.
    """
    rounds = round(PROBE_S / SEND_INTERVAL_S)
    return [rng.uniform(0, SEND_INTERVAL_S) for _ in range(rounds)]


def sizes_to_try(mtu: int, returned: int) -> list[int]:
    """Return the sizes of the next packets to a peer that has returned one of `returned` bytes."""
    sizes = (mtu, *SMALLER_BYTES) if returned else (mtu, HEADERS_BYTES + len(REQUEST))
    return [size for size in sizes if returned < size <= mtu]


class _Echo(asyncio.DatagramProtocol):
    """Answers the peers' packets, and notes the largest of ours that each has returned.

    It sets `is_over` once each peer has returned a packet of `mtu` bytes and needs no more answers.
    """

    def __init__(self, peers: Collection[str], mtu: int) -> None:
        self.largest: dict[str, int] = {}
        self.is_over = asyncio.Event()
        self._mtu = mtu
        self._unproven = set(peers)
        self._asking = set(peers)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)
        self._end_if_proven()

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        peer = addr[0]
        if data[:1] == REQUEST:
            self._transport.sendto(REPLY + data[1:], addr)
        elif data[:1] == REPLY:
            self.largest[peer] = max(self.largest.get(peer, 0), len(data) + HEADERS_BYTES)
            if self.largest[peer] >= self._mtu:
                self._unproven.discard(peer)
                self._transport.sendto(SATISFIED, addr)
        elif data == SATISFIED:
            self._asking.discard(peer)
        self._end_if_proven()

    def _end_if_proven(self) -> None:
        if not self._unproven and not self._asking:
            self.is_over.set()

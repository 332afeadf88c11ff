"""Network statistics of nodes, and the messages with which the leader requests them.

Statistics are not stored. All counters restart at zero when a node recreates its links or rules.
"""

from collections.abc import Iterable, Mapping

import msgspec

from cluster.model.ids import NetworkId
from cluster.model.messages.loop_times import LoopTimes
from cluster.model.spec_struct import ObjectStruct


class Traffic(msgspec.Struct, frozen=True):
    """Traffic of a device, or between the containers of a node and a network."""

    sent_bytes: int = 0
    sent_packets: int = 0
    received_bytes: int = 0
    received_packets: int = 0


class NameCounts(msgspec.Struct, frozen=True, kw_only=True):
    """DNS queries in a network: for `unknown` names, or `failed` at an external resolver."""

    questions: int = 0
    unknown: int = 0
    forwarded: int = 0
    failed: int = 0


class NetworkCounters(msgspec.Struct, frozen=True, kw_only=True):
    """One network on one node; `connections` to virtual IPs are by service name.

    `forged_packets` had a source address that their container or the remote node does not have.
    """

    id: str
    name: str
    traffic: Traffic
    tunnel: Traffic
    connections: Mapping[str, int]
    forged_packets: int
    names: NameCounts = NameCounts()


class NodeCounters(msgspec.Struct, frozen=True, kw_only=True):
    """The counters of a node; `ports` are incoming connections by published port ("8080/tcp").

    `refused_tunnel_packets` came to the tunnels' port from outside the cluster.
    """

    networks: tuple[NetworkCounters, ...]
    ports: Mapping[str, int]
    refused_tunnel_packets: int
    loop_times: LoopTimes | None = None  # of `stack-netd`


class CountersOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node for the counters of a network."""

    id: str
    network_id: NetworkId


class CountersReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A node's counters, with only the requested network; None after an `error`."""

    counters: NodeCounters | None = None
    error: str = ""


def device_traffic(content: bytes) -> dict[str, Traffic]:
    """Return the counters of each device in ``/proc/net/dev``."""
    devices = {}
    for line in content.splitlines()[2:]:
        name, _, numbers = line.partition(b":")
        fields = numbers.split()
        received = fields[:2]  # each half of a line begins with bytes and packets
        sent = fields[8:10]
        devices[name.strip().decode()] = Traffic(*map(int, sent + received))
    return devices


def total_traffic(devices: Iterable[Traffic]) -> Traffic:
    """Return the sum of the counters of devices."""
    return Traffic(*map(sum, zip(*map(msgspec.structs.astuple, devices), strict=True)))

"""Parsing of the kernel's counters."""

from cluster.model.messages.network_counters import Traffic, device_traffic
from cluster.network.kernel.nftables import parse_counters
from cluster.network.kernel_counters import (
    parse_netstat,
    traffic_of,
)

LISTING = """\
table ip stackyard {
\tcounter s_web {
\t\tpackets 12 bytes 720
\t}
\tcounter p_tcp_8080 {
\t\tpackets 0 bytes 0
\t}
}
"""

NETSTAT = """\
TcpExt: SyncookiesSent IPReversePathFilter TCPLoss
TcpExt: 1 7 3
IpExt: InNoRoutes InOctets
IpExt: 0 4096
"""


DEV = """\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    va:     100       1    0    9    0     0          0         0       10       2    0    0    0     0       0          0
    vb:     200       1    0    0    0     0          0         0       20       2    0    0    0     0       0          0
   vx0:5 1 0 0 0 0 0 0 7 2 0 0 0 0 0 0
"""


def test_named_counters_are_parsed() -> None:
    assert parse_counters(LISTING) == {"s_web": 12, "p_tcp_8080": 0}
    assert parse_counters("") == {}


def test_a_value_of_netstat_is_found_by_its_name() -> None:
    assert parse_netstat(NETSTAT, "IPReversePathFilter") == 7
    assert parse_netstat(NETSTAT, "InOctets") == 4096
    assert parse_netstat(NETSTAT, "Nothing") == 0


def test_traffic_is_counted_from_the_containers_side() -> None:
    links = device_traffic(DEV.encode())
    assert traffic_of([links["va"], links["vb"]]) == Traffic(
        sent_bytes=300, sent_packets=2, received_bytes=30, received_packets=4
    )
    assert links["vx0"] == Traffic(
        sent_bytes=7, sent_packets=2, received_bytes=5, received_packets=1
    )

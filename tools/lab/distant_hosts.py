"""Gives the links of a lab the rate and delay of distant data centers.

The rate is a token bucket of the kernel. Not every kernel can delay packets, so a process in the
switch's namespace does: it takes the frames out of a cable and puts them into the switch later.
That process also counts the round trips and the bytes of the distant hosts' TCP connections.
"""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tools.lab.host import ROOT, environment, run
from tools.lab.lab import Lab

_LARGEST_FRAME = 65536
_SIOCETHTOOL = 0x8946
_OFFLOADS = (0x17, 0x1F, 0x24)  # ETHTOOL_STXCSUM, ETHTOOL_STSO, ETHTOOL_SGSO
_PACKET_OUTGOING = 4
_SO_RCVBUFFORCE = 33
_ETHERNET_BYTES = 14
_IPV4 = b"\x08\x00"
_SYN = 0x02


class Traffic(NamedTuple):
    """What the distant hosts have exchanged over TCP and IPv4, without headers."""

    round_trips: int
    sent_bytes: int
    received_bytes: int


class Meter:
    """Reads the counts of the process that carries the frames."""

    def __init__(self, carrying: subprocess.Popen[bytes]) -> None:
        self._carrying = carrying

    def take(self) -> Traffic:
        """Return the traffic since the last call."""
        assert self._carrying.stdin is not None
        assert self._carrying.stdout is not None
        self._carrying.stdin.write(b"\n")
        self._carrying.stdin.flush()
        return Traffic(*map(int, self._carrying.stdout.readline().split()))


class TurnCounter:
    """Counts round trips as the longest chain of frames in which each may answer the one before.

    A frame of a distant host has the turn after the highest that has reached it, and a frame for
    it has the highest turn that has reached the other side (a Lamport clock). So requests that do
    not wait for each other count once, on one connection or on many. Frames that only acknowledge
    or close are not counted, and so TCP's slow start is not.
    """

    def __init__(self) -> None:
        self._first = 0
        self._at_host = 0
        self._at_switch = 0
        self._sent_bytes = 0
        self._received_bytes = 0

    def depart(self, frame: bytes, *, is_from_host: bool) -> int:
        """Count a frame that enters a cable, and return its turn; 0 is none."""
        if frame[12:_ETHERNET_BYTES] != _IPV4 or frame[_ETHERNET_BYTES + 9] != socket.IPPROTO_TCP:
            return 0
        version_and_length, _, packet_bytes = struct.unpack_from("!BBH", frame, _ETHERNET_BYTES)
        ip_bytes = (version_and_length & 0x0F) * 4
        offset, flags = struct.unpack_from("BB", frame, _ETHERNET_BYTES + ip_bytes + 12)
        data_bytes = packet_bytes - ip_bytes - (offset >> 4) * 4
        if not data_bytes and not flags & _SYN:
            return 0
        if is_from_host:
            self._sent_bytes += data_bytes
            return self._at_host + 1
        self._received_bytes += data_bytes
        return self._at_switch

    def arrive(self, turn: int, *, is_from_host: bool) -> None:
        """Note that a frame of this turn has left its cable."""
        if is_from_host:
            self._at_switch = max(self._at_switch, turn)
        else:
            self._at_host = max(self._at_host, turn)

    def take(self) -> Traffic:
        """Return the counts, and begin anew above the turns of all frames that are under way."""
        traffic = Traffic(self._at_host - self._first, self._sent_bytes, self._received_bytes)
        self._first = self._at_host + 1
        self._at_host = self._first
        self._at_switch = self._first
        self._sent_bytes = 0
        self._received_bytes = 0
        return traffic


@contextlib.contextmanager
def distant_hosts(
    lab: Lab, hosts: Sequence[int], *, rate: str = "10mbit", delay_s: float = 0.05
) -> Iterator[Meter]:
    """Slow down and delay what hosts send and get.

    Args:
        lab: theirs.
        hosts: which.
        rate: of each cable, in the words of tc(8).
        delay_s: of each cable, each way: an answer from another slow host takes four times as long.
    """
    switch = lab.switch.name
    inside = ["ip", "netns", "exec"]
    relay = [sys.executable, "-m", "tools.lab.distant_hosts"]
    variables = environment() | {"PYTHONPATH": str(ROOT)}
    names = [lab.host(host).name for host in hosts]
    bucket = ["root", "tbf", "rate", rate, "burst", "64k", "latency", "200ms"]
    for sender in lab.hosts():  # also the near ones: their frames are carried too
        run(*inside, sender.label, *relay, "whole-frames", env=variables)
    for host in hosts:
        run("tc", "-n", lab.host(host).label, "qdisc", "add", "dev", "eth0", *bucket)
    for name in names:
        ends = [f"{name}-far", "type", "veth", "peer", "name", f"{name}-near"]
        run("ip", "-n", switch, "link", "add", *ends)
        for end in ("far", "near"):
            run("ip", "-n", switch, "link", "set", f"{name}-{end}", "up")
        run("tc", "-n", switch, "qdisc", "add", "dev", f"{name}-far", *bucket)
    command = [*inside, switch, *relay, str(delay_s), *names]
    carrying = subprocess.Popen(
        command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert carrying.stdout is not None
    carrying.stdout.readline()  # it is ready
    for name in names:
        run("ip", "-n", switch, "link", "set", name, "nomaster")
        run("ip", "-n", switch, "link", "set", f"{name}-far", "master", "bridge")
    try:
        yield Meter(carrying)
    finally:
        carrying.kill()
        carrying.communicate()
        for host, name in zip(hosts, names, strict=True):
            run("ip", "-n", switch, "link", "delete", f"{name}-far", check=False)
            run("ip", "-n", switch, "link", "set", name, "master", "bridge", check=False)
            label = lab.host(host).label
            run("tc", "-n", label, "qdisc", "delete", "dev", "eth0", "root", check=False)


def carry(delay_s: float, names: Sequence[str]) -> None:
    """Carry frames between each cable and its place in the switch until standard input ends.

    Each line on standard input is answered with the `Traffic` since the line before.
    """
    other: dict[socket.socket, socket.socket] = {}
    of_hosts: set[socket.socket] = set()
    for name in names:
        ends = []
        for device in (name, f"{name}-near"):
            end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))  # ETH_P_ALL
            end.bind((device, 0))
            end.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 16 << 20)
            ends.append(end)
        other[ends[0]] = ends[1]
        other[ends[1]] = ends[0]
        of_hosts.add(ends[0])
    print("ready", flush=True)
    waiting: list[tuple[float, int, socket.socket, bytes, int]] = []
    numbers = itertools.count()
    counter = TurnCounter()
    while True:
        pause_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        for end in select.select([sys.stdin, *other], [], [], pause_s)[0]:
            if end is sys.stdin:
                if not sys.stdin.readline():
                    return
                print(*counter.take(), flush=True)
                continue
            frame, origin = end.recvfrom(_LARGEST_FRAME)
            if origin[2] != _PACKET_OUTGOING:  # else it is what was put there
                moment_s = time.monotonic() + delay_s
                turn = counter.depart(frame, is_from_host=end in of_hosts)
                heapq.heappush(waiting, (moment_s, next(numbers), end, frame, turn))
        while waiting and waiting[0][0] <= time.monotonic():
            _, _, end, frame, turn = heapq.heappop(waiting)
            counter.arrive(turn, is_from_host=end in of_hosts)
            with contextlib.suppress(OSError):  # a cable that is pulled out
                other[end].send(frame)


def send_whole_frames() -> None:
    """Have this host's card get frames as they are on a cable: with checksums, and not too large."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        for command in _OFFLOADS:
            value = (ctypes.c_uint32 * 2)(command, 0)
            request = struct.pack("16sP", b"eth0", ctypes.addressof(value))
            fcntl.ioctl(any_socket, _SIOCETHTOOL, request)


if __name__ == "__main__":
    if sys.argv[1] == "whole-frames":
        send_whole_frames()
    else:
        carry(float(sys.argv[1]), sys.argv[2:])

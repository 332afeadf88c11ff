"""Gives the links of a lab the rate and delay of distant data centers.

The rate is a token bucket of the kernel. Not every kernel can delay packets, so a process in the
switch's namespace does: it takes the frames out of a cable and puts them into the switch later.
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

from tools.lab.host import ROOT, environment, run
from tools.lab.lab import Lab

_LARGEST_FRAME = 65536
_SIOCETHTOOL = 0x8946
_OFFLOADS = (0x17, 0x1F, 0x24)  # ETHTOOL_STXCSUM, ETHTOOL_STSO, ETHTOOL_SGSO
_PACKET_OUTGOING = 4
_SO_RCVBUFFORCE = 33


@contextlib.contextmanager
def distant_hosts(
    lab: Lab, hosts: Sequence[int], *, rate: str = "10mbit", delay_s: float = 0.05
) -> Iterator[None]:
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
    carrying = subprocess.Popen(command, env=variables, stdout=subprocess.PIPE)
    assert carrying.stdout is not None
    carrying.stdout.readline()  # it is ready
    for name in names:
        run("ip", "-n", switch, "link", "set", name, "nomaster")
        run("ip", "-n", switch, "link", "set", f"{name}-far", "master", "bridge")
    try:
        yield
    finally:
        carrying.kill()
        carrying.wait()
        carrying.stdout.close()
        for host, name in zip(hosts, names, strict=True):
            run("ip", "-n", switch, "link", "delete", f"{name}-far", check=False)
            run("ip", "-n", switch, "link", "set", name, "master", "bridge", check=False)
            label = lab.host(host).label
            run("tc", "-n", label, "qdisc", "delete", "dev", "eth0", "root", check=False)


def carry(delay_s: float, names: Sequence[str]) -> None:
    """Carry frames between each cable and its place in the switch until killed."""
    other: dict[socket.socket, socket.socket] = {}
    for name in names:
        ends = []
        for device in (name, f"{name}-near"):
            end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))  # ETH_P_ALL
            end.bind((device, 0))
            end.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 16 << 20)
            ends.append(end)
        other[ends[0]] = ends[1]
        other[ends[1]] = ends[0]
    print("ready", flush=True)
    waiting: list[tuple[float, int, socket.socket, bytes]] = []
    numbers = itertools.count()
    while True:
        pause_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        for end in select.select(list(other), [], [], pause_s)[0]:
            frame, origin = end.recvfrom(_LARGEST_FRAME)
            if origin[2] != _PACKET_OUTGOING:  # else it is what was put there
                moment_s = time.monotonic() + delay_s
                heapq.heappush(waiting, (moment_s, next(numbers), other[end], frame))
        while waiting and waiting[0][0] <= time.monotonic():
            _, _, end, frame = heapq.heappop(waiting)
            with contextlib.suppress(OSError):  # a cable that is pulled out
                end.send(frame)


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

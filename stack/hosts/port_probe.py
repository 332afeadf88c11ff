"""Runs on several hosts at once, and finds out which packets from the others arrive.

`stack.hosts.ports` sends this file to the hosts, so it imports only the standard library. A port is
written like "4789/udp", and an address with a port like "10.0.0.2 4789/udp".

The argument is a JSON object with these members:

- ``own``: this host's address; ``is_node``: whether it is a node already.
- ``word``: a random text that marks the packets of this check.
- ``ports``: the ports to listen on; ``senders``: the addresses to wait for.
- ``targets``: the addresses with ports to send to; ``seconds``: the time limit.

It prints a JSON object too:

- ``busy``: the ports that another program uses.
- ``connected``: the TCP targets that have accepted a connection.
- ``heard``: the senders whose packets have arrived, each with the port.
- ``seen``: for each sender with a UDP port, the source address that its packet had on the link,
  before any firewall of this host. A different address means NAT.
"""

import contextlib
import ctypes
import errno
import json
import select
import socket
import struct
import sys
import time
from typing import Any, NamedTuple

_SO_ATTACH_FILTER = 26
_ROUND_S = 0.2
_LAST_ROUNDS = 3
"""Sending goes on after all has arrived here, as the others may have missed the first packets."""

_BACKLOG = 1024
"""All other hosts may connect at the same moment."""

_PACKET_BYTES = 256
"""More than any packet of this check has, including its headers."""

_UDP_HEADER_BYTES = 8
_BPF_LOAD_WORD = 0x20
_BPF_JUMP_IF_EQUAL = 0x15
_BPF_RETURN = 0x06


class _IpVersion(NamedTuple):
    """How the packets of a version of IP look on the link."""

    ether_type: int
    header_bytes: int
    source: slice  # the place of the sender's address in the header


_IP_VERSIONS = {
    socket.AF_INET: _IpVersion(ether_type=0x0800, header_bytes=20, source=slice(12, 16)),
    socket.AF_INET6: _IpVersion(ether_type=0x86DD, header_bytes=40, source=slice(8, 24)),
}


class Probe:
    """The sockets of one host, and what has arrived."""

    def __init__(self, order: dict[str, Any]) -> None:
        """Listen on the ports that are free."""
        self._order = order
        self._family = socket.AF_INET6 if ":" in order["own"] else socket.AF_INET
        self._ip = _IP_VERSIONS[self._family]
        self._readers: dict[socket.socket, str] = {}  # each with its port, or "link"
        self._calls: dict[socket.socket, str] = {}  # TCP connections under way, with their targets
        self._busy: list[str] = []
        self._connected: set[str] = set()
        self._heard: set[str] = set()
        self._seen: dict[str, str] = {}
        for port in order["ports"]:
            try:
                self._readers[self._socket(port, _number_of(port))] = port
            except OSError:
                self._busy.append(port)
        self._readers[self._link_socket()] = "link"

    def run(self) -> dict[str, Any]:
        """Send and listen until all has arrived, or the time is over."""
        ports = [port for port in self._order["ports"] if "udp" in port or port not in self._busy]
        awaited = {f"{sender} {port}" for sender in self._order["senders"] for port in ports}
        tcp_targets = {target for target in self._order["targets"] if "tcp" in target}
        rounds_left = _LAST_ROUNDS
        end = time.monotonic() + self._order["seconds"]
        while rounds_left and time.monotonic() < end:
            if awaited <= self._heard and tcp_targets <= self._connected:
                rounds_left -= 1
            for target in set(self._order["targets"]) - self._connected - {*self._calls.values()}:
                with contextlib.suppress(OSError):
                    self._send(target)
            self._listen(time.monotonic() + _ROUND_S)
        found = {"busy": self._busy, "connected": [*self._connected], "heard": [*self._heard]}
        return {**found, "seen": self._seen}

    def _socket(self, port: str, number: int = 0) -> socket.socket:
        is_tcp = "tcp" in port
        made = socket.socket(self._family, socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, is_tcp)
        made.settimeout(0)
        try:
            made.bind((self._order["own"], number))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                raise
            made.bind(("", number))  # a router has the address, and forwards it
        if is_tcp and number:
            made.listen(_BACKLOG)
        return made

    def _link_socket(self) -> socket.socket:
        """A socket for the packets with the word as they arrive, before any firewall."""
        link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(self._ip.ether_type))
        word = int.from_bytes(self._order["word"][:4].encode(), "big")  # BPF compares four bytes
        # Classic BPF. Each line has an operation, the lines to skip if true and if false, a value.
        lines = (
            (_BPF_LOAD_WORD, 0, 0, self._ip.header_bytes + _UDP_HEADER_BYTES),
            (_BPF_JUMP_IF_EQUAL, 0, 1, word),
            (_BPF_RETURN, 0, 0, _PACKET_BYTES),
            (_BPF_RETURN, 0, 0, 0),  # drops the packet
        )
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in lines))
        program = struct.pack("HP", len(lines), ctypes.addressof(code))
        link.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
        return link

    def _send(self, target: str) -> None:
        address, port = target.split()
        sender = self._socket(port)
        to = (address, _number_of(port))
        if "tcp" in port:
            sender.connect_ex(to)
            self._calls[sender] = target
        else:
            with sender:
                sender.sendto(f"{self._order['word']} {self._order['own']} {port}".encode(), to)

    def _listen(self, end: float) -> None:
        while (left_s := end - time.monotonic()) > 0:
            readable, writable, _ = select.select(self._readers, self._calls, [], left_s)
            for call in writable:
                target = self._calls.pop(call)
                with call, contextlib.suppress(OSError):
                    call.getpeername()  # fails unless it is connected
                    self._connected.add(target)
            for reader in readable:
                with contextlib.suppress(OSError):
                    self._receive(reader, self._readers[reader])

    def _receive(self, reader: socket.socket, port: str) -> None:
        if "tcp" in port:
            connection, (source, *_) = reader.accept()
            connection.close()
            self._heard.add(f"{source} {port}")
            return
        data = reader.recv(_PACKET_BYTES)
        text = data.partition(f"{self._order['word']} ".encode())[2].decode(errors="replace")
        if port == "link":
            self._seen[text] = socket.inet_ntop(self._family, data[self._ip.source])
        # A node drops packets of hosts that have not joined yet. On a node, a packet therefore
        # counts as heard once it is seen on the link.
        if port != "link" or self._order["is_node"]:
            self._heard.add(text)


def _number_of(port: str) -> int:
    return int(port.partition("/")[0])


if __name__ == "__main__":
    json.dump(Probe(json.loads(sys.argv[1])).run(), sys.stdout)

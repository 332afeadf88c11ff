"""Runs on several hosts at once, and finds out which packets of the others arrive.

`stack.hosts.ports` sends this text to the hosts, so it imports only the standard library. Its
argument is JSON: ``own`` address, ``is_node``, a ``word`` that marks the packets, ``ports`` to
bind, ``targets`` to send to, ``senders`` to wait for, and ``seconds``. It prints the ports that are
``busy``, the targets ``connected`` to, what it has ``heard``, and the sources of what was ``seen``
on the link.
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
from typing import Any

_SO_ATTACH_FILTER = 26
_ROUND_S = 0.2
_LAST_ROUNDS = 3
"""A host that was heard listens by then, but may have missed the packets so far."""


class Probe:
    """The sockets of one host, and what has arrived."""

    def __init__(self, order: dict[str, Any]) -> None:
        """Listen on the ports that are free."""
        self._order = order
        self._family = socket.AF_INET6 if ":" in order["own"] else socket.AF_INET
        self._readers: dict[socket.socket, str] = {}
        self._calls: dict[socket.socket, str] = {}
        self._busy: list[str] = []
        self._connected: set[str] = set()
        self._heard: set[str] = set()
        self._seen: dict[str, str] = {}
        for port in order["ports"]:
            try:
                self._readers[self._socket(port, int(port[:-4]))] = port
            except OSError:
                self._busy.append(port)
        self._readers[self._link()] = "link"

    def run(self) -> dict[str, Any]:
        """Send and listen until all has arrived, or the time is over."""
        ports = [port for port in self._order["ports"] if "udp" in port or port not in self._busy]
        awaited = {f"{sender} {port}" for sender in self._order["senders"] for port in ports}
        calls = {target for target in self._order["targets"] if "tcp" in target}
        rounds_left = _LAST_ROUNDS
        end = time.monotonic() + self._order["seconds"]
        while rounds_left and time.monotonic() < end:
            rounds_left -= awaited <= self._heard and calls <= self._connected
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
            made.listen(1024)
        return made

    def _link(self) -> socket.socket:
        """A socket for the packets with the word as they arrive, before any firewall."""
        protocol, offset = (0x86DD, 48) if self._family == socket.AF_INET6 else (0x0800, 28)
        link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(protocol))
        word = int.from_bytes(self._order["word"][:4].encode(), "big")
        # classic BPF: load four bytes, compare them, take the packet or not
        lines = ((0x20, 0, 0, offset), (0x15, 0, 1, word), (6, 0, 0, 256), (6, 0, 0, 0))
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in lines))
        program = struct.pack("HP", len(lines), ctypes.addressof(code))
        link.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
        return link

    def _send(self, target: str) -> None:
        address, port = target.split()
        sender = self._socket(port)
        to = (address, int(port[:-4]))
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
        data = reader.recv(256)
        text = data.partition(f"{self._order['word']} ".encode())[2].decode(errors="replace")
        if port == "link":
            place = slice(8, 24) if self._family == socket.AF_INET6 else slice(12, 16)
            self._seen[text] = socket.inet_ntop(self._family, data[place])
        if port != "link" or self._order["is_node"]:  # a node itself drops unknown senders
            self._heard.add(text)


if __name__ == "__main__":
    json.dump(Probe(json.loads(sys.argv[1])).run(), sys.stdout)

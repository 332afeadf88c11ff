"""A name server and clients that `scripts/bench/names` runs; standard library only.

serve ADDRESS                      respond to every query with an address that is valid for 60 s,
                                   until standard input ends
ask SERVER NAME SECONDS CLIENTS    send queries, one at a time for each client, and print as JSON the
                                   rate, the median and the 99th percentile in microseconds, and how
                                   many failed; "*" in the name becomes a new number in each query
"""

import json
import os
import random
import select
import socket
import struct
import sys
import threading
import time

LIMIT_S = 5.0
ADDRESS = socket.inet_aton("192.0.2.80")
RECORD = b"\xc0\x0c" + struct.pack("!HHIH", 1, 1, 60, 4) + ADDRESS


def serve(address: str) -> None:
    """Respond until standard input ends."""
    threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0)), daemon=True).start()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        print("ready", flush=True)
        while True:
            query, client = server.recvfrom(4096)
            end = query.index(b"\0", 12) + 5
            header = query[:2] + struct.pack("!5H", 0x8180, 1, 1, 0, 0)
            server.sendto(header + query[12:end] + RECORD, client)


class Client:
    """A socket with one query on its way."""

    def __init__(self, server: str, name: str) -> None:
        """Connect."""
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.connect((server, 53))
        self._name = name
        self.sent_at = 0.0
        self._identifier = b""

    def send(self) -> None:
        """Send a query."""
        name = self._name.replace("*", f"n{random.getrandbits(48):x}")
        self._identifier = random.randbytes(2)
        labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
        header = self._identifier + struct.pack("!5H", 0x100, 1, 0, 0, 0)
        self.sent_at = time.perf_counter()
        self.socket.send(header + labels + b"\0" + struct.pack("!HH", 1, 1))

    def receive(self) -> float | None:
        """Return how long the response took; None for one without an address."""
        try:
            response = self.socket.recv(4096)
        except OSError:
            return None
        took_s = time.perf_counter() - self.sent_at
        is_good = response[:2] == self._identifier and response[6:8] != b"\0\0"
        return took_s if is_good else None


def ask(server: str, name: str, seconds: float, count: int) -> None:
    """Measure."""
    clients: dict[int, Client] = {}
    for _ in range(count):
        client = Client(server, name)
        clients[client.socket.fileno()] = client
    poll = select.epoll()
    for number, client in clients.items():
        poll.register(number, select.EPOLLIN)
        client.send()
    times: list[float] = []
    failed = 0
    began = time.perf_counter()
    while (now := time.perf_counter()) < began + seconds:
        ready = poll.poll(LIMIT_S)
        for number, _ in ready:
            took_s = clients[number].receive()
            if took_s is None:
                failed += 1
            else:
                times.append(took_s)
            clients[number].send()
        if not ready:  # all queries were lost
            failed += count
            for client in clients.values():
                client.send()
    times.sort()
    print(
        json.dumps(
            {
                "rate": len(times) / (now - began),
                "median_us": 1e6 * times[len(times) // 2] if times else None,
                "p99_us": 1e6 * times[len(times) * 99 // 100] if times else None,
                "failed": failed,
            }
        )
    )


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(sys.argv[2])
    else:
        ask(sys.argv[2], sys.argv[3], float(sys.argv[4]), int(sys.argv[5]))

"""Requests the site's pages over HTTPS at a fixed rate. `tools.visitors.traffic` runs it.

    visitor.py CERTIFICATE DOMAIN PORT ADDRESS...

Each line of its input sets the requests per second, and the end of the input ends it. It prints a
line of JSON for each request. No request waits for an earlier one, and none is sent twice. Like a
load balancer, it takes the addresses in turn, and passes over one that accepts no connection.
"""

import http.client
import itertools
import json
import os
import select
import socket
import ssl
import sys
import threading
import time
from contextlib import closing, suppress
from http import HTTPStatus

PATIENCE_S = 30
"""A request that gets no answer in this time has failed."""
CONNECT_LIMIT_S = 3
KINDS = ("page", "read", "page", "write")
"""These are four, so that each kind meets each of three servers and replicas."""


class Visitor:
    def __init__(self, certificate: str, domain: str, port: str, *addresses: str) -> None:
        self._tls = ssl.create_default_context(cafile=certificate)
        self._domain = domain
        self._servers = [(address, int(port)) for address in addresses]

    def visit(self, number: int) -> None:
        kind = KINDS[number % len(KINDS)]
        record = {"number": number, "kind": kind, "sent_s": time.monotonic()}
        try:
            record |= self._request(number, kind)
        except (OSError, http.client.HTTPException) as error:
            record["error"] = type(error).__name__
        record["ended_s"] = time.monotonic()
        os.write(sys.stdout.fileno(), f"{json.dumps(record)}\n".encode())

    def _request(self, number: int, kind: str) -> dict[str, str]:
        with closing(http.client.HTTPConnection(self._domain)) as connection:
            plain = self._connect(number)
            plain.settimeout(PATIENCE_S)
            connection.sock = self._tls.wrap_socket(plain, server_hostname=self._domain)
            if kind == "write":
                connection.request("POST", f"/orders/{number}")
            else:
                connection.request("GET", "/orders" if kind == "read" else "/about")
            response = connection.getresponse()
            response.read()
        if response.status != HTTPStatus.OK or "X-Release" not in response.headers:
            return {"error": f"status {response.status}"}
        return {"release": response.headers["X-Release"]}

    def _connect(self, number: int) -> socket.socket:
        first = number % len(self._servers)
        for server in self._servers[first:] + self._servers[:first]:
            with suppress(OSError):
                return socket.create_connection(server, CONNECT_LIMIT_S)
        raise ConnectionError


def main() -> None:
    visitor = Visitor(*sys.argv[1:])
    rates = sys.stdin.buffer.raw  # select does not see what a buffer holds
    rate = float(rates.readline())
    due_s = time.monotonic()
    for number in itertools.count():
        threading.Thread(target=visitor.visit, args=[number]).start()
        due_s += 1 / rate
        while select.select([rates], [], [], max(0, due_s - time.monotonic()))[0]:
            line = rates.readline()
            if not line:
                return
            rate = float(line)


if __name__ == "__main__":
    main()

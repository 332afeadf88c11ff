"""Requests the site's pages over HTTPS at a fixed rate. `tools.visitors.traffic` runs it.

    visitor.py [--balance] CERTIFICATE DOMAIN PORT ADDRESS...

Each line of its input sets the requests per second, and the end of the input ends it. It prints a
line of JSON for each request. No request waits for an earlier one, and none is sent twice. Like a
load balancer, it takes the addresses in turn, and passes over one that accepts no connection.
With `--balance` it also checks each address as the guide's load balancer does.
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
from collections.abc import Sequence
from contextlib import closing, suppress
from http import HTTPStatus

PATIENCE_S = 30
"""A request that gets no answer in this time has failed."""
CONNECT_LIMIT_S = 3
KINDS = ("page", "read", "page", "write")
"""These are four, so that each kind meets each of three servers and replicas."""
CHECK_PATH = "/.well-known/stackyard-node"
CHECK_S = 2
"""The interval and the timeout of the balancer's check."""
CHECKS_TO_CHANGE = 2


class Rotation:
    """Says which addresses get requests, from the results of their checks."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._is_in = dict.fromkeys(addresses, True)
        self._contrary_checks = dict.fromkeys(addresses, 0)

    def note(self, address: str, *, has_passed: bool) -> None:
        """Take an address out, or back in, after enough such results in a row."""
        if has_passed == self._is_in[address]:
            self._contrary_checks[address] = 0
            return
        self._contrary_checks[address] += 1
        if self._contrary_checks[address] == CHECKS_TO_CHANGE:
            self._is_in[address] = has_passed
            self._contrary_checks[address] = 0

    def addresses(self) -> list[str]:
        """Return the addresses that pass their checks, or all if none does."""
        return [address for address, is_in in self._is_in.items() if is_in] or list(self._is_in)


class Visitor:
    def __init__(self, certificate: str, domain: str, port: str, *addresses: str) -> None:
        self._tls = ssl.create_default_context(cafile=certificate)
        self._domain = domain
        self._port = int(port)
        self._rotation = Rotation(addresses)

    def start_checks(self) -> None:
        for address in self._rotation.addresses():
            threading.Thread(target=self._keep_checking, args=[address], daemon=True).start()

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
        addresses = self._rotation.addresses()
        # With two addresses, the plain number would send all reads and writes to the same one.
        turn = number if len(addresses) % 2 else number + number // len(KINDS)
        first = turn % len(addresses)
        for address in addresses[first:] + addresses[:first]:
            with suppress(OSError):
                return socket.create_connection((address, self._port), CONNECT_LIMIT_S)
        raise ConnectionError

    def _keep_checking(self, address: str) -> None:
        while True:
            due_s = time.monotonic() + CHECK_S
            has_passed = _passes_check(address) and time.monotonic() <= due_s
            self._rotation.note(address, has_passed=has_passed)
            time.sleep(max(0, due_s - time.monotonic()))


def _passes_check(address: str) -> bool:
    try:
        with closing(http.client.HTTPConnection(address, timeout=CHECK_S)) as connection:
            connection.request("GET", CHECK_PATH)
            return connection.getresponse().status == HTTPStatus.OK
    except OSError, http.client.HTTPException:
        return False


def main() -> None:
    arguments = [argument for argument in sys.argv[1:] if argument != "--balance"]
    visitor = Visitor(*arguments)
    if "--balance" in sys.argv:
        visitor.start_checks()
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

"""Counts how often the client waits for a server, which decides its speed from far away."""

import socket

import pytest

from stack.engine import connection


class RoundTrips:
    """The first lines of the requests of each round trip, on all connections but streams."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.trips: list[list[str]] = []
        exchange_all = connection.exchange_all

        def noting(opened: socket.socket, messages):
            self.trips.append([f"{message.method} {message.target}" for message in messages])
            return exchange_all(opened, messages)

        monkeypatch.setattr(connection, "exchange_all", noting)

    def taken(self) -> list[list[str]]:
        """Return the round trips since the last call."""
        trips = self.trips
        self.trips = []
        return trips

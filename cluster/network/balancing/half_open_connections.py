"""Finds out from conntrack when a task that is to stop has no half-open TCP connections left.

`balancer` and `ingress` report which tasks get no new connections, `netd_process` polls for those
that still have half-open ones. Conntrack has recorded the task for such a connection. If its SYN
was lost, the client resends it after a second, and the kernel forwards it to the same task, which
may have closed its port by then. So before the task stops, each such connection is either
established, or deleted from conntrack, so that the client's next SYN is balanced again.

A task is withdrawn from the moment at which it gets no new connections.
"""

import time
from collections.abc import Callable, Iterable
from typing import Final

from cluster.model.networks.network_view import TaskEndpoint
from cluster.network.kernel.conntrack import SYN_SENT, Connection, Conntrack

POLL_INTERVAL_S: Final = 0.1
"""A SYN without a SYN-ACK between two polls counts as lost."""

TIMEOUT_S: Final = 1.5
"""Timeout of a handshake after the SYN-ACK: the client may have to resend a packet."""


class HalfOpenConnections:
    """The tasks that were withdrawn from one balancer and may still get connections."""

    def __init__(
        self, conntrack: Conntrack, *, monotonic_s: Callable[[], float] = time.monotonic
    ) -> None:
        """Start without tasks; `conntrack` is that of the balancer's namespace."""
        self.tasks: dict[str, TaskEndpoint] = {}  # by address
        self._replaced: set[str] = set()  # addresses that had another task in the last view
        self.handed_on: set[str] = set()  # shared addresses whose task has left with this view
        self._conntrack = conntrack
        self._monotonic_s = monotonic_s
        self._withdrawn: dict[str, float] = {}  # deadlines, by address
        self._unanswered: set[bytes] = set()  # at the last poll
        self._polled_at: float | None = None

    def follow(self, tasks: Iterable[TaskEndpoint]) -> bool:
        """Use the tasks of a new view, and withdraw those that have stopped serving.

        Returns:
            Whether there may be connections to tasks that ended or were withdrawn.
        """
        before = self.tasks
        self.tasks = {task.address: task for task in tasks}
        ids = {address: task.task_id for address, task in self.tasks.items()}
        ended = {address for address, task in before.items() if ids.get(address) != task.task_id}
        self._replaced = ended & ids.keys()
        self.handed_on = {address for address in ended if before[address].shares_address}
        paused = {
            address
            for address, task in before.items()
            if address in ids and _is_paused(task, self.tasks[address])
        }
        self.withdraw(paused)
        # With no earlier view, tasks may have ended before this process started.
        return bool(ended or paused) or not before

    def is_serving(self, address: str) -> bool:
        """Whether a task gets new connections."""
        return self.tasks[address].state == "serving"

    def has_ended(self, address: str) -> bool:
        """Whether an address has no task now, or has got another task with the last view."""
        return address not in self.tasks or address in self._replaced

    def withdraw(self, addresses: Iterable[str]) -> None:
        """Add tasks that get no new connections from now on."""
        until = self._monotonic_s() + TIMEOUT_S
        self._withdrawn.update(dict.fromkeys(addresses, until))

    def poll(self) -> frozenset[str]:
        """Delete lost connections and return the withdrawn tasks that still have half-open ones.

        Several callers may poll at once: connections are read at most once in `POLL_INTERVAL_S`, as
        a SYN-ACK needs that time.
        """
        now = self._monotonic_s()
        if self._polled_at is not None and now - self._polled_at < POLL_INTERVAL_S:
            return frozenset(self._withdrawn)
        self._polled_at = now
        # After the timeout an unanswered SYN counts as lost, however few polls there were: on a
        # busy machine the network thread may be late.
        overdue = {a for a, until in self._withdrawn.items() if until <= now}
        before = self._unanswered
        self._unanswered = set()
        if not self._withdrawn or not self._conntrack.count():
            self._withdrawn = {}
            return frozenset()
        found = [c for c in self._conntrack.half_open() if c.reply_source in self._withdrawn]
        unanswered = {_key(c): c.reply_source for c in found if c.state == SYN_SENT}
        lost = {key for key, task in unanswered.items() if key in before or task in overdue}
        self._unanswered = unanswered.keys() - lost
        for connection in found:
            if _key(connection) in lost:
                self._conntrack.delete(connection)
        opening = {c.reply_source for c in found if _key(c) not in lost} - overdue
        self._withdrawn = {a: until for a, until in self._withdrawn.items() if a in opening}
        return frozenset(self._withdrawn)


def _is_paused(before: TaskEndpoint, now: TaskEndpoint) -> bool:
    """Whether a task has ceased to serve, or to be the last resort of its service."""
    was_dropped = before.is_fallback and not now.is_fallback
    return now.state != "serving" and (before.state == "serving" or was_dropped)


def _key(connection: Connection) -> bytes:
    return connection.tuple_bytes + connection.zone

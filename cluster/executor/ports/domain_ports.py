"""Runs `port_check` on the container of a task, and leaves out the results that are uncertain."""

import asyncio
import contextlib
import time
from ipaddress import IPv4Address

from cluster.engine.engine import Engine
from cluster.engine.freezes import engine_time_s, freezes
from cluster.errors import ClusterError
from cluster.executor.observed_container import visited_address
from cluster.executor.ports.port_check import PortCheck, may_hide_listeners
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import Checks


class DomainPorts:
    """The ports of one task's domains, or those of a backend."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._checks: dict[bool, PortCheck | None] = {}  # by `Checks.is_backend`, which may change
        self._may_hide_listeners: bool | None = None  # known once a port was closed
        self._looked_at_s = engine_time_s()
        self._frozen_s = 0.0

    async def states(self, container: ObservedContainer, checks: Checks) -> list[PortState]:
        """Return the states of the ports, as far as they can be known."""
        check = self._checks.get(checks.is_backend) or await self._new_check(container, checks)
        self._checks[checks.is_backend] = check
        if check is None:
            return []
        pid = container.pid
        now_s = self._advance_clock(container)
        try:
            states = await asyncio.to_thread(check.look, pid, checks.ports, now_s)
        except OSError as error:
            if error.filename is None:  # the kernel cannot list sockets
                return []
            return [PortState(port, is_open=False) for port in checks.ports]  # it has just ended
        # A port that has answered before has shown that its listener can be seen.
        certain = [state for state in states if state.is_open or state.port in checks.awaited_ports]
        if certain != states and await self._may_hide(container):
            return certain
        return states

    def _advance_clock(self, container: ObservedContainer) -> float:
        """Return the time on a clock that stands still while a backup has frozen the container."""
        now_s = engine_time_s()
        self._frozen_s += freezes.frozen_s(container.container_id, self._looked_at_s, now_s)
        self._looked_at_s = now_s
        return time.monotonic() - self._frozen_s

    async def _new_check(self, container: ObservedContainer, checks: Checks) -> PortCheck | None:
        """Return a check; None if the task has no address at which it is reached."""
        with contextlib.suppress(ClusterError):
            inspected = await self._engine.inspect(container.container_id)
            # In its host's network, a backend would show the ports of other programs.
            if checks.is_backend and inspected["HostConfig"].get("NetworkMode") != "host":
                return PortCheck(
                    None, [mount["Destination"] for mount in inspected["Mounts"] or ()]
                )
            if address := visited_address(inspected):
                return PortCheck(IPv4Address(address))
        return None

    async def _may_hide(self, container: ObservedContainer) -> bool:
        if self._may_hide_listeners is None:
            try:
                inspected = await self._engine.inspect(container.container_id)
            except ClusterError:
                return False
            self._may_hide_listeners = may_hide_listeners(inspected)
        return self._may_hide_listeners

"""Runs the doctor's checks on this node, and reads the traffic counters of its networks.

This module matches text of the kernel.
"""

import asyncio
import contextlib
import os
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from cluster.dispatcher.host_check import connection_error, host_responds
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.executor.disks import engine_directories, measure, nearly_full
from cluster.features.doctor.node.disk_survey import DiskSurvey
from cluster.features.doctor.node.reboots import reboot_reason
from cluster.features.interface import NodeContext
from cluster.model.images.pull_registry import is_distrusted
from cluster.model.messages.diagnosis import (
    DiagnosisOrder,
    NetworkDiagnosis,
    NodeDiagnosis,
    TaskLimits,
)
from cluster.model.messages.network_counters import CountersOrder, CountersReport
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import LINK_PORT
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.well_known import SERVICE_ID_LABEL

COUNTERS_TIMEOUT_S: Final = 8.0
"""Less than the leader waits, so that it gets the reason for missing counters."""

ENGINE_TIMEOUT_S: Final = 15.0
NETWORKS_TIMEOUT_S: Final = 25.0
"""Both suffice for a slow node. The leader waits longer, so that it learns which program hangs."""

LIMITS_TIMEOUT_S: Final = 4.0
"""The other checks take as long; a node with very many tasks reports on some of them."""


class NodeChecks:
    """The checks of one node."""

    def __init__(self, node: NodeContext, survey: DiskSurvey) -> None:
        self._node = node
        self._survey = survey
        self._running = asyncio.Lock()  # stack-netd runs one diagnosis at a time
        self._engine_directories: tuple[str, ...] = ()  # they also name disks while it is down
        self._is_registry_distrusted = False

    async def run(self, order: DiagnosisOrder) -> NodeDiagnosis:
        """Check the engine, the disks, the kernel, the limits of tasks and the networks."""
        node = self._node
        is_engine_slow = False
        async with self._running, TaskGroup() as group:
            network = group.create_task(
                diagnose(order, node.network_process, node.clock, node.way_to)
            )
            limits = group.create_task(task_limits(node.engine))
            try:
                async with asyncio.timeout(ENGINE_TIMEOUT_S):
                    engine_error = await self._check_engine()
            except TimeoutError:
                engine_error = f"the Docker Engine did not respond within {ENGINE_TIMEOUT_S:.0f} s"
                is_engine_slow = True
            directories = [*self._engine_directories, str(node.directories.tasks)]
            disks = await asyncio.to_thread(measure, directories)
            filling = await self._survey.filling_disks(disks, self._engine_directories)
            reason = await asyncio.to_thread(reboot_reason, Path("/"), os.uname().release)
        return replace(
            _answered(network.result(), node.clock.now()),
            is_engine_slow=is_engine_slow,
            engine_error=engine_error,
            is_registry_distrusted=self._is_registry_distrusted,
            volumes_error=node.volume_reports.error,
            limits=limits.result(),
            full_disks={disk.directory: disk.free_bytes for disk in nearly_full(disks)},
            filling_disks=filling,
            asides=self._survey.asides,
            reboot_reason=reason,
        )

    async def _check_engine(self) -> str:
        """Note the engine's settings; return why it does not respond, or else ""."""
        try:
            info = await self._node.engine.info()
        except ClusterError as error:
            return str(error)
        self._engine_directories = engine_directories(info)
        self._is_registry_distrusted = is_distrusted(info)
        return ""


def _answered(diagnosis: NodeDiagnosis, now: Timestamp) -> NodeDiagnosis:
    """Return a diagnosis of the networks that has waited until `now` for the other checks."""
    network = diagnosis.network
    if network is not None:
        after_s = network.delays.after_s + (now - diagnosis.answered_at) / SECOND_NS
        network = replace(network, delays=replace(network.delays, after_s=after_s))
    return replace(diagnosis, network=network, answered_at=now)


async def diagnose(
    order: DiagnosisOrder,
    network_process: NetworkProcessClient,
    clock: Clock,
    addr_of: Callable[[str], str],
) -> NodeDiagnosis:
    """Test the connections to managers and to other nodes' networks; read the clock."""
    asked_at = clock.now()
    async with TaskGroup() as group:
        errors = {
            addr: group.create_task(connection_error(addr_of(addr))) for addr in order.managers
        }
        # A node listens on that port only during a transfer, so a refusal counts as open.
        volume_ports = {
            address: group.create_task(host_responds(address, LINK_PORT))
            for address in order.volume_peers
        }
        networks = group.create_task(_diagnose_networks(order, network_process))
    network, error = networks.result()
    return NodeDiagnosis(
        asked_at=asked_at,
        answered_at=clock.now(),
        managers={addr: attempt.result() for addr, attempt in errors.items()},
        network=network,
        error=error,
        closed_volume_peers=tuple(one for one, tried in volume_ports.items() if not tried.result()),
        is_netd_running=network is not None or network_process.accepts(),
    )


async def _diagnose_networks(
    order: DiagnosisOrder, network_process: NetworkProcessClient
) -> tuple[NetworkDiagnosis | None, str]:
    if not network_process.accepts():
        return None, "stack-netd does not run"
    if not order.own_index:
        return None, "the node has no network index yet"
    return await _within(NETWORKS_TIMEOUT_S, network_process.diagnose(order))


async def _within[T](timeout_s: float, request: Awaitable[T]) -> tuple[T | None, str]:
    """Return the response of stack-netd, or None and why there is none."""
    try:
        async with asyncio.timeout(timeout_s):
            return await request, ""
    except TimeoutError:
        return None, f"stack-netd did not respond within {timeout_s:.0f} s"
    except ClusterError as error:
        return None, str(error)


async def read_counters(
    order: CountersOrder, network_process: NetworkProcessClient
) -> CountersReport:
    """Return what stack-netd has counted for a network, or why that cannot be had."""
    if not network_process.accepts():
        return CountersReport(error="stack-netd does not run")
    counters, error = await _within(COUNTERS_TIMEOUT_S, network_process.counters())
    if counters is None:
        return CountersReport(error=error)
    networks = tuple(network for network in counters.networks if network.id == order.network_id)
    return CountersReport(counters=replace(counters, networks=networks))


async def task_limits(engine: Engine) -> dict[str, TaskLimits]:
    """Return by the ID of a service the limits of its running task with the largest log."""
    found: dict[str, TaskLimits] = {}
    with contextlib.suppress(ClusterError, TimeoutError):  # `NodeChecks` reports a failing engine
        async with asyncio.timeout(LIMITS_TIMEOUT_S):
            filters = {"label": [SERVICE_ID_LABEL], "status": ["running"]}
            for container in await engine.list_containers(filters):
                with contextlib.suppress(ClusterError, OSError):  # it has ended meanwhile
                    limits = await asyncio.to_thread(_limits, await engine.inspect(container["Id"]))
                    service = container["Labels"][SERVICE_ID_LABEL]
                    if limits.log_bytes >= found.get(service, limits).log_bytes:
                        found[service] = limits
    return found


def _limits(container: dict[str, Any]) -> TaskLimits:
    log = container["HostConfig"].get("LogConfig") or {}
    is_endless = log.get("Type") == "json-file" and "max-size" not in (log.get("Config") or {})
    text = Path(f"/proc/{container['State']['Pid']}/limits").read_text()
    # The hard limit counts, because programs change their soft limit.
    files = re.search(r"^Max open files +\d+ +(\d+)", text, re.MULTILINE)
    return TaskLimits(
        log_bytes=Path(container["LogPath"]).stat().st_size if is_endless else 0,
        open_files=int(files[1]) if files else 0,
    )

"""Runs the doctor's checks on this node, and reads the traffic counters of its networks.

This module matches text of the kernel.
"""

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from cluster.dispatcher.host_check import connection_error
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.executor.disks import engine_directories, measure, nearly_full
from cluster.features.interface import NodeContext
from cluster.model.diagnosis import DiagnosisOrder, NetworkDiagnosis, NodeDiagnosis, TaskLimits
from cluster.model.network_counters import CountersOrder, CountersReport
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.well_known import SERVICE_ID_LABEL

T = TypeVar("T")
COUNTERS_TIMEOUT_S: Final = 8.0
"""Less than the leader waits, so that it gets the reason for missing counters."""

ENGINE_TIMEOUT_S: Final = 5.0
NETWORKS_TIMEOUT_S: Final = 15.0
"""Less than the leader waits, so that it gets a report if a hung engine makes stack-netd hang."""
LIMITS_TIMEOUT_S: Final = 4.0
"""The other checks take as long; a node with very many tasks reports on some of them."""


class NodeChecks:
    """The checks of one node."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._running = asyncio.Lock()  # stack-netd runs one diagnosis at a time

    async def run(self, order: DiagnosisOrder) -> NodeDiagnosis:
        """Check the engine, the disks, the limits of tasks and the networks."""
        node = self._node
        async with self._running, TaskGroup() as group:
            checking = group.create_task(check_engine(node.engine, node.directories.tasks))
            limits = group.create_task(task_limits(node.engine))
            found = await diagnose(order, node.network_process, node.clock, node.way_to)
        error, full_disks = checking.result()
        found = replace(found, volumes_error=node.volume_reports.error, limits=limits.result())
        return replace(found, engine_error=error, full_disks=full_disks)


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
        networks = group.create_task(_diagnose_networks(order, network_process))
    network, error = networks.result()
    return NodeDiagnosis(
        asked_at=asked_at,
        answered_at=clock.now(),
        managers={addr: attempt.result() for addr, attempt in errors.items()},
        network=network,
        error=error,
    )


async def check_engine(engine: Engine, state_dir: Path) -> tuple[str, dict[str, int]]:
    """Return why the engine does not respond, "" if it does, and disks that are nearly full."""
    directories = [str(state_dir)]
    problem = ""
    try:
        directories = [*engine_directories(await engine.info(ENGINE_TIMEOUT_S)), *directories]
    except ClusterError as error:
        problem = str(error)
    full = nearly_full(await asyncio.to_thread(measure, directories))
    return problem, {disk.directory: disk.free_bytes for disk in full}


async def _diagnose_networks(
    order: DiagnosisOrder, network_process: NetworkProcessClient
) -> tuple[NetworkDiagnosis | None, str]:
    if not network_process.accepts():
        return None, "stack-netd does not run"
    if not order.own_index:
        return None, "the node has no network index yet"
    return await _within(NETWORKS_TIMEOUT_S, network_process.diagnose(order))


async def _within(timeout_s: float, request: Awaitable[T]) -> tuple[T | None, str]:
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
    with contextlib.suppress(ClusterError, TimeoutError):  # `check_engine` reports a failing engine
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

"""Responds to the leader's queries about this node: checks, traffic counters, images and usage.

They come with a session's messages. `cluster.dispatcher.node_queries` is the leader's side.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final, TypeVar

from msgspec.structs import replace

from cluster.agent.session import Session
from cluster.clock import Clock
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.executor.disks import engine_directories, measure, nearly_full
from cluster.features.doctor.node.task_limits import task_limits
from cluster.log import log
from cluster.model.diagnosis import DiagnosisOrder, NetworkDiagnosis, NodeDiagnosis
from cluster.model.network_counters import CountersOrder, CountersReport
from cluster.model.node_images import ImagesOrder, ImagesReport
from cluster.model.usage import UsageOrder, UsageReport
from cluster.rpc import methods
from cluster.rpc.join_client import split_addr
from cluster.rpc.messages import (
    DiagnosisRequest,
    Empty,
    ReportRequest,
    SessionMessage,
)
from cluster.rpc.methods import Method
from cluster.task_group import TaskGroup

CONNECT_TIMEOUT_S: Final = 4.0
COUNTERS_TIMEOUT_S: Final = 8.0
"""Less than the leader waits, so that it gets the reason for missing counters."""

ENGINE_TIMEOUT_S: Final = 5.0
NETWORKS_TIMEOUT_S: Final = 15.0
"""Less than the leader waits: stack-netd hangs with the engine, and the report says why."""

REPORT_TIMEOUT_S: Final = 8.0
REPORT_TRIES: Final = 10
REPORT_PAUSE_S: Final = 0.5

Request = TypeVar("Request")


Order = DiagnosisOrder | CountersOrder | ImagesOrder | UsageOrder


class QueryResponder:
    """Carries out each order once and reports the result to the leader."""

    def __init__(
        self,
        session: Session,
        network_process: NetworkProcessClient,
        clock: Clock,
        addr_of: Callable[[str], str],
        engine: Engine,
        state_dir: Path,
        clean_images: Callable[[ImagesOrder], Awaitable[ImagesReport]],
        report_usage: Callable[[UsageOrder], Awaitable[UsageReport]],
    ) -> None:
        """Report through `session` what the other parts have found or done.

        Managers are reached from here at the address that `addr_of` returns. `state_dir` is on the
        disk that ``stackd`` writes to.
        """
        self._session = session
        self._network_process = network_process
        self._clock = clock
        self._addr_of = addr_of
        self._engine = engine
        self._state_dir = state_dir
        self._orders: asyncio.Queue[Order] = asyncio.Queue()
        self._received: frozenset[str] = frozenset()  # IDs of orders in the last message
        self._clean_images = clean_images
        self._report_usage = report_usage
        self._cleaning = asyncio.Lock()
        self._diagnosing = asyncio.Lock()  # stack-netd runs one diagnosis at a time

    def receive(self, message: SessionMessage) -> None:
        """Queue the new orders in a session's message."""
        diagnoses = () if message.diagnosis is None else (message.diagnosis,)
        orders = (*diagnoses, *message.counters, *message.images, *message.usage)
        for order in orders:
            if order.id not in self._received:
                self._orders.put_nowait(order)
        self._received = frozenset(order.id for order in orders)

    async def run(self) -> None:
        """Carry out orders until cancelled."""
        async with TaskGroup() as group:
            while True:
                group.create_task(self._respond(await self._orders.get()), name="query")

    async def _respond(self, order: Order) -> None:
        match order:
            case DiagnosisOrder():
                async with self._diagnosing:
                    async with TaskGroup() as group:
                        checking = group.create_task(check_engine(self._engine, self._state_dir))
                        limits = group.create_task(task_limits(self._engine))
                        diagnosis = await diagnose(
                            order, self._network_process, self._clock, self._addr_of
                        )
                    engine_error, full_disks = checking.result()
                    diagnosis = replace(
                        diagnosis,
                        engine_error=engine_error,
                        full_disks=full_disks,
                        limits=limits.result(),
                    )
                await self._report(
                    methods.REPORT_DIAGNOSIS,
                    lambda session_id: DiagnosisRequest(
                        session_id=session_id, order_id=order.id, diagnosis=diagnosis
                    ),
                )
            case CountersOrder():
                answer = await read_counters(order, self._network_process)
                counted = ReportRequest(order_id=order.id, answer=answer)
                await self._report(methods.REPORT_COUNTERS, lambda _: counted)
            case ImagesOrder():
                async with self._cleaning:
                    images = await self._clean_images(order)
                report = ReportRequest(order_id=order.id, answer=images)
                await self._report(methods.REPORT_IMAGES, lambda _: report)
            case UsageOrder():
                used = ReportRequest(order_id=order.id, answer=await self._report_usage(order))
                await self._report(methods.REPORT_USAGE, lambda _: used)

    async def _report(
        self, method: Method[Request, Empty], request_for: Callable[[str], Request]
    ) -> None:
        """Send a response, also if the session has just ended and the next one is not open yet.

        `request_for` returns the request for a session's ID.
        """
        for _ in range(REPORT_TRIES):
            try:
                request = request_for(self._session.session_id)
                await self._session.call(method, request, timeout_s=REPORT_TIMEOUT_S)
            except ClusterError as error:
                log.info("cannot report to the leader, retrying", error=str(error))
                await asyncio.sleep(REPORT_PAUSE_S)
            else:
                break


async def diagnose(
    order: DiagnosisOrder,
    network_process: NetworkProcessClient,
    clock: Clock,
    addr_of: Callable[[str], str],
) -> NodeDiagnosis:
    """Test the connections to managers and to other nodes' networks; read the clock."""
    asked_at = clock.now()
    async with TaskGroup() as group:
        managers = group.create_task(_connect_all([addr_of(addr) for addr in order.managers]))
        networks = group.create_task(_diagnose_networks(order, network_process))
    network, error = networks.result()
    return NodeDiagnosis(
        asked_at=asked_at,
        answered_at=clock.now(),
        managers=dict(zip(order.managers, managers.result(), strict=True)),
        network=network,
        error=error,
    )


async def check_engine(engine: Engine, state_dir: Path) -> tuple[str, dict[str, int]]:
    """Return why the engine does not respond, "" if it does, and disks that are nearly full."""
    directories, problem = [str(state_dir)], ""
    try:
        directories[:0] = engine_directories(await engine.info(ENGINE_TIMEOUT_S))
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
    try:
        async with asyncio.timeout(NETWORKS_TIMEOUT_S):
            return await network_process.diagnose(order), ""
    except TimeoutError:
        return None, f"stack-netd did not respond within {NETWORKS_TIMEOUT_S:.0f} s"
    except ClusterError as error:
        return None, str(error)


async def _connect_all(addresses: Sequence[str]) -> list[str]:
    async with TaskGroup() as group:
        attempts = [group.create_task(connection_error(address)) for address in addresses]
    return [one.result() for one in attempts]


async def connection_error(address: str) -> str:
    """Open a TCP connection; return why that failed, "" if it did not."""
    host, port = split_addr(address)
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port)
    except TimeoutError:
        return f"no response within {CONNECT_TIMEOUT_S:.0f} s"
    except OSError as error:
        if error.errno is not None and error.errno > 0:  # asyncio puts the address into strerror
            return os.strerror(error.errno)
        return error.strerror or str(error)
    writer.close()
    return ""


async def read_counters(
    order: CountersOrder, network_process: NetworkProcessClient
) -> CountersReport:
    """Return what stack-netd has counted for a network, or why that cannot be had."""
    if not network_process.accepts():
        return CountersReport(error="stack-netd does not run")
    try:
        async with asyncio.timeout(COUNTERS_TIMEOUT_S):
            counters = await network_process.counters()
    except TimeoutError:
        error = f"stack-netd did not respond within {COUNTERS_TIMEOUT_S:.0f} s"
        return CountersReport(error=error)
    except ClusterError as error:
        return CountersReport(error=str(error))
    networks = tuple(one for one in counters.networks if one.id == order.network_id)
    return CountersReport(counters=replace(counters, networks=networks))

"""Adds to ``/metrics`` what only the process of a node knows: itself, its networks and its Raft.

`cluster.api.routes.system` serves them, and adds the engine's and those of the cluster's state.
"""

import asyncio
import os
import time
from pathlib import Path
from typing import Final

from cluster.api.convert.metrics import service_labels
from cluster.api.transport.tls_files import TlsFiles
from cluster.ca.identity import expiry_of
from cluster.control.change_counts import ENDS_OF_ROLLOUTS, ENDS_OF_UPDATES
from cluster.daemon.roles.member import Member
from cluster.daemon.settings.config import DaemonConfig
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.metrics import of_leader, of_managers, of_nodes
from cluster.metrics.page import MetricsPage
from cluster.model.messages.loop_times import LoopTimes
from cluster.model.messages.network_counters import NodeCounters
from cluster.model.units import SECOND_NS
from cluster.runtime.clock import Clock
from cluster.runtime.loop_watch import LoopWatch
from cluster.system.open_files import file_limit
from stack.version import package_version
lazy from cluster.daemon.roles.manager_role import ManagerRole

NETWORKS_INTERVAL_S: Final = 10.0
"""stack-netd reads the counters from the kernel, network by network, and answers DNS meanwhile."""

NETWORKS_TIMEOUT_S: Final = 3.0
"""Less than the 10 s that Prometheus waits: a hanging process must not hide the other metrics."""

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")


class NodeMetrics:
    """Collects the metrics of one process, for as long as the process runs."""

    def __init__(self, config: DaemonConfig, clock: Clock) -> None:
        self._hostname = config.hostname
        self._tls_files = {one.context for one in config.tcp if isinstance(one.context, TlsFiles)}
        self._network_process = NetworkProcessClient(config.network_socket)
        self._clock = clock
        self._started_at = clock.now()
        self.loop_watch = LoopWatch()  # the process runs it
        self._asking = asyncio.Lock()
        self._asked_at_s: float | None = None
        self._counters: NodeCounters | None = None

    async def add(self, page: MetricsPage, member: Member | None) -> None:
        """Add all metrics; `member` is the node's membership, None without one."""
        page.add(of_nodes.BUILD_INFO, 1, package_version())
        self._add_process(page)
        for files in self._tls_files:
            expires_at = files.refresh(self._clock.now()).expires_at
            page.add(of_nodes.CERTIFICATE_EXPIRY, expires_at / SECOND_NS, "api")
        if member is None:
            return
        credentials = member.worker.credentials
        worker = member.worker
        identity = credentials.identity
        node_id = identity.node_id
        page.add(of_nodes.NODE_META, 1, node_id, self._hostname, node_id)
        page.add(of_nodes.NODE_INFO, 1, identity.cluster_id, node_id)
        page.add(of_nodes.NODE_MANAGER, member.manager is not None)
        page.add(of_nodes.NODE_CONNECTED, bool(worker.session.leader_addr))
        for name, pem in (("node", credentials.certificate_pem), ("root", credentials.root_ca_pem)):
            page.add(of_nodes.CERTIFICATE_EXPIRY, expiry_of(pem) / SECOND_NS, name)
        add_networks(page, await self._network_counters())
        for add in worker.features.metrics:
            await add(page)
        if member.manager is not None:
            _add_manager(page, member.manager)
            for add in member.manager.features.metrics:
                await add(page)

    def _add_process(self, page: MetricsPage) -> None:
        resident_pages = int(Path("/proc/self/statm").read_text().split()[1])
        page.add(of_nodes.PROCESS_CPU, time.process_time())
        page.add(of_nodes.PROCESS_MEMORY, resident_pages * _PAGE_BYTES)
        page.add(of_nodes.PROCESS_START, self._started_at / SECOND_NS)
        page.add(of_nodes.PROCESS_FILES, sum(1 for _ in Path("/proc/self/fd").iterdir()))
        page.add(of_nodes.PROCESS_MAX_FILES, file_limit())
        _add_loop_times(page, self.loop_watch.times(), "stackd")

    async def _network_counters(self) -> NodeCounters | None:
        """Return the counters of the node's networks, None if stack-netd does not respond."""
        async with self._asking:
            now_s = self._clock.monotonic_s()
            if self._asked_at_s is None or now_s - self._asked_at_s >= NETWORKS_INTERVAL_S:
                try:
                    async with asyncio.timeout(NETWORKS_TIMEOUT_S):
                        self._counters = await self._network_process.counters()
                except ClusterError, TimeoutError:
                    self._counters = None
                self._asked_at_s = now_s
            return self._counters


def add_networks(page: MetricsPage, counters: NodeCounters | None) -> None:
    """Add the counters of a node's networks."""
    page.add(of_nodes.NETD_UP, counters is not None)
    if counters is None:
        return
    if counters.loop_times is not None:
        _add_loop_times(page, counters.loop_times, "stack-netd")
    for network in counters.networks:
        page.add(of_nodes.NETWORK_SENT, network.traffic.sent_bytes, network.name)
        page.add(of_nodes.NETWORK_RECEIVED, network.traffic.received_bytes, network.name)
        page.add(of_nodes.TUNNEL_SENT, network.tunnel.sent_bytes, network.name)
        page.add(of_nodes.TUNNEL_RECEIVED, network.tunnel.received_bytes, network.name)
        page.add(of_nodes.FORGED_PACKETS, network.forged_packets, network.name)
        page.add(of_nodes.DNS_QUERIES, network.names.questions, network.name)
        page.add(of_nodes.DNS_UNKNOWN, network.names.unknown, network.name)
        page.add(of_nodes.DNS_FAILED, network.names.failed, network.name)
    page.add(of_nodes.REFUSED_PACKETS, counters.refused_tunnel_packets)
    for port, connections in sorted(counters.ports.items()):
        page.add(of_nodes.PORT_CONNECTIONS, connections, port)


def _add_loop_times(page: MetricsPage, times: LoopTimes, process: str) -> None:
    page.add_histogram(of_nodes.LOOP_DELAY, times.delays, process)
    page.add_histogram(of_nodes.LOOP_BUSY, times.busy, process)


def _add_manager(page: MetricsPage, manager: ManagerRole) -> None:
    raft = manager.raft
    store = manager.store
    page.add(of_managers.LEADER, store.is_leader)
    page.add(of_managers.RAFT_TERM, raft.soft.term)
    page.add(of_managers.RAFT_HAS_LEADER, bool(store.leader))
    page.add(of_managers.RAFT_VOTERS, len(raft.conf.voters))
    page.add(of_managers.RAFT_COMMITTED, raft.committed)
    page.add(of_managers.RAFT_APPLIED, raft.applied)
    page.add_histogram(of_managers.COMMIT_TIME, store.commit_times)
    page.add_histogram(of_managers.SYNC_TIME, raft.sync_times)
    page.add_histogram(of_managers.SNAPSHOT_TIME, raft.snapshot_times)
    state = store.view()
    counts = manager.counts
    missing = raft.missing_entries()
    for node in state.nodes:
        if node.manager_status is not None and node.manager_status.raft_id in missing:
            lag = missing[node.manager_status.raft_id]
            page.add(of_leader.RAFT_LAG, lag, node.id, node.hostname)
    page.add_histogram(of_leader.START_TIME, counts.start_times)
    for service in state.services:
        failures = counts.failures[service.id]
        page.add(of_leader.TASK_FAILURES, failures, *service_labels(service))
    for result in ENDS_OF_UPDATES:
        page.add(of_leader.UPDATES, counts.updates[result], result)
    page.add(of_leader.DEPLOYMENTS, counts.deployments)
    for outcome in ENDS_OF_ROLLOUTS.values():
        page.add(of_leader.ROLLOUTS, counts.rollouts[outcome], outcome)

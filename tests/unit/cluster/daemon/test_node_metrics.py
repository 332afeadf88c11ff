"""The metrics of a manager's own process, with a real log and certificates but no engine."""

import asyncio
from pathlib import Path

from msgspec.structs import replace

from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.node_metrics import NodeMetrics, add_networks
from cluster.daemon.roles.member import Member
from cluster.daemon.settings.config import DaemonConfig
from cluster.metrics.page import MetricsPage
from cluster.model.messages.loop_times import Durations, LoopTimes
from cluster.model.messages.network_counters import (
    NameCounts,
    NetworkCounters,
    NodeCounters,
    Traffic,
)
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.runtime.clock import SystemClock
from cluster.store.transaction import Transaction
from tests.unit.cluster.daemon.roles.members import member
from tools.support.builders import make_service, make_task
from tools.support.free_port import free_port
from tools.support.new_cluster import new_cluster


def values(page: MetricsPage) -> dict[str, float]:
    lines = (line for line in page.text().decode().splitlines() if line[0] != "#")
    return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines)}


async def scrape(metrics: NodeMetrics, one: Member | None) -> dict[str, float]:
    page = MetricsPage()
    await metrics.add(page, one)
    return values(page)


async def test_a_manager_shows_its_log_its_certificates_and_its_counters(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port())
    state_dir, clock = StateDir(tmp_path), SystemClock()
    metrics = NodeMetrics(DaemonConfig(hostname="one", network_socket=tmp_path / "no.sock"), clock)
    web = make_service("web")
    task = make_task("t1", web, state=TaskState.STARTING)

    def fail(tx: Transaction) -> None:
        found = tx.state.task(task.id)
        assert found is not None
        tx.update(replace(found, status=TaskStatus(state=TaskState.FAILED)))

    def create(tx: Transaction) -> None:
        tx.create(web)
        tx.create(task)

    with state_dir.lock():
        one = member(state_dir, NodeLock(tmp_path), membership, credentials, initial=state)
        assert one.manager is not None
        before = await scrape(metrics, one)
        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            running = group.create_task(one.run())
            await one.manager.store.wait_leader()
            await one.manager.store.update(create)
            await one.manager.store.update(fail)
            failures = 'stackyard_task_failures_total{service="web",stack=""}'
            while not (shown := await scrape(metrics, one)).get(failures):
                await asyncio.sleep(0.01)
            running.cancel()

    node_id = membership.node_id
    assert shown[f'swarm_node_info{{node_id="{node_id}",swarm_id="{membership.cluster_id}"}}'] == 1
    assert f',node_id="{node_id}",node_name="one"}}' in " ".join(shown)
    assert (before["swarm_manager_leader"], shown["swarm_manager_leader"]) == (0, 1)
    assert (before["stackyard_raft_has_leader"], shown["stackyard_raft_has_leader"]) == (0, 1)
    assert shown["stackyard_raft_applied_index"] > before["stackyard_raft_applied_index"]
    assert shown["swarm_raft_transaction_latency_seconds_count"] >= 2
    assert shown["stackyard_raft_disk_sync_seconds_count"] >= 2
    assert 0 < shown["stackyard_raft_disk_sync_seconds_sum"] < 60
    now_s = clock.now() / 1e9
    for name in ("node", "root"):
        expiry = f'stackyard_certificate_expiry_timestamp_seconds{{certificate="{name}"}}'
        assert shown[expiry] > now_s
    assert shown["stackyard_netd_up"] == 0
    assert abs(shown["process_start_time_seconds"] - now_s) < 120
    assert shown["process_resident_memory_bytes"] > 1 << 20


async def test_a_node_outside_a_cluster_shows_its_process(tmp_path: Path) -> None:
    shown = await scrape(NodeMetrics(DaemonConfig(), SystemClock()), None)
    assert shown["process_open_fds"] > 0
    assert not any(name.startswith(("swarm", "node")) for name in shown)


def test_networks_show_dropped_packets() -> None:
    network = NetworkCounters(
        id="n",
        name="shop_front",
        traffic=Traffic(sent_bytes=5),
        tunnel=Traffic(received_bytes=7),
        connections={"shop_web": 6},
        forged_packets=2,
        names=NameCounts(questions=3, failed=1),
    )
    page = MetricsPage()
    add_networks(
        page, NodeCounters(networks=(network,), ports={"80/tcp": 4}, refused_tunnel_packets=9)
    )
    shown = values(page)
    assert shown['stackyard_network_forged_packets_total{network="shop_front"}'] == 2
    assert shown['stackyard_network_tunnel_received_bytes_total{network="shop_front"}'] == 7
    assert shown['stackyard_dns_failures_total{network="shop_front"}'] == 1
    assert shown["stackyard_refused_tunnel_packets_total"] == 9
    assert shown['stackyard_published_port_connections_total{port="80/tcp"}'] == 4


async def test_both_daemons_show_how_late_their_event_loop_runs(tmp_path: Path) -> None:
    config = DaemonConfig(hostname="one", network_socket=tmp_path / "no.sock")
    page = MetricsPage()
    await NodeMetrics(config, SystemClock()).add(page, None)
    delays = Durations(bounds=(1.0,), counts=(7, 8), total_s=2.5)
    times = LoopTimes(delays=delays, busy=replace(delays, total_s=2.0))
    counters = NodeCounters(networks=(), ports={}, refused_tunnel_packets=0, loop_times=times)
    add_networks(page, counters)
    shown = values(page)
    assert shown['stackyard_event_loop_delay_seconds_count{process="stackd"}'] == 0
    assert shown['stackyard_event_loop_delay_seconds_bucket{le="1.0",process="stack-netd"}'] == 7
    assert shown['stackyard_event_loop_busy_seconds_sum{process="stack-netd"}'] == 2

"""Prometheus discovers and scrapes every node, and dashboards have data."""

import json
import signal
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.declared_metrics import all_metrics, page_of_all_metrics
from tools.lab.cluster import HOSTS, MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, kill
from tools.lab.programs import tool
from tools.support.certificates import TestAuthority

EXAMPLES = ROOT / "docs/reference/grafana"
IMAGE = "stackyard/test:1"
PORT = 9090
JOBS = ("stackyard", "hosts", "engines")

STACK = {
    "services": {
        "web": {
            "image": "stackyard/hello:1",
            "ports": ["8080:8080"],
            "deploy": {"replicas": 3},
        },
        "client": {
            "image": IMAGE,
            "command": ["sh", "-c", "while sleep 2; do wget -q -O /data/x http://web:8080; done"],
            "volumes": ["data:/data"],
        },
        "report": {
            "image": IMAGE,
            "command": ["true"],
            "deploy": {"mode": "replicated-job"},
        },
    },
    "volumes": {"data": {}},
}

NODE = 'on (instance) group_left (node_name) node_meta{node_id=~".+"}'
ENGINE = 'on (instance) group_left (node_id) swarm_node_info{node_id=~".+"}'
OF_NODES = '{container_label_com_docker_swarm_node_id=~".+"}'
OF_TASKS = '{container_label_com_docker_swarm_node_id=~".+", id=~"/docker/.*"}'
BY_SERVICE = "by (container_label_com_docker_swarm_service_name)"

SWARM_DASHBOARDS = (
    # nodes, by node_exporter's figures with the cluster's names
    f"sum by (node_name) ((node_time_seconds - node_boot_time_seconds) * {NODE})",
    f'count(node_cpu_seconds_total{{mode="idle"}} * {NODE})',
    f'avg by (node_name) (irate(node_cpu_seconds_total{{mode="iowait"}}[1m]) * {NODE})',
    f"sum(node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes * {NODE}) / count(node_meta)",
    f"node_load5 * {NODE}",
    f"sum by (node_name) (irate(node_disk_written_bytes_total[1m]) * {NODE})",
    "sum by (node_id, node_name, instance) (node_meta)",
    (
        f"sum by (node_name) (rate(container_network_receive_bytes_total{OF_NODES}[1m])"
        " * on (container_label_com_docker_swarm_node_id) group_left (node_name) node_meta)"
    ),
    # services, by cAdvisor's
    f"count(count by (container_label_com_docker_swarm_node_id) (container_tasks_state{OF_NODES}))",
    (
        "count(count by (container_label_com_docker_stack_namespace)"
        ' (container_tasks_state{container_label_com_docker_stack_namespace=~".+"}))'
    ),
    f"sum {BY_SERVICE} (rate(container_last_seen{OF_NODES}[1m]))",
    f"sum {BY_SERVICE} (irate(container_cpu_usage_seconds_total{OF_TASKS}[1m]))",
    f"topk(10, sum by (name) (irate(container_cpu_usage_seconds_total{OF_TASKS}[1m])))",
    f"sum {BY_SERVICE} (container_memory_usage_bytes{OF_TASKS})",
    f"sum {BY_SERVICE} (container_memory_cache{OF_TASKS})",
    f"sum {BY_SERVICE} (container_memory_rss{OF_TASKS})",
    f"sum {BY_SERVICE} (rate(container_network_transmit_bytes_total{OF_NODES}[1m]))",
    'sum by (id) (rate(container_network_receive_bytes_total{id="/"}[1m]))',
    "sum(irate(container_fs_reads_total[1m]))",
    "sum(irate(container_fs_writes_total[1m]))",
    # engines
    f"sum by (kernel, os, graphdriver, version, node_id) (engine_daemon_engine_info * {ENGINE})",
    f"sum(engine_daemon_health_checks_total * {ENGINE})",
    f"sum(engine_daemon_health_checks_failed_total * {ENGINE})",
    f"sum by (action) (engine_daemon_container_actions_seconds_count * {ENGINE})",
    f"sum by (action) (engine_daemon_network_actions_seconds_count * {ENGINE})",
    "sum by (state) (engine_daemon_container_states_containers)",
    "sum(engine_daemon_engine_cpus_cpus)",
    "sum(engine_daemon_engine_memory_bytes)",
    # the cluster
    "sum(swarm_manager_leader)",
    'swarm_manager_nodes{state="ready"}',
    'swarm_manager_tasks_total{state="running"}',
)
"""What the nodes and services dashboards of swarmprom ask, and Netdata's collector of engines."""

ABSENT = {
    "stackyard_service_update_info",  # after an update
    "stackyard_raft_lag_entries",  # with several managers
    "stackyard_domain_certificate_expiry_timestamp_seconds",  # with the reverse proxy
    "stackyard_domain_certificate_failing",
    "stackyard_domain_up",
    "stackyard_service_dependency_down",  # while one is down
    "stackyard_schedule_failed",  # with a schedule
    "stackyard_schedule_last_success_timestamp_seconds",
    "stackyard_schedule_next_run_timestamp_seconds",
    "stackyard_schedule_running",
    "stackyard_volume_last_proof_timestamp_seconds",  # after a restore test
    "stackyard_volume_proof_failed",
    "stackyard_elsewhere_failing",  # with a destination
    "stackyard_elsewhere_max_age_seconds",
    "stackyard_elsewhere_timestamp_seconds",
}

_QUERY = """
import json, sys, urllib.parse, urllib.request
url, found = sys.argv[1], {}
for query in json.load(sys.stdin):
    body = urllib.parse.urlencode({"query": query}).encode()
    with urllib.request.urlopen(url + "/api/v1/query", body, timeout=20) as answer:
        found[query] = json.load(answer)["data"]["result"]
print(json.dumps(found))
"""


def ask(cluster: Cluster, queries: Iterable[str]) -> dict[str, list[dict[str, Any]]]:
    """Send queries to the Prometheus on the manager; gives the series of each."""
    url = f"http://{cluster.address(MANAGER)}:{PORT}"
    command = cluster.lab.argv_in(MANAGER, "python3", "-c", _QUERY, url)
    done = subprocess.run(
        command,
        input=json.dumps([*queries]),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-2000:]
    found: dict[str, list[dict[str, Any]]] = json.loads(done.stdout)
    return found


@contextmanager
def running(cluster: Cluster, host: int, directory: Path, *command: str) -> Iterator[None]:
    """Run a program inside a host as long as the context is open."""
    with (directory / f"{Path(command[0]).name}-{host}.log").open("wb") as log:
        process = subprocess.Popen(
            cluster.lab.argv_in(host, *command), cwd=directory, stdout=log, stderr=log
        )
        try:
            yield
        finally:
            # `nsenter` waits for the program, which would outlive it and go on scraping.
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text()
            for pid in children.split():
                kill(int(pid), signal.SIGTERM)
            process.wait(60)


@contextmanager
def as_documented(cluster: Cluster, directory: Path) -> Iterator[None]:
    """Nodes, engines and Prometheus with the options that the documents name."""
    lab, manager = cluster.lab, cluster.address(MANAGER)
    files = TestAuthority().fill(directory / "tls", address=manager)
    api = ["--host", f"tcp://{manager}:2376", "--accept-tokens"]
    for option, name in (("ca", "ca.pem"), ("cert", "cert.pem"), ("key", "key.pem")):
        api += [f"--tls{option}{'cert' if option == 'ca' else ''}", str(files / name)]
    exporter = str(tool("node-exporter") / "usr/bin/prometheus-node-exporter")
    config = (EXAMPLES / "prometheus.yml").read_text()
    for written, here in (("MANAGER", manager), ("scrape_interval: 15s", "scrape_interval: 4s")):
        assert written in config
        config = config.replace(written, here)
    (directory / "prometheus.yml").write_text(config)
    (directory / "alerts.yml").write_bytes((EXAMPLES / "alerts.yml").read_bytes())
    (directory / "ca.pem").write_bytes((files / "ca.pem").read_bytes())
    with ExitStack() as stack:
        for host in HOSTS:
            address = cluster.address(host)
            lab.kill_stackd(host)
            stack.callback(lab.start_stackd, host)
            stack.callback(lab.kill_stackd, host)
            lab.kill_engine(host, 15)
            stack.callback(lab.start_engine, host)
            stack.callback(lab.kill_engine, host, 15)
            lab.start_engine(host, "--metrics-addr", f"{address}:9323", "--experimental")
            own = api if host == MANAGER else ()
            lab.start_stackd(host, "--metrics", f"http://{address}:9324", *own)
            stack.enter_context(
                running(cluster, host, directory, exporter, f"--web.listen-address={address}:9100")
            )
        wait_for("all nodes", lambda: cluster.node(MANAGER)["Status"]["State"] == "ready")
        made = cluster.stack("token", "create", "--read-only", "prometheus").stdout
        stack.callback(cluster.stack, "token", "rm", "prometheus")
        (directory / "token").write_text(made.strip())
        program = str(tool("prometheus") / "usr/bin/prometheus")
        options = (
            f"--config.file={directory / 'prometheus.yml'}",
            f"--web.listen-address={manager}:{PORT}",
            f"--storage.tsdb.path={directory / 'data'}",
        )
        stack.enter_context(running(cluster, MANAGER, directory, program, *options))
        yield


def without_series(found: Mapping[str, list[Any]]) -> list[str]:
    return [query for query, series in found.items() if not series]


@pytest.mark.variant(of="test_a_party_can_do_what_its_row_says")
def test_prometheus_scrapes_every_node_and_dashboards_have_series(
    cluster: Cluster, tmp_path: Path
) -> None:
    dashboard = (EXAMPLES / "dashboard.json").read_text()
    for variable, value in (("$__rate_interval", "30s"), ("$stack", "shop")):
        dashboard = dashboard.replace(variable, value)
    panels = [
        target["expr"]
        for panel in json.loads(dashboard)["panels"]
        for target in panel.get("targets", ())
    ]
    metrics = {one.name + ("_count" if one.kind == "histogram" else "") for one in all_metrics()}
    with as_documented(cluster, tmp_path):
        file = cluster.compose_file(STACK)
        cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
        up = "count by (job) (up == 1)"

        def all_are_up() -> bool:
            jobs = {one["metric"]["job"]: one["value"][1] for one in ask(cluster, [up])[up]}
            return jobs == dict.fromkeys(JOBS, str(len(HOSTS)))

        wait_for("all targets to be scraped", all_are_up, pause_s=2)
        lacking = [*SWARM_DASHBOARDS, *panels, *sorted(metrics - ABSENT)]

        def all_have_series() -> bool:
            lacking[:] = without_series(ask(cluster, lacking))
            return not lacking

        wait_for("two scrapes of all", all_have_series, pause_s=2)
        assert metrics >= ABSENT == set(without_series(ask(cluster, sorted(ABSENT))))

        def counts(query: str, label: str) -> list[str | None]:
            found = {
                one["metric"].get(label): one["value"][1] for one in ask(cluster, [query])[query]
            }
            return [found.get(name) for name in ("shop_web", "shop_client", "shop_report")]

        running_tasks = partial(counts, "stackyard_service_replicas_running", "service")
        wait_for("the running tasks", lambda: running_tasks() == ["3", "1", None], pause_s=2)
        label = "container_label_com_docker_swarm_service_name"
        seen = partial(counts, f"count by ({label}) (container_last_seen)", label)
        wait_for("their containers", lambda: seen()[:2] == ["3", "1"], pause_s=2)


def test_alerts_fire_in_their_cases() -> None:
    program = tool("prometheus") / "usr/bin/promtool"
    done = subprocess.run(
        [program, "test", "rules", Path(__file__).parent / "alert_tests.yml"],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


def test_promtool_accepts_all_metrics() -> None:
    """It only remarks on the style of five names that are Docker's, and which dashboards use."""
    program = tool("prometheus") / "usr/bin/promtool"
    done = subprocess.run(
        [program, "check", "metrics"],
        input=page_of_all_metrics(), capture_output=True, timeout=60, check=False,
    )  # fmt: skip
    assert (done.stdout + done.stderr).decode().splitlines() == [
        f'swarm_manager_{kind}_total non-counter metrics should not have "_total" suffix'
        for kind in ("configs", "networks", "secrets", "services", "tasks")
    ]

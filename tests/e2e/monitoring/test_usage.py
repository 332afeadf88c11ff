"""The usage of tasks and hosts, read from a manager, equals that of each host's engine."""

from typing import Any

from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, Container, idle, wait_for

BUSY = "sh -c 'dd if=/dev/zero of=/dev/shm/block bs=1M count=30 2>/dev/null; while :; do :; done'"


def docker_memory(cluster: Cluster, container: Container) -> int:
    """Memory as ``docker stats`` shows it."""
    memory = cluster.lab.engine(
        container.host, "GET", f"/containers/{container.id}/stats?stream=false&one-shot=true"
    )["memory_stats"]
    details = memory["stats"]
    return int(memory["usage"] - details.get("total_inactive_file", details.get("inactive_file")))


def test_a_manager_shows_the_usage_of_all_nodes(cluster: Cluster) -> None:
    on_worker = {"placement": {"constraints": ["node.hostname == h2"]}}
    cluster.deploy(
        "shop",
        {
            "busy": {
                "image": "stackyard/test:1",
                "command": BUSY,
                "deploy": {"resources": {"limits": {"cpus": "0.2"}}, **on_worker},
            },
            "web": idle(replicas=3),
        },
    )
    [busy] = cluster.wait_running("shop_busy", 1)

    def shown() -> dict[str, Any] | None:
        rows = {row["Name"]: row for row in cluster.rows("top", "shop", "--by", "task")}
        found = rows.get("shop_busy.1")
        is_known = len(rows) == 4 and found is not None and found["MemoryBytes"] > 30 << 20
        return found if is_known and found["CpuCores"] > 0.1 else None

    task = wait_for("all tasks with their usage", shown, pause_s=1.0)
    assert task["Node"] == "h2"
    assert task["CpuCores"] < 0.3
    assert task["ContainerID"] == busy.id
    assert abs(task["MemoryBytes"] - docker_memory(cluster, busy)) < 1 << 20

    hosts = {row["Name"]: row for row in cluster.rows("top", "--by", "node")}
    assert set(hosts) == {f"h{host}" for host in HOSTS}
    memory = cluster.lab.engine(MANAGER, "GET", "/info")["MemTotal"]
    for host in hosts.values():
        assert host["MemoryTotalBytes"] == memory
        assert 0 < host["MemoryBytes"] < memory
        assert 0 < host["DiskBytes"] < host["DiskTotalBytes"]

    def history() -> dict[str, Any] | None:
        found = cluster.api("GET", "/stackyard/usage/history?service=shop_busy")
        [series] = found["Series"] or [None]
        has_values = series is not None and any(series["CpuCores"])
        return {"Times": found["Times"], **series} if has_values else None

    kept = wait_for("a step of the history", history, pause_s=1.0)
    assert len(kept["Times"]) == len(kept["CpuCores"])
    assert 0 < max(one for one in kept["CpuCores"] if one is not None) < 0.5

    cluster.lab.poweroff(WORKERS[1])
    cluster.wait_for_node(WORKERS[1], "down")
    missing = cluster.api("GET", "/stackyard/usage")["Missing"]
    assert [(one["Hostname"], one["Reason"]) for one in missing] == [("h3", "it is down")]

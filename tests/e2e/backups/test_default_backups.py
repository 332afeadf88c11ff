"""The managers back data up whichever client has deployed it, and only to nodes that they trust."""

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for

WRITE = "date > /data/file; trap exit TERM; sleep 100000 & wait"


def writer(volume: str, *constraints: str) -> dict[str, object]:
    service = lean(placement={"constraints": list(constraints)})
    return service | {"command": ["sh", "-c", WRITE], "volumes": [f"{volume}:/data"]}


def test_data_gets_a_backup_unless_its_file_declines(cluster: Cluster) -> None:
    def backups() -> dict[str, str]:
        rows = cluster.rows("backup", "ls")
        return {row["Volume"]: row["Location"] for row in rows if row["State"] != "none yet"}

    tied = writer("secret", f"node.hostname == h{WORKERS[0]}")
    content = {"version": "3.8", "services": {"db": tied}, "volumes": {"secret": {}}}
    file = cluster.compose_file(content)
    cluster.docker("stack", "deploy", "-c", file, "--resolve-image", "never", "plain")
    services = {"db": writer("data", "node.role == worker"), "search": writer("index")}
    volumes = {"data": {}, "index": {"x-stack": {"backups": 0}}}
    file = cluster.compose_file({"services": services, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")

    wait_for("both backups", lambda: len(backups()) >= 2, limit_s=90, pause_s=1)
    [db] = cluster.containers("shop_db")
    [other_worker] = set(WORKERS) - {db.host}
    assert backups() == {"plain_secret": "h1", "shop_data": f"h{other_worker}"}
    assert cluster.problems() == []

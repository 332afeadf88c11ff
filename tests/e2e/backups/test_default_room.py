"""On disks that fill, default backups give way to the services, unless they are the only copy."""

from collections.abc import Iterator

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for

MIB = 1 << 20
SOURCE, TARGET = WORKERS
LARGE_MIB = 250

# It fails if a write does. Its pace is that of a busy import.
GROW = 'for i in $(seq "$0"); do dd if=/dev/zero of=/data/$i bs=1M count=5; usleep 200000; done'


@pytest.fixture
def on_small_disks(cluster: Cluster) -> Iterator[Cluster]:
    for host in WORKERS:
        cluster.lab.give_disk(host, 1100 * MIB)
    try:
        cluster.restore()
        yield cluster
    finally:
        for host in WORKERS:
            cluster.lab.take_disk(host)


def writer(volume: str, size_mib: int, constraint: str) -> dict[str, object]:
    fill = f"[ -e /data/file ] || dd if=/dev/urandom of=/data/file bs=1M count={size_mib}"
    service = lean(placement={"constraints": [constraint]})
    command = ["sh", "-c", f"{fill}; trap exit TERM; sleep 100000 & wait"]
    return service | {"command": command, "volumes": [f"{volume}:/data"]}


@pytest.mark.variant(of="test_data_gets_a_backup_unless_its_file_declines")
def test_services_get_the_room_of_default_backups(on_small_disks: Cluster) -> None:
    cluster = on_small_disks
    lab = cluster.lab

    def backed_up() -> set[str]:
        rows = cluster.rows("backup", "ls")
        return {row["Volume"] for row in rows if row["Location"] == f"h{TARGET}"}

    def lacks() -> list[str]:
        errors = (one for one in cluster.findings(code=None) if one["Severity"] == "error")
        return [str(one) for one in errors if "has no room for its backups" in str(one)]

    def grow(service: str, host: int) -> None:
        """Write more than the disk has free."""
        [container] = cluster.containers(service)
        count = (lab.free_bytes(host) // MIB + 20) // 5
        cluster.enter(container, "sh", "-ec", GROW, str(count))

    def clear(service: str) -> None:
        [container] = cluster.containers(service)
        cluster.enter(container, "sh", "-c", "rm /data/[0-9]*")

    services = {
        "large": writer("large", LARGE_MIB, "node.role == worker"),
        "small": writer("small", 1, "node.role == worker"),
        "here": writer("here", 1, f"node.hostname == h{SOURCE}"),
        "there": writer("there", 1, f"node.hostname == h{TARGET}"),
    }
    volumes = {"large": {}, "small": {}}
    volumes |= {name: {"x-stack": {"backups": 0}} for name in ("here", "there")}
    file = cluster.compose_file({"services": services, "volumes": volumes})
    deploy = ("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    cluster.stack("node", "update", "--availability", "pause", f"h{TARGET}")
    cluster.stack(*deploy, "--detach")
    wait_for(
        "the data", lambda: cluster.containers("shop_large") and cluster.containers("shop_small")
    )
    cluster.stack("node", "update", "--availability", "active", f"h{TARGET}")
    wait_for("both backups", lambda: backed_up() == {"shop_large", "shop_small"}, pause_s=1)
    wait_for("the last service", lambda: cluster.containers("shop_there"))

    grow("shop_here", SOURCE)  # into the room of the mirror
    assert backed_up() == {"shop_large", "shop_small"}
    clear("shop_here")

    grow("shop_there", TARGET)  # into the room of the large backup
    assert backed_up() == {"shop_small"}
    [lack] = wait_for("the doctor's error", lambda: [t for t in lacks() if "shop_large" in t])
    assert f"node h{TARGET}: " in lack
    assert "`backups: 1`" in lack

    clear("shop_there")
    wait_for("a new backup", lambda: "shop_large" in backed_up() and not lacks(), pause_s=1)

    lab.poweroff(SOURCE)
    lab.fill_disk(TARGET, 100 * MIB)  # before the leader knows of the loss
    cluster.wait_for_node(SOURCE, "down")
    log = lab.host(TARGET).directory / "stackd.log"
    wait_for("an attempt to give way", lambda: "default backups stay" in log.read_text())
    assert backed_up() == {"shop_large", "shop_small"}
    lab.free_disk(TARGET)

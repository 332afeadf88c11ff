"""On XFS, backups of a large file that is being written show one moment, and a restore has it."""

import shutil
from collections.abc import Iterator

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for

pytestmark = pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs xfsprogs")

MIB = 1 << 20
SOURCE = WORKERS[0]
PAGE = 8192
PAGES = 10_000  # more than one section of the mirror
STRIDE = 3917  # shares no factor with PAGES

# Each number goes into a page of its own, far from the last one, and nothing is synced.
WRITER = f"""
trap exit TERM
[ -e /data/table ] || {{
    dd if=/dev/zero of=/data/table bs={PAGE} count={PAGES}
    for i in $(seq {PAGES}); do
        printf %8d $i | dd of=/data/table bs={PAGE} seek=$((i * {STRIDE} % {PAGES})) conv=notrunc
        usleep 30000
    done
}} 2>/dev/null
while :; do sleep 1 & wait; done
"""


@pytest.fixture
def on_xfs(cluster: Cluster) -> Iterator[Cluster]:
    cluster.lab.give_disk(SOURCE, 2000 * MIB, "xfs")
    try:
        cluster.restore()
        yield cluster
    finally:
        cluster.stack("rm", "--yes", "paged", code=None)
        cluster.stack("backup", "rm", "--yes", "paged_data", code=None)
        cluster.lab.take_disk(SOURCE)


def numbers_in(table: bytes) -> list[int]:
    heads = (table[offset : offset + 8] for offset in range(0, len(table), PAGE))
    return sorted(int(head) for head in heads if any(head))


@pytest.mark.variant(of="test_a_ruined_volume_goes_back_to_yesterday")
def test_a_restore_has_each_write_up_to_one_moment(on_xfs: Cluster) -> None:
    cluster = on_xfs
    service = {
        **lean(),
        "command": ["sh", "-c", WRITER.replace("$", "$$")],
        "volumes": ["data:/data"],
    }
    service["deploy"] = {
        **service.get("deploy", {}),
        "placement": {"constraints": [f"node.hostname==h{SOURCE}"]},
    }
    volumes = {"data": {"x-stack": {"backups": 1, "every": "744h", "verify": False}}}
    file = cluster.compose_file({"services": {"db": service}, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "paged")
    volume = cluster.lab.engine(SOURCE, "GET", "/volumes/paged_data")
    table = cluster.lab.path_in(SOURCE, volume["Mountpoint"]) / "table"

    def written() -> int:
        return len(numbers_in(table.read_bytes())) if table.exists() else 0

    before = 0
    for _ in range(3):
        wait_for("more writes", lambda known=before: written() > known + 20)
        before = written()
        cluster.stack("backup", "run", "--keep", "0", "paged_data")
    after = written()
    wait_for("writes that the backup lacks", lambda: written() > after)

    rows = cluster.rows("backup", "ls", "paged_data")
    [newest] = [row["ID"] for row in rows if "newest" in row["KeptAs"]]
    cluster.stack("backup", "restore", "--yes", "paged_data", "--id", newest)
    restored = numbers_in(table.read_bytes())
    assert restored == list(range(1, len(restored) + 1))
    assert before <= len(restored) <= after
    log = (cluster.lab.host(SOURCE).directory / "stackd.log").read_text()
    assert "a mirror differs from its digests" not in log
    assert "cannot follow changes" not in log

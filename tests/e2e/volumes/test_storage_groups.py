"""Services that share storage run on one node, and stay there, in a project made for Compose."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, lean

ON_H3 = {"constraints": ["node.hostname==h3"]}
VOLUMES = {
    "media": {"x-stack": {"shared": True}},
    "sock": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}},
    "rows": {},
    "files": {},
}


@pytest.fixture
def checkout(cluster: Cluster, tmp_path: Path) -> Iterator[Path]:
    """A directory that each host has for itself, with the empty folders data and uploads."""
    with contextlib.ExitStack() as mounts:
        for host in HOSTS:
            cluster.lab.enter(host, "mount", "-t", "tmpfs", "checkout", str(tmp_path))
            mounts.callback(cluster.lab.enter, host, "umount", "-l", str(tmp_path), check=False)
            cluster.lab.enter(host, "mkdir", f"{tmp_path}/data", f"{tmp_path}/uploads")
        yield tmp_path


@pytest.mark.variant(of="test_a_first_deployment_places_the_group_with_all_its_constraints")
def test_services_find_each_others_files_and_keep_their_own_through_updates(
    cluster: Cluster, checkout: Path
) -> None:
    def mounting(*volumes: str, **deploy: Any) -> dict[str, Any]:
        return {**lean(**deploy), "volumes": list(volumes)}

    services = {
        "db": mounting(f"{checkout}/data:/d", placement=ON_H3),
        "app": mounting(f"{checkout}/uploads:/d"),
        "worker": mounting(f"{checkout}/uploads:/d"),
        "web": mounting("media:/d", replicas=2),
        "php": mounting("sock:/d"),
        "nginx": mounting("sock:/d"),
        "rows": mounting("rows:/d"),
        "files": mounting("files:/d"),
        "saver": {  # it starts last, and only one node suits it
            **mounting("rows:/d:ro", "files:/f:ro", placement=ON_H3),
            "depends_on": ["rows", "files"],
        },
    }

    def deploy() -> None:
        file = cluster.compose_file({"services": services, "volumes": VOLUMES})
        cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "kept")

    deploy()
    running = cluster.containers()
    for names in (("db",), ("app", "worker"), ("web",), ("php", "nginx"), ("rows", "saver")):
        first, *others = (one for name in names for one in running if one.service == f"kept_{name}")
        cluster.enter(first, "touch", "/d/file")
        assert all(cluster.enter(one, "ls", "/d").stdout == "file\n" for one in others), names
    [before] = cluster.wait_running("kept_db", 1)
    # Without its constraint, spreading would take it to a host with fewer tasks than h3.
    services["db"] = {**mounting(f"{checkout}/data:/d"), "environment": {"V": "2"}}
    deploy()
    [after] = cluster.wait_running("kept_db", 1, without={before.id})
    assert cluster.enter(after, "ls", "/d").stdout == "file\n"

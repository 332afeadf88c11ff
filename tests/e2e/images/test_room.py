"""Images go only where they fit, and tasks only to volumes that are what they ask for."""

import io
import json
import os
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.images.private_registry import (
    image,
    push,
    registry,  # noqa: F401 - a fixture
)
from tools.lab.cluster import Cluster, lean, wait_for
from tools.support.small_image import busybox_archive
from tools.workloads.registry import Registry

MIB = 1 << 20
TIGHT = 3  # the host with a small disk
THERE = {"constraints": [f"node.hostname==h{TIGHT}"]}


@pytest.fixture
def tight(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster, in which one worker has a disk of its own with a reserve of 64 MiB."""
    cluster.lab.give_disk(TIGHT, 1200 * MIB)
    try:
        cluster.restore()
        yield cluster
    finally:
        cluster.lab.free_disk(TIGHT)
        cluster.lab.take_disk(TIGHT)


def findings(cluster: Cluster, check: str) -> list[str]:
    found = json.loads(cluster.stack("cluster", "doctor", "--format", "json", code=None).stdout)
    return [f"{one['Node']}: {one['Text']}" for one in found if one["Check"] == check]


def import_large(cluster: Cluster, name: str, directory: Path) -> None:
    """Give the manager's engine an image of 8 MiB that takes 200 when it is unpacked."""
    file = directory / "large.tar"
    file.write_bytes(busybox_archive())
    with tarfile.open(file, "a") as tar:
        for path, content in (("random", os.urandom(8 * MIB)), ("filler", b"a" * 192 * MIB)):
            member = tarfile.TarInfo(path)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    cluster.docker("import", str(file), name)
    file.unlink()


@pytest.mark.variant(of="test_a_newer_image_that_does_not_fit_fails_one_task")
def test_a_filling_disk_costs_no_task_and_a_prune_frees_it(
    tight: Cluster,
    registry: Registry,  # noqa: F811 - the fixture
    tmp_path: Path,
) -> None:
    cluster, lab = tight, tight.lab

    def deploy(tag: str, code: int = 0) -> str:
        web = {
            **lean(placement=THERE, update_config={"monitor": "1s"}),
            "image": image(registry, tag),
        }
        file = cluster.compose_file({"services": {"web": web}})
        options = ("--stable", "0", "--with-registry-auth", "-c", file)
        env = {"DOCKER_CONFIG": cluster.docker_config}
        return cluster.stack("deploy", *options, "shop", code=code, env=env).stderr

    def pruned() -> list[str]:
        lines = cluster.stack("image", "prune", "--yes").stdout.splitlines()
        return [line for line in lines if line.startswith(f"h{TIGHT}: ") and "team/web" in line]

    pruned()  # what earlier tests have pulled
    push(cluster, registry, "2")
    deploy("1")
    deploy("2")
    registry.stop()
    assert ["kept for a rollback" in line for line in pruned()] == [True]
    registry.start()
    assert ["kept for a rollback" in line for line in pruned()] == [False]
    cluster.stack("rollback", "--stable", "0", "shop")
    (running,) = cluster.wait_running("shop_web", 1)

    import_large(cluster, image(registry, "large"), tmp_path)
    cluster.docker("push", "--quiet", image(registry, "large"))
    lab.fill_disk(TIGHT, 130 * MIB)
    assert "no room for image" in deploy("large", code=3)
    assert cluster.container_ids("shop_web") == {running.id}
    wait_for("the layers to go", lambda: lab.free_bytes(TIGHT) > 126 * MIB)

    lab.fill_disk(TIGHT, 40 * MIB)
    wait_for("the node to be named", lambda: "nearly full" in cluster.stack("node", "ls").stderr)
    cluster.deploy("new", {"web": lean(placement=THERE)}, "--detach")
    lab.engine(TIGHT, "POST", f"/containers/{running.id}/kill")
    cluster.wait_running("shop_web", 1, without={running.id})
    assert "disk nearly full on 1 node" in cluster.stack("ps", "--no-trunc", "new").stdout
    lab.free_disk(TIGHT)
    cluster.wait_running("new_web", 1)


@pytest.mark.variant(of="test_other_options_are_refused_with_nodes_and_values")
def test_other_options_and_a_second_writer_are_refused_or_said(cluster: Cluster) -> None:
    def deploy(options: dict[str, Any], *flags: str, code: int = 0) -> str:
        web = {**lean(placement=THERE), "volumes": ["files:/files"]}
        volumes = {"files": {"driver_opts": {"type": "tmpfs", "device": "old", **options}}}
        file = cluster.compose_file({"services": {"web": web}, "volumes": volumes})
        here = ("--stable", "0", "--resolve-image", "never", *flags)
        return cluster.stack("deploy", "-c", file, *here, "shop", code=code).stderr

    deploy({})
    (running,) = cluster.wait_running("shop_web", 1)
    wait_for("the report", lambda: cluster.rows("volume", "ls"))
    text = f"volume shop_files on h{TIGHT} has device 'old' instead of 'new'"
    assert text in deploy({"device": "new"}, "--dry-run", code=1)
    assert text in deploy({"device": "new"}, code=1)
    # only the node can fill a template in
    assert "on this node has device 'old' instead of 'h3'" in deploy(
        {"device": "{{.Node.Hostname}}"}, "--no-atomic", code=1
    )
    assert cluster.container_ids("shop_web") == {running.id}

    plain = ("run", "-d", "--network", "none", "-v", "shop_files:/files", "--name", "old-db")
    cluster.docker(*plain, "stackyard/test:1", host=TIGHT)
    text = f"container old-db on h{TIGHT} uses volume shop_files for writing"
    wait_for(
        "the doctor to name it", lambda: any(text in one for one in findings(cluster, "volumes"))
    )
    assert text in deploy({})
    cluster.docker("rm", "-f", "old-db", host=TIGHT)

    cluster.stack("rm", "--yes", "shop")
    cluster.stack("volume", "rm", "--yes", "shop_files")
    wait_for("the report", lambda: not cluster.rows("volume", "ls"))
    assert "warning" not in deploy({"device": "new"})

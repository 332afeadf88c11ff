"""What the container of a proof gets of its service and of a copy."""

import socket
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.node.restore_tests import _isolated, _within
from cluster.model.services.container import ContainerSpec, Driver, Mount, VolumeOptions
from cluster.model.services.service import NetworkAttachmentConfig, TaskExtensions, TaskSpec
from stack.engine_api.extensions import ContainerExtensions, Device, Hook
from tools.support.builders import make_service, make_task


def test_a_restore_test_reaches_neither_networks_nor_the_node_nor_live_data(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "s"))
    nfs = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))
    binds = (
        Mount(type="bind", source=str(tmp_path / n), target=f"/{n}") for n in ("", "s", "file")
    )
    mounts = (Mount(source="data", target="/data", volume_options=nfs), *binds)
    powers = ContainerExtensions(privileged=True, pid="host", devices=(Device(source="/dev/sda"),))
    spec = TaskSpec(
        container_spec=ContainerSpec(image="db", labels={"traefik.enable": "true"}, mounts=mounts),
        networks=(NetworkAttachmentConfig(target="host"),),
        log_driver=Driver(name="gelf"),
        extensions=TaskExtensions(container=powers, post_start=(Hook(command=("announce",)),)),
    )
    task = _isolated(
        replace(make_task("t1", make_service("db", host_ports=[5432])), spec=spec), "name"
    )
    container = task.spec.container_spec
    assert container is not None
    assert container.mounts == (
        Mount(target="/data", volume_options=VolumeOptions()),
        Mount(type="bind", source=str(tmp_path / "file"), target="/file", read_only=True),
    )
    assert [one.target for one in task.spec.networks] == ["none"]
    assert (task.endpoint_spec, container.labels) == (None, None)
    assert task.spec.extensions == TaskExtensions()
    assert task.spec.log_driver != spec.log_driver


@pytest.mark.parametrize("name", ["out", "loop", "missing", "../beside"])
def test_a_subpath_never_leads_out_of_a_backup(tmp_path: Path, name: str) -> None:
    files = tmp_path / "files"
    for directory in (files, files / "inside", tmp_path / "beside"):
        directory.mkdir()
    (files / "out").symlink_to(tmp_path / "beside")
    (files / "loop").symlink_to("loop")
    assert _within(files, "inside") == files / "inside"
    with pytest.raises(FailedPrecondition):
        _within(files, name)

from typing import Any

import pytest

from cluster.errors import InvalidArgument, PermissionDenied
from cluster.executor.payloads.create_payload import create_payload
from cluster.executor.payloads.node_policy import FORBIDDABLE, check_policy, parse_forbidden
from cluster.model.ids import ClusterId
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import (
    AppArmorOptions,
    BindOptions,
    ContainerSpec,
    Driver,
    Mount,
    Privileges,
    SeccompOptions,
    SelinuxContext,
    VolumeOptions,
)
from cluster.model.services.service import NetworkAttachmentConfig, TaskExtensions
from cluster.model.tasks.task import Task
from stack.engine_api.extensions import ContainerExtensions, Device, DeviceRequest
from tests.unit.cluster.executor.tasks import a_task


def request(task: Task) -> dict[str, Any]:
    return create_payload(task, NodeDescription(), ClusterId("c"), (1, 47))


def extended(**settings: Any) -> Task:
    return a_task(extensions=TaskExtensions(container=ContainerExtensions(**settings)))


def with_volume(driver: str, **options: str) -> Task:
    volume = VolumeOptions(driver_config=Driver(name=driver, options=options))
    mount = Mount(type="volume", source="data", target="/d", volume_options=volume)
    return a_task(ContainerSpec(image="app:1", mounts=(mount,)))


def with_bind() -> Task:
    bind = Mount(type="bind", source="/etc", target="/e", bind_options=BindOptions())
    return a_task(ContainerSpec(image="app:1", mounts=(bind,)))


def with_privileges(**members: Any) -> Task:
    return a_task(ContainerSpec(image="app:1", privileges=Privileges(**members)))


def with_seccomp(mode: str) -> Task:
    return with_privileges(seccomp=SeccompOptions(mode=mode))


@pytest.mark.parametrize(
    ("word", "task"),
    [
        ("privileged", extended(privileged=True)),
        ("host-binds", with_bind()),
        ("host-binds", with_volume("local", type="none", o="bind", device="/etc")),
        ("host-binds", with_volume("", type="ext4", device="/dev/sda1")),
        ("host-binds", with_volume("local", type="none", o="bind", device="tmp/x")),
        ("host-binds", with_volume("local", type="none", o="rbind", device="..")),
        ("host-binds", with_volume("local", o="bind", device="tmp/x")),
        ("host-binds", with_volume("local", type="overlay", o="lowerdir=/etc", device="overlay")),
        ("host-binds", with_volume("local", type="proc", device="proc")),
        ("host-binds", with_volume("local", type="sysfs", device="sysfs")),
        ("host-binds", with_volume("local", type="debugfs", device="none")),
        ("host-binds", with_volume("local", type="nfs", o="addr=10.0.0.1,bind", device="/etc")),
        ("host-binds", with_volume("local", type="tmpfs", o="rbind", device="/etc")),
        ("host-binds", with_volume("local", type="cifs", o="remount", device="/etc")),
        ("host-binds", with_volume("local-persist", mountpoint="/etc")),
        ("host-namespaces", a_task(networks=(NetworkAttachmentConfig(target="host"),))),
        ("host-namespaces", extended(pid="host")),
        ("host-namespaces", extended(ipc="host")),
        ("host-namespaces", extended(uts="host")),
        ("host-namespaces", extended(cgroup="host")),
        ("host-namespaces", extended(userns_mode="host")),
        ("host-namespaces", extended(cgroup_parent="/system.slice")),
        ("devices", extended(devices=(Device(source="/dev/fuse"),))),
        ("devices", extended(device_cgroup_rules=("c 1:3 rwm",))),
        ("devices", extended(device_requests=(DeviceRequest(count=-1, capabilities=("gpu",)),))),
        ("capabilities", a_task(ContainerSpec(image="app:1", capability_add=("CAP_SYS_ADMIN",)))),
        ("unconfined", with_seccomp("unconfined")),
        ("unconfined", extended(security_opt=("systempaths=unconfined",))),
        ("unconfined", extended(security_opt=("label:disable",))),
        ("unconfined", extended(security_opt=("label=type:spc_t",))),
        ("unconfined", extended(security_opt=("label:level:s0:c0.c1023",))),
        ("unconfined", extended(security_opt=("apparmor=of-my-own",))),
        ("unconfined", extended(security_opt=("no-new-privileges=false",))),
        ("unconfined", extended(security_opt=("writable-cgroups=true",))),
        ("unconfined", with_privileges(se_linux_context=SelinuxContext(type="spc_t"))),
        ("unconfined", with_privileges(app_armor=AppArmorOptions(mode="disabled"))),
        ("unconfined", extended(runtime="runc-of-my-own")),
        ("unconfined", extended(annotations={"org.systemd.property.DeviceAllow": "x"})),
        ("bridge", a_task()),
        ("bridge", a_task(networks=(NetworkAttachmentConfig(target="bridge"),))),
    ],
)
def test_a_setting_is_refused_if_the_node_forbids_it(word: str, task: Task) -> None:
    made = request(task)
    with pytest.raises(PermissionDenied, match=f"stackd --forbid {word}"):
        check_policy(made, frozenset((word,)))
    check_policy(made, frozenset(FORBIDDABLE) - {word, "bridge"})
    check_policy(made, frozenset())


@pytest.mark.parametrize(
    "task",
    [
        a_task(),
        with_volume("local", type="nfs", o="addr=10.0.0.1", device=":/export"),
        with_volume("", type="nfs4", o="addr=nas,rw,soft,nolock,vers=4.2", device=":/export"),
        with_volume("local", type="cifs", o="username=u,password=p,noperm", device="//nas/share"),
        with_volume("local", type="tmpfs", o="size=100m,uid=1000", device="tmpfs"),
        with_volume("local"),
        extended(ipc="private", cgroup="private", cpu_shares=10, oom_kill_disable=True),
        with_seccomp("default"),
        with_privileges(no_new_privileges=True),
    ],
)
def test_a_node_that_forbids_everything_runs_ordinary_tasks(task: Task) -> None:
    made = request(task)
    made["HostConfig"]["NetworkMode"] = "shop_default"
    check_policy(made, frozenset(FORBIDDABLE), networks=("shop_default",))
    made["HostConfig"]["NetworkMode"] = "none"
    check_policy(made, frozenset(FORBIDDABLE))


def test_networks_that_are_joined_later_count_as_well() -> None:
    made = request(a_task())
    made["HostConfig"]["NetworkMode"] = "shop_default"
    networks, places = ["shop_default", "shop_back"], ["shop_back", "bridge"]
    with pytest.raises(PermissionDenied, match="engine's own bridge"):
        check_policy(made, frozenset({"bridge"}), networks=networks, further=places)
    check_policy(made, frozenset({"bridge"}), networks=networks, further=places[:1])


@pytest.mark.parametrize(
    ("name", "value", "word"),
    [
        ("OfTomorrow", True, "privileged"),
        ("Binds", ["/:/host"], "privileged"),
        ("PidMode", "container:other", "host-namespaces"),
        ("NetworkMode", "container:other", "host-namespaces"),
    ],
)
def test_settings_that_are_not_known_to_be_harmless_are_forbidden(
    name: str, value: Any, word: str
) -> None:
    made = request(a_task())
    made["HostConfig"][name] = value
    with pytest.raises(PermissionDenied, match=f"stackd --forbid {word}"):
        check_policy(made, frozenset({word}))


def test_forbidden_settings_are_separated_by_commas_and_validated() -> None:
    assert parse_forbidden("privileged, host-binds,") == {"privileged", "host-binds"}
    assert parse_forbidden("") == frozenset()
    with pytest.raises(InvalidArgument, match="'privilege' is not one of privileged, host-binds"):
        parse_forbidden("privilege")

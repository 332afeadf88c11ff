"""How far services of a deploy token may reach, and which permission grants more."""

import typing
from collections.abc import Callable
from typing import Any, Literal

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.access.judged_members import JUDGED
from cluster.commands.access.token_scope import check_service
from cluster.errors import PermissionDenied
from cluster.model.ids import NetworkId, TokenId
from cluster.model.meta import Meta
from cluster.model.networks.network import Network, NetworkSpec
from cluster.model.placement import Placement
from cluster.model.services.container import (
    AppArmorOptions,
    BindOptions,
    ContainerSpec,
    CredentialSpec,
    Driver,
    Mount,
    Privileges,
    SeccompOptions,
    SelinuxContext,
    TmpfsOptions,
    VolumeOptions,
)
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import (
    NetworkAttachmentConfig,
    ServiceSpec,
    TaskExtensions,
    TaskSpec,
)
from cluster.model.token import GRANTABLE, WORKERS_ONLY, DeployToken
from stack.engine_api.extensions import (
    BlockIo,
    ContainerExtensions,
    Device,
    DeviceRequest,
    Extensions,
    Hook,
    PreStartStep,
)
from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.support.builders import make_state

TOKEN = DeployToken(id=TokenId("t"), meta=Meta(), name="ci", digest="", stacks=("shop",))

LABELS = {NAMESPACE_LABEL: "shop"}
NETWORK = NetworkAttachmentConfig(target="shop-net")
STATE = make_state(
    Network(id=NetworkId("shop-net"), meta=Meta(), spec=NetworkSpec(name="n", labels=LABELS))
)


def check(token: DeployToken, wanted: ServiceSpec) -> None:
    check_service(token, STATE, wanted)


def spec(**template: Any) -> ServiceSpec:
    wanted = {"networks": (NETWORK,), **template}
    return ServiceSpec(name="shop_web", labels=LABELS, task_template=TaskSpec(**wanted))


def as_step(wanted: ServiceSpec) -> ServiceSpec:
    """Return a harmless service with a `pre_start` step that has the settings of this one."""
    template = wanted.task_template
    settings = {"ContainerSpec": template.container_spec, "LogDriver": template.log_driver}
    given = {name: msgspec.to_builtins(part) for name, part in settings.items() if part}
    own = template.extensions.container if template.extensions else ContainerExtensions()
    plain = replace(
        template,
        container_spec=ContainerSpec(image="i"),
        log_driver=None,
        extensions=TaskExtensions(pre_start=(PreStartStep(template=given, container=own),)),
    )
    return replace(wanted, task_template=plain)


def container(**members: Any) -> ServiceSpec:
    return spec(container_spec=ContainerSpec(image="i", **members))


def mounted(**members: Any) -> ServiceSpec:
    return container(mounts=(Mount(target="/x", **members),))


def privileged(**members: Any) -> ServiceSpec:
    return container(privileges=Privileges(**members))


def extended(**members: Any) -> ServiceSpec:
    return spec(extensions=TaskExtensions(container=ContainerExtensions(**members)))


def publishing(*ports: int, mode: Literal["ingress", "host"] = "ingress") -> ServiceSpec:
    published = tuple(
        PortConfig(target_port=80, published_port=port, publish_mode=mode) for port in ports
    )
    return replace(spec(), endpoint_spec=EndpointSpec(ports=published))


def with_driver(**members: Any) -> VolumeOptions:
    return VolumeOptions(driver_config=Driver(**members))


def time_zone(**options: Any) -> ServiceSpec:
    bind = BindOptions(**options)
    return mounted(type="bind", source="/etc/timezone", read_only=True, bind_options=bind)


def in_memory(**options: str) -> ServiceSpec:
    driver = with_driver(options={"type": "tmpfs", "device": "tmpfs", **options})
    return mounted(source="shop_x", volume_options=driver)


NOT_PUBLIC = (
    "/etc",
    "/etc/localtime/../shadow",
    "/etc/localtime.d",
    "/etc/ssl/certs",
    "/srv/etc/localtime",
    "/usr/share/zoneinfo/../../../root",
    "/usr/share/zoneinfo/{{.Service.Labels.x}}",
    "/usr/share/zoneinfo-x",
    "/var/run/docker.sock",
)
WIDE = {"port": "ports", "volume": "volumes", "capability": "capabilities"}
OTHER_NARROW = ("port=2", "port=2222", "volume=other", "volume=shop2", "capability=SYS_NICE")

REACHING = [
    ("host-binds", mounted(type="bind", source="/")),
    ("host-binds", mounted(type="bind", source="shop_data")),
    ("host-binds", mounted(type="npipe", source="shop_x")),
    ("host-binds", mounted(type="cluster", source="shop_x")),
    ("host-binds", mounted(source="shop_x", volume_options=with_driver(name="nfs"))),
    (
        "host-binds",
        mounted(
            source="shop_x",
            volume_options=with_driver(options={"type": "none", "o": "bind", "device": "/"}),
        ),
    ),
    ("host-binds", mounted(volume_options=with_driver(name="local", options={"device": "/etc"}))),
    *(("host-binds", mounted(type="bind", source=path, read_only=True)) for path in NOT_PUBLIC),
    ("host-binds", mounted(type="bind", source="/etc/localtime")),
    ("host-binds", mounted(type="npipe", source="/etc/localtime", read_only=True)),
    ("host-binds", time_zone(propagation="rshared")),
    ("host-binds", time_zone(create_mountpoint=True)),
    ("host-binds", time_zone(read_only_non_recursive=True)),
    ("host-binds", in_memory(o="size=1m,bind")),
    ("host-binds", in_memory(device="/")),
    ("host-binds", in_memory(type="nfs")),
    ("volume=other_data", mounted(source="other_data")),
    ("volume=shop", mounted(source="shop")),
    ("volumes", mounted(source="shop_{{.Service.Labels.x}}")),
    ("host-namespaces", spec(networks=(NetworkAttachmentConfig(target="host"),))),
    ("host-namespaces", spec(networks=(NetworkAttachmentConfig(target="bridge"),))),
    ("host-namespaces", spec(networks=())),
    ("host-namespaces", replace(publishing(8080, mode="host"), task_template=TaskSpec())),
    ("capabilities", container(capability_add=("CAP_SYS_ADMIN",))),
    ("capabilities", container(capability_add=("CAP_CHOWN", "ALL"))),
    ("capabilities", container(capability_add=("NET_ADMIN",))),
    ("capability=IPC_LOCK", container(capability_add=("CAP_CHOWN", "ipc_lock"))),
    ("unconfined", container(oom_score_adj=-1000)),
    ("unconfined", privileged(seccomp=SeccompOptions(mode="unconfined"))),
    ("unconfined", privileged(seccomp=SeccompOptions(mode="custom", profile="e30="))),
    ("unconfined", privileged(app_armor=AppArmorOptions(mode="disabled"))),
    ("unconfined", privileged(se_linux_context=SelinuxContext(disable=True))),
    ("unconfined", privileged(credential_spec=CredentialSpec(file="x"))),
    ("log-drivers", spec(log_driver=Driver(name="syslog"))),
    ("port=22", publishing(22)),
    ("ports", publishing(8080, 2377)),
    ("ports", publishing(4789, mode="host")),
    ("privileged", spec(runtime="plugin")),
    ("privileged", extended(privileged=True)),
    ("devices", extended(devices=(Device(source="/dev/sda"),))),
    ("devices", extended(device_requests=(DeviceRequest(count=-1, capabilities=("gpu",)),))),
    ("devices", extended(device_cgroup_rules=("a *:* rwm",))),
    ("host-namespaces", extended(pid="host")),
    ("host-namespaces", extended(ipc="host")),
    ("host-namespaces", extended(uts="host")),
    ("host-namespaces", extended(cgroup="host")),
    ("host-namespaces", extended(userns_mode="host")),
    ("host-namespaces", extended(cgroup_parent="/")),
    ("unconfined", extended(runtime="runc-of-my-own")),
    ("unconfined", extended(security_opt=("seccomp=unconfined",))),
    ("unconfined", extended(annotations={"run.oci.keep_original_groups": "1"})),
    ("unconfined", extended(oom_kill_disable=True)),
]


@pytest.mark.parametrize("place", [lambda wanted: wanted, as_step], ids=["service", "step"])
@pytest.mark.parametrize(("word", "wanted"), REACHING)
def test_a_setting_that_reaches_beyond_the_container_needs_its_permission(
    word: str, wanted: ServiceSpec, place: Callable[[ServiceSpec], ServiceSpec]
) -> None:
    wanted = place(wanted)
    wide = WIDE.get(word.partition("=")[0], word)
    everything_else = replace(TOKEN, allowed=(*(set(GRANTABLE) - {wide}), *OTHER_NARROW))
    for token in (TOKEN, everything_else):
        with pytest.raises(PermissionDenied, match=f"deploy token ci may not .* --allow {word}$"):
            check(token, wanted)
    check(replace(TOKEN, allowed=(word,)), wanted)
    check(replace(TOKEN, allowed=(wide,)), wanted)


@pytest.mark.parametrize(
    "wanted",
    [
        publishing(0, 80, 443, 8080),
        mounted(source="shop_data"),
        mounted(source=""),
        time_zone(),
        time_zone(propagation="rprivate"),
        mounted(type="bind", source="/etc/localtime", read_only=True),
        mounted(type="bind", source="/usr/share/zoneinfo/Etc/GMT+1", read_only=True),
        mounted(type="bind", source="/etc/ssl/certs/ca-certificates.crt", read_only=True),
        in_memory(),
        in_memory(o="size=100m,uid=1000,noexec"),
        container(capability_drop=("ALL",), capability_add=("CAP_CHOWN", "net_bind_service")),
        extended(runtime="runc"),
        mounted(source="shop_data", volume_options=VolumeOptions(no_copy=True)),
        mounted(source="shop_data", volume_options=with_driver(name="local")),
        mounted(type="tmpfs", tmpfs_options=TmpfsOptions(size_bytes=1)),
        spec(networks=(NetworkAttachmentConfig(target="none"),)),
        replace(publishing(8080), task_template=TaskSpec()),  # in the network of published ports
        spec(log_driver=Driver(name="json-file", options={"max-size": "1m"})),
        spec(runtime="container"),
        privileged(no_new_privileges=True),
        privileged(seccomp=SeccompOptions(mode="default")),
        container(capability_drop=("ALL",), user="root", oom_score_adj=100),
        extended(ipc="private", cgroup="private", shm_size=1, blkio=BlockIo(weight=10)),
    ],
)
def test_a_setting_that_stays_in_the_container_is_allowed(wanted: ServiceSpec) -> None:
    check(TOKEN, wanted)
    check(TOKEN, as_step(wanted))


@pytest.mark.parametrize(
    ("constraints", "is_kept_off"),
    [
        ((), False),
        (("node.role==manager",), False),
        (("node.labels.a==worker",), False),
        (("node.labels.a==b", "node.role == Worker"), True),
        (("node.role!=manager",), True),
    ],
)
def test_a_token_can_be_limited_to_workers(
    constraints: tuple[str, ...], *, is_kept_off: bool
) -> None:
    token = replace(TOKEN, allowed=(WORKERS_ONLY,))
    wanted = spec(placement=Placement(constraints=constraints))
    check(TOKEN, wanted)
    if is_kept_off:
        check(token, wanted)
    else:
        with pytest.raises(PermissionDenied, match=r"on workers only: .* node\.role==worker"):
            check(token, wanted)


def structures(kind: Any, found: dict[str, Any]) -> dict[str, Any]:
    """Collect the structures that a type is made of, by name."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        assert found.setdefault(kind.__name__, kind) is kind, "two structures have one name"
        for field in msgspec.structs.fields(kind):
            structures(field.type, found)
    for part in typing.get_args(kind):
        structures(part, found)
    return found


def test_every_member_of_a_service_has_been_judged() -> None:
    """A new one must be added to judged_members.py or token_policy.py."""
    found = structures(Extensions, structures(ServiceSpec, {}))
    left = {
        f"{name}.{member}"
        for name, kind in found.items()
        for member in {*kind.__struct_fields__} ^ {*JUDGED.get(name, "").split()}
    }
    assert left == {"ContainerExtensions.privileged", "Hook.privileged"}
    assert found.keys() == JUDGED.keys()


def test_a_member_that_was_not_judged_is_refused() -> None:
    later = msgspec.defstruct(
        "Mount", [("host_path", str, "")], bases=(Mount,), frozen=True, kw_only=True
    )
    plain = container(mounts=(later(source="shop_a", target="/a"),))
    check(TOKEN, plain)
    reaching = container(mounts=(later(source="shop_a", target="/a", host_path="/"),))
    refused = r"ContainerSpec\.Mounts\[0\]\.HostPath \(.*--allow privileged"
    with pytest.raises(PermissionDenied, match=refused):
        check(TOKEN, reaching)
    check(replace(TOKEN, allowed=("privileged",)), reaching)


def test_an_unknown_member_of_a_step_is_refused() -> None:
    mount = {"Type": "volume", "Source": "shop_a", "Target": "/a", "HostPath": "/"}
    step = PreStartStep(template={"ContainerSpec": {"Mounts": [mount]}})
    wanted = spec(extensions=TaskExtensions(pre_start=(step,)))
    with pytest.raises(PermissionDenied, match=r"pre_start\[0\].*Mounts\[0\]\.HostPath"):
        check(TOKEN, wanted)


@pytest.mark.parametrize("kind", ["post_start", "pre_stop"])
def test_a_privileged_hook_needs_its_permission(kind: str) -> None:
    hook = Hook(command=("a",), user="root", environment={"A": "b"})
    check(TOKEN, spec(extensions=TaskExtensions(**{kind: (hook,)})))
    wanted = spec(extensions=TaskExtensions(**{kind: (replace(hook, privileged=True),)}))
    with pytest.raises(PermissionDenied, match=rf"{kind}\[0\]\.privileged .*--allow privileged"):
        check(TOKEN, wanted)
    check(replace(TOKEN, allowed=("privileged",)), wanted)

"""Which names can become previews, and what previews and other stacks may not share."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.previews import WantedPreview, keep_preview
from cluster.commands.networks import create_network
from cluster.commands.services import create_service, remove_service, update_service
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.container import Driver, Mount
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.resources import (
    DiscreteResource,
    GenericResource,
    Limits,
    ResourceRequirements,
    Resources,
)
from cluster.model.services.service import NetworkAttachmentConfig, ServiceSpec
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import (
    ContainerExtensions,
    Device,
    DeviceRequest,
    Extensions,
    PreStartStep,
    label_text,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.features.previews.previews import WANTED, Model, labels, service, volume


@pytest.fixture
def model() -> Model:
    """The stack shop and the preview pr, each with a network and a volume."""
    made = Model()
    for name, preview in (("shop", None), ("pr", WANTED)):
        network = NetworkSpec(name=f"{name}_net", driver="overlay", labels=labels(name))
        spec = service(name, volume(f"{name}_data", name))
        made.deploy(name, spec, networks=(network,), preview=preview)
    return made


def joined(network: str) -> tuple[NetworkAttachmentConfig, ...]:
    return (NetworkAttachmentConfig(target=network),)


def extended(**members: Any) -> ServiceSpec:
    return service("pr", labels=labels("pr") | {EXTENSION_LABEL: label_text(Extensions(**members))})


def with_settings(**settings: Any) -> ServiceSpec:
    return extended(container=ContainerExtensions(**settings))


def reserving(spec: ServiceSpec, **reserved: Any) -> ServiceSpec:
    limits = Limits(nano_cpus=10**9, memory_bytes=1 << 30)
    resources = ResourceRequirements(limits=limits, reservations=Resources(**reserved))
    return replace(spec, task_template=replace(spec.task_template, resources=resources))


def reading(source: str) -> ServiceSpec:
    return service("pr", Mount(type="bind", source=source, target="/host", read_only=True))


BACKED_UP = labels("pr") | BackupPolicy(backups=1).labels()
CRON = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "* * * * *"}
NFS = Driver(name="local", options={"type": "nfs", "device": ":/shop"})
SSD = GenericResource(discrete_resource_spec=DiscreteResource(kind="ssd", value=1))
SHARING = {
    "use volume shop_data, which is not": service("pr", volume("shop_data", "pr")),
    "use volume fixed, which is not": service("pr", volume("fixed", "pr")),
    "without the label": service("pr", Mount(source="pr_more", target="/more")),
    "behind a driver": service("pr", volume("pr_nfs", "pr", driver_config=NFS)),
    "back up volume": service("pr", volume("pr_more", "pr", labels=BACKED_UP)),
    "write to the host's /srv": service("pr", Mount(type="bind", source="/srv", target="/srv")),
    "sockets through /var/run/docker.sock": reading("/var/run/docker.sock"),
    "sockets through /srv/db.sock": reading("/srv/db.sock"),
    "sockets through /etc/../run/user": reading("/etc/../run/user"),
    "sockets through /:": reading("/"),
    "through ipc": with_settings(ipc="host"),
    "through pid": with_settings(pid="host"),
    "devices through privileged": with_settings(privileged=True),
    "through devices": with_settings(devices=(Device(source="/dev/sda"),)),
    "through device_cgroup_rules": with_settings(device_cgroup_rules=("b 8:* r",)),
    "through privileged": extended(
        pre_start=(PreStartStep(container=ContainerExtensions(privileged=True)),)
    ),
    "reserve CPUs": reserving(service("pr"), nano_cpus=10**9),
    "reserve CPUs, memory": reserving(service("pr"), memory_bytes=1 << 29),
    "or generic resources": reserving(service("pr"), generic_resources=(SSD,)),
    "use network shop_net": service("pr", networks=joined("shop_net")),
    "use network host": service("pr", networks=joined("host")),
    "publish a port": service(
        "pr", endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80),))
    ),
    "have a schedule": service("pr", labels=labels("pr") | CRON),
    "volume pr_data belongs to preview pr": service("shop", volume("pr_data", "shop")),
    "volume pr_new belongs to preview pr": service("shop", volume("pr_new", "shop")),
    "network pr_net belongs to preview pr": service("shop", networks=joined("pr_net")),
    "service pr_web belongs to preview pr": service("pr", labels=labels("shop")),
    "have service shop_web": service("shop", labels=labels("pr")),
}


@pytest.mark.parametrize("refusal", SHARING)
def test_an_update_cannot_make_a_preview_share_something(model: Model, refusal: str) -> None:
    spec = SHARING[refusal]
    found = model.state.service_by_name(spec.name)
    with pytest.raises(FailedPrecondition, match=refusal):
        model.write(lambda tx: update_service(tx, found.id, found.meta.version, spec))


def test_a_template_does_not_hide_a_previews_volume(model: Model) -> None:
    mount = replace(volume("x", "shop"), source='{{index .Service.Labels "of"}}_data')
    spec = service("shop", mount, name="shop_spy", labels=labels("shop") | {"of": "pr"})
    with pytest.raises(FailedPrecondition, match="volume pr_data belongs to preview pr"):
        model.write(lambda tx: create_service(tx, spec, model.new_id))


def test_a_preview_may_use_its_own_things_and_read_the_host(model: Model) -> None:
    zone = Mount(type="bind", source="/etc/localtime", target="/etc/localtime", read_only=True)
    mounts = (volume("pr_data", "pr"), Mount(target="/anonymous"), zone)
    model.deploy(
        "pr", service("pr", *mounts, name="pr_api", networks=joined("pr_net")), preview=WANTED
    )


def test_a_preview_may_have_limits_and_gpus(model: Model) -> None:
    gpu = DeviceRequest(count=1, capabilities=("gpu",))
    spec = reserving(with_settings(device_requests=(gpu,), ipc="shareable"))
    model.deploy("pr", replace(spec, name="pr_api"), preview=WANTED)


@pytest.mark.parametrize(("name", "stack"), [("pr_more", "shop"), ("shared", "pr")])
def test_name_and_label_of_a_network_agree(model: Model, name: str, stack: str) -> None:
    network = NetworkSpec(name=name, driver="overlay", labels=labels(stack))
    with pytest.raises(FailedPrecondition, match=f"network {name}"):
        model.write(lambda tx: create_network(tx, network, model.new_id()))


def test_an_ordinary_stack_never_becomes_a_preview_not_even_after_its_removal(model: Model) -> None:
    with pytest.raises(FailedPrecondition, match="is no preview, and cannot become one"):
        model.deploy("shop", preview=WANTED)
    model.write(lambda tx: remove_service(tx, "shop_web"))
    with pytest.raises(FailedPrecondition, match="was an ordinary stack"):
        model.begin("shop")


def test_a_preview_adopts_no_volume_whose_name_merely_collides(model: Model) -> None:
    model.deploy("blog", service("blog", volume("blog_pr_data", "blog")))
    with pytest.raises(FailedPrecondition, match="there is volume blog_pr_data"):
        model.begin("blog_pr")
    model.report("h2", old_data="forgotten")
    with pytest.raises(FailedPrecondition, match="there is volume old_data"):
        model.begin("old")
    with pytest.raises(FailedPrecondition, match="there is preview pr"):
        model.begin("pr_2")


def test_a_wrong_lifetime_is_refused(model: Model) -> None:
    with pytest.raises(InvalidArgument, match=r"Preview\.Lifetime: 0 ns"):
        model.write(lambda tx: keep_preview(tx, "new", WantedPreview(), model.new_id, lease=""))


def test_a_preview_takes_no_names_that_an_ordinary_stack_may_need(model: Model) -> None:
    with pytest.raises(FailedPrecondition, match="there is stack shop, which may need"):
        model.begin("shop_db")
    model.write(lambda tx: create_service(tx, service("blog"), model.new_id))
    with pytest.raises(FailedPrecondition, match="there is stack blog, which may need"):
        model.begin("blog_db")


@pytest.mark.parametrize("named", [("pr_api",), None])  # the earliest clients send none
def test_the_files_of_an_ordinary_stack_are_refused_for_a_preview(model: Model, named: Any) -> None:
    with pytest.raises(FailedPrecondition, match="is a preview, and is deleted"):
        model.deploy("pr", service("pr", name="pr_api"), named=named)

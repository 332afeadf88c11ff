"""Valid names and the number of list entries in a service's spec."""

import re
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.images.image_scope import pinned
from cluster.commands.networks import create_network
from cluster.commands.service_validation import validate_service_spec
from cluster.commands.services import create_service, update_service
from cluster.errors import InvalidArgument
from cluster.model.ids import NetworkId, ServiceId
from cluster.model.meta import Meta
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.container import (
    ConfigReference,
    ContainerSpec,
    Driver,
    Mount,
    SecretReference,
    VolumeOptions,
)
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import NetworkAttachmentConfig, Service, ServiceSpec, TaskSpec
from cluster.rules.spec_forms import MAX_ENTRIES
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tools.support.builders import counting_ids, make_state, seconds

PLUGIN = VolumeOptions(driver_config=Driver(name="pxd"))


def spec(**container: Any) -> ServiceSpec:
    template = TaskSpec(container_spec=ContainerSpec(image="i", **container))
    return ServiceSpec(name="web", task_template=template)


def joined(**network: Any) -> ServiceSpec:
    attachment = NetworkAttachmentConfig(**{"target": "net", **network})
    return ServiceSpec(name="web", task_template=TaskSpec(networks=(attachment,)))


def extended(**document: Any) -> ServiceSpec:
    return replace(spec(), labels={EXTENSION_LABEL: msgspec.json.encode(document).decode()})


def mounted(source: str, **members: Any) -> ServiceSpec:
    return spec(mounts=(Mount(source=source, target="/a", **members),))


def created(wanted: ServiceSpec) -> None:
    create_service(Transaction(ClusterState(), seconds(1)), wanted, counting_ids())


CONTAINER = "TaskTemplate.ContainerSpec"


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        (
            mounted("_" * 20_000),
            f"{CONTAINER}.Mounts[0].Source: '{'_' * 40}'… (20000 characters): use at most 255",
        ),
        (mounted("a" * 256), f"{CONTAINER}.Mounts[0].Source: 'aaa"),
        (mounted("a/../b"), f"{CONTAINER}.Mounts[0].Source: 'a/../b': use at most 255 of"),
        (mounted("a\x1b[2J"), f"{CONTAINER}.Mounts[0].Source: 'a\\x1b[2J': use"),
        (mounted("a" * 256, volume_options=PLUGIN), f"{CONTAINER}.Mounts[0].Source: 'aaa"),
        (joined(target="a b"), "TaskTemplate.Networks[0].Target: 'a b': use at most 255 of [a-"),
        (
            joined(aliases=("a", "b\n")),
            "TaskTemplate.Networks[0].Aliases[1]: 'b\\n': use at most 253",
        ),
        (joined(aliases=("a" * 254,)), "TaskTemplate.Networks[0].Aliases[0]: 'aaa"),
        (spec(hostname="a" * 65), f"{CONTAINER}.Hostname: 'aaa"),
        (spec(secrets=(SecretReference(secret_name="a/b"),)), f"{CONTAINER}.Secrets[0].SecretName"),
        (spec(configs=(ConfigReference(config_name="a/b"),)), f"{CONTAINER}.Configs[0].ConfigName"),
        (extended(depends_on={"a b": {}}), f"Labels[\"{EXTENSION_LABEL}\"].depends_on: 'a b': use"),
        (extended(networks={"a b": {}}), f"Labels[\"{EXTENSION_LABEL}\"].networks: 'a b': use"),
        (
            extended(pre_start=[{"template": {"ContainerSpec": {"Hostname": "a\t"}}}]),
            f"Labels[\"{EXTENSION_LABEL}\"].pre_start[0]: {CONTAINER}.Hostname: 'a\\t'",
        ),
    ],
)
def test_a_name_that_engines_reject_is_rejected(wanted: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgument, match=f"^{re.escape(message)}"):
        created(wanted)


@pytest.mark.parametrize(
    "wanted",
    [
        mounted("shop_data.1-a"),
        mounted("a" * 255),
        mounted("data-{{.Task.Slot}}"),
        mounted("size=10,name=a/b", volume_options=PLUGIN),
        mounted("/a b", type="bind"),
        spec(hostname="my_host.example"),
        spec(
            hostname="{{.Node.Hostname}}-{{.Task.Slot}}-of-a-service-with-a-rather-long-name-here"
        ),
        extended(depends_on={"shop_db": {}}),
        replace(spec(labels={"a": "x" * 500_000}), labels={"b": "x" * 500_000}),
    ],
)
def test_a_name_that_engines_accept_is_accepted(wanted: ServiceSpec) -> None:
    created(wanted)


def test_the_length_of_a_network_name_is_limited() -> None:
    for name in ("a" * 256, "a b", ""):
        tx = Transaction(ClusterState(), seconds(1))
        with pytest.raises(InvalidArgument, match=r"invalid network name '.*: use at most 255 of"):
            create_network(tx, NetworkSpec(name=name, driver="overlay"), NetworkId("n"))


MOUNTS = tuple(Mount(target=f"/{number}") for number in range(1001))
PORTS = tuple(PortConfig(target_port=80) for _ in range(65_536))


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        (spec(mounts=MOUNTS), f"{CONTAINER}.Mounts: 1001 entries, at most 1000 are allowed"),
        (spec(env=("A=1",) * (MAX_ENTRIES + 1)), f"{CONTAINER}.Env: 10001 entries, at most 10000"),
        (
            replace(spec(), labels={str(number): "" for number in range(MAX_ENTRIES + 1)}),
            "Labels: 10001 entries",
        ),
        (replace(spec(), endpoint_spec=EndpointSpec(ports=PORTS)), "EndpointSpec.Ports: 65536 ent"),
        (
            extended(pre_start=[{}] * 33),
            f'Labels["{EXTENSION_LABEL}"].pre_start: 33 entries, at most 32 are allowed',
        ),
    ],
)
def test_the_number_of_list_entries_is_limited(wanted: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgument, match=f"^{re.escape(message)}"):
        created(wanted)


@pytest.mark.slow
def test_a_service_may_publish_all_ports() -> None:
    ports = tuple(
        PortConfig(target_port=one, published_port=one, publish_mode="host")
        for one in range(1, 65_536)
    )
    created(replace(spec(), endpoint_spec=EndpointSpec(ports=ports)))


def test_an_existing_service_may_keep_entries_beyond_the_limits() -> None:
    former = replace(
        spec(mounts=(Mount(source="a b", target="/a"),), env=("A=1",) * (MAX_ENTRIES + 1)),
        name="web",
    )
    service = Service(id=ServiceId("s"), meta=Meta(), spec=former, spec_version=1)
    tx = Transaction(make_state(service), seconds(1))
    wanted = pinned(tx.state, (), replace(former, labels={"new": "label"}), None, former)
    update_service(tx, "s", service.meta.version, wanted)
    changed = replace(former, task_template=mounted("a c").task_template)
    with pytest.raises(InvalidArgument, match=r"Mounts\[0\]\.Source: 'a c'"):
        validate_service_spec(tx.state, changed, former)

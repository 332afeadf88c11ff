"""Settings of a service that Docker's API lacks, sent as a label."""

import json
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.convert.services import service_json
from cluster.api.convert.tasks import task_json
from cluster.commands.service_validation import validate_service_spec
from cluster.commands.services import create_service, update_service
from cluster.errors import InvalidArgument
from cluster.model.ids import NodeId
from cluster.model.meta import Meta
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import (
    NetworkAttachmentConfig,
    Service,
    ServiceSpec,
    TaskExtensions,
)
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.slot_reconciler import new_task
from stack.engine_api.extensions import ContainerExtensions
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.commands.transactions import spec
from tools.support.builders import make_network, make_state

NEW_ID = counting_ids()
PORTS = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080, publish_mode="host"),))
GUARDED = {"target": 80, "published": 8080, "host_ips": ["127.0.0.1"], "allow": ["cluster"]}


def extended(document: Any, **members: Any) -> ServiceSpec:
    return spec(labels={EXTENSION_LABEL: json.dumps(document)}, **members)


def create(store: MemoryStore, wanted: ServiceSpec) -> tuple[Service, tuple[str, ...]]:
    accepted = store.commit(lambda tx: create_service(tx, wanted, NEW_ID))
    service = store.view().service(accepted.service_id)
    assert service is not None
    return service, accepted.warnings


def test_the_label_is_kept_and_its_settings_are_decoded_into_the_task() -> None:
    wanted = extended({"container": {"privileged": True}})
    service, warnings = create(MemoryStore(), wanted)
    assert service.spec.labels == wanted.labels
    assert service.spec.task_template.extensions == TaskExtensions(
        container=ContainerExtensions(privileged=True)
    )
    assert warnings == ()


def test_the_decoded_settings_are_neither_shown_nor_accepted_from_a_client() -> None:
    service, _ = create(MemoryStore(), extended({"container": {"privileged": True}}))
    task = new_task(
        service,
        1,
        "t",
        desired_state=TaskState.RUNNING,
        start_after=Timestamp(0),
        restarts=0,
        now=Timestamp(0),
    )
    assert task.spec.extensions is not None
    assert "Stackyard" not in json.dumps(
        [service_json(service, make_state()), task_json(task, make_state())]
    )
    template = msgspec.structs.replace(
        spec().task_template,
        extensions=TaskExtensions(container=ContainerExtensions(privileged=True)),
    )
    smuggled, _ = create(MemoryStore(), spec(task_template=template))
    assert smuggled.spec.task_template.extensions is None


@pytest.mark.parametrize(
    ("document", "is_outdated"),
    [
        ({"container": {"privileged": True}}, False),
        ({"container": {"privileged": True, "runtime": ""}}, False),
        ({"container": {"privileged": True}, "depends_on": {"db": {}}}, False),
        ({"container": {"privileged": True, "runtime": "runsc"}}, True),
        ({}, True),
    ],
)
def test_only_a_change_of_the_container_replaces_tasks(document: Any, is_outdated: bool) -> None:
    store = MemoryStore()
    service, _ = create(store, extended({"container": {"privileged": True}}))
    task = new_task(
        service,
        1,
        "t",
        desired_state=TaskState.RUNNING,
        start_after=Timestamp(0),
        restarts=0,
        now=Timestamp(0),
    )
    task = msgspec.structs.replace(task, meta=Meta(), node_id=NodeId("n"))
    changed = extended(document)
    store.commit(lambda tx: update_service(tx, service.id, service.meta.version, changed))
    now = store.view().service(service.id)
    assert now is not None
    assert OutdatedCheck(store.view(), now)(task) is is_outdated


FIXED = {"networks": {"n": {"ipv4_address": "10.0.0.9"}}}


def test_an_address_outside_of_its_network_is_rejected() -> None:
    store = MemoryStore(make_network("n", subnet="10.0.1.0/24"))
    networks = (NetworkAttachmentConfig(target="n"),)
    template = replace(spec().task_template, networks=networks)
    with pytest.raises(
        InvalidArgument, match=r"n\.ipv4_address: 10\.0\.0\.9 is not in 10\.0\.1\.0"
    ):
        create(store, extended(FIXED, task_template=template))


def test_the_address_of_a_published_port_is_in_the_task() -> None:
    port = {"target": 80, "published": 8080, "host_ips": ["127.0.0.1"]}
    service, _ = create(MemoryStore(), extended({"ports": [port]}, endpoint_spec=PORTS))
    assert service.spec.task_template.extensions is not None


def test_an_endpoint_is_stored_with_default_mode_and_protocol() -> None:
    store = MemoryStore()
    service, _ = create(store, spec(endpoint_spec=PORTS))
    said = EndpointSpec(
        mode="vip",
        ports=(
            PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="host"),
        ),
    )
    assert service.spec.endpoint_spec == said
    same = spec(endpoint_spec=said)
    store.commit(lambda tx: update_service(tx, service.id, service.meta.version, same))
    updated = store.view().service(service.id)
    assert updated is not None
    assert msgspec.structs.replace(updated, meta=service.meta) == service


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        ({"container": {"devices": [{"source": "fuse"}]}}, "devices[0].source: 'fuse' is not"),
        (
            {"container": {"devices": [{"source": "/dev/a", "target": "b"}]}},
            "devices[0].target: 'b' is not",
        ),
        (
            {"container": {"devices": [{"source": "/dev/a", "permissions": "rx"}]}},
            "devices[0].permissions: 'rx' is not made of r, w and m",
        ),
        ({"container": {"device_cgroup_rules": ["c 1"]}}, "device_cgroup_rules[0]: 'c 1' is not"),
        (
            {"container": {"device_requests": [{"count": 1, "device_ids": ["0"]}]}},
            "device_requests[0]: count and device_ids exclude each other",
        ),
        ({"container": {"device_requests": [{"count": 1}]}}, "device_requests[0]: needs a driver"),
        (
            {"container": {"device_requests": [{"count": -2, "driver": "x"}]}},
            "device_requests[0].count: -2 is below -1",
        ),
        ({"container": {"mac_address": "02:42"}}, "mac_address: '02:42' is not a MAC address"),
        ({"container": {"cpuset": "0-"}}, "cpuset: '0-' is not like '0-2,4'"),
        ({"container": {"cpu_shares": -1}}, "cpu_shares: -1 is below 0"),
        ({"container": {"cpu_quota": -2}}, "cpu_quota: -2 is below -1"),
        ({"container": {"memswap_limit": -2}}, "memswap_limit: -2 is below -1"),
        ({"container": {"mem_swappiness": 101}}, "mem_swappiness: 101 is not from 0 to 100"),
        ({"container": {"blkio": {"weight": 5}}}, "blkio.weight: 5 is not from 10 to 1000"),
        (
            {"container": {"blkio": {"weight_device": [{"path": "/dev/a", "weight": 1001}]}}},
            "blkio.weight_device[0].weight: 1001 is not",
        ),
        (
            {"container": {"blkio": {"device_read_bps": [{"path": "/dev/a", "rate": -1}]}}},
            "blkio.device_read_bps[0].rate: -1 is below 0",
        ),
        (
            {"ports": [{"target": 80, "published": 9090, "host_ips": ["127.0.0.1"]}]},
            "ports[0]: the service publishes no port 9090 -> 80/tcp at all",
        ),
        (
            {"ports": [{"target": 80, "published": 8080, "host_ips": ["localhost"]}]},
            "ports[0].host_ips[0]: 'localhost' is no IPv4/IPv6 address",
        ),
        ({"ports": [{"target": 80, "published": 8080, "host_ips": []}]}, "host_ips: is empty"),
        (
            {"ports": [{"target": 80, "published": 8080, "hide_client": True}]},
            "ports[0].hide_client: applies only to ports in mode ingress",
        ),
        ({"ports": [{**GUARDED, "host_ips": []}]}, 'host_ips: must be ["127.0.0.1"] beside allow'),
        ({"ports": [{**GUARDED, "allow": [], "allow_at": ["::"]}]}, "allow_at: is for a port with"),
        ({"ports": [{**GUARDED, "allow_at": ["::1%; flush ruleset"]}]}, "has a zone"),
        ({"ports": [GUARDED, {**GUARDED, "allow": []}]}, "another item describes the same port"),
        ({"networks": {"n": {"ipv4_address": "::1"}}}, "n.ipv4_address: '::1' is no IPv4 address"),
        ({"networks": {"n": {"ipv6_address": "x"}}}, "n.ipv6_address: 'x' is no IPv6 address"),
        ({"networks": {"n": {"mac_address": "x"}}}, "n.mac_address: 'x' is not a MAC address"),
        ({"depends_on": {"web": {}}}, "depends_on.web: a service cannot depend on itself"),
    ],
)
def test_invalid_values_are_rejected_with_their_place(document: Any, problem: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        create(MemoryStore(), extended(document, endpoint_spec=PORTS))
    assert str(caught.value).startswith('Labels["com.stackyard.ext"].')
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        ({"pre_start": [{"template": {"Networks": []}}]}, r"pre_start\[0\]: template\.Networks"),
        (
            {"pre_start": [{"template": {"ContainerSpec": {"Image": "No"}}}]},
            r'pre_start\[0\]: TaskTemplate\.ContainerSpec\.Image: "No" is not',
        ),
        (
            {"pre_start": [{"template": {"ContainerSpec": {"Args": ["a\0"]}}}]},
            r"pre_start\[0\]: ContainerSpec\.Args\[0\]: contains a NUL character",
        ),
        (
            {"pre_start": [{"template": {"Resources": {"Limits": {"MemoryBytes": 1}}}}]},
            r"pre_start\[0\]: TaskTemplate\.Resources\.Limits\.MemoryBytes: invalid memory value 1",
        ),
        ({"pre_start": [{"container": {"cpu_shares": -1}}]}, r"container\.cpu_shares: -1 is below"),
        ({"pre_start": [{"environment": {"A=B": "1"}}]}, r"environment: 'A=B' is not a valid"),
        ({"post_start": [{"command": []}]}, r"post_start\[0\]\.command: names no program"),
        ({"pre_stop": [{"user": "a"}]}, r"missing required field `command`"),
    ],
)
def test_an_invalid_hook_is_rejected(document: Any, problem: str) -> None:
    with pytest.raises(InvalidArgument, match=problem):
        create(MemoryStore(), extended(document))


def test_hooks_become_members_of_the_template() -> None:
    wanted = extended({"pre_start": [{"template": {"ContainerSpec": {"Args": ["a"]}}}]})
    service, _ = create(MemoryStore(), wanted)
    assert service.spec.task_template.extensions is not None
    assert len(service.spec.task_template.extensions.pre_start) == 1


def test_the_length_of_a_service_is_limited() -> None:
    texts = {f"a{number}": 100_000 * "b" for number in range(15)}
    with pytest.raises(InvalidArgument, match=r"settings have 1500\d+ bytes, the limit is 1500000"):
        create(MemoryStore(), spec(labels=texts))
    del texts["a0"]
    create(MemoryStore(), spec(labels=texts))


def test_a_port_has_16_addresses_at_most_unless_it_was_stored_with_more() -> None:
    def on(count: int) -> ServiceSpec:
        port = {**GUARDED, "allow_at": [f"192.0.2.{number}" for number in range(count)]}
        return extended({"ports": [port]}, endpoint_spec=PORTS)

    create(MemoryStore(), on(16))
    with pytest.raises(InvalidArgument, match="allow_at: port 8080/tcp has 17 addresses, at most"):
        create(MemoryStore(), on(17))
    validate_service_spec(make_state(), on(40), on(40))
    with pytest.raises(InvalidArgument, match="has 41 addresses"):
        validate_service_spec(make_state(), on(41), on(40))

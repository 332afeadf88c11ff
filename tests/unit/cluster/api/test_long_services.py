"""The time that managers need for a service grows with its length, not with the square of it.

Each case is a valid service with one long member.  It is created, changed, shown to a read-only
token, and described to a node that publishes its ports.
"""

import json
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.convert.services import service_json
from cluster.api.payloads.decoding import decode_body
from cluster.commands.deployments.stacks import Deployment, deploy_stack
from cluster.commands.services import create_service, update_service
from cluster.dispatcher.network_views import NetworkViews
from cluster.model.ids import NodeId
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.service import ServiceSpec
from stack.engine_api.redaction import without_values
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.growth import grows_too_fast, seconds_of
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.api.ingress_node import INGRESS, NODE

Json = dict[str, Any]
SIZE = 670  # four times as many ports can be chosen by the cluster
NOTICEABLE_S = 0.1


def _each(count: int, item: Callable[[int], Any]) -> list[Any]:
    return [item(number) for number in range(count)]


def _container(**members: Any) -> Json:
    return {"TaskTemplate": {"ContainerSpec": members}}


def _task(**members: Any) -> Json:
    return {"TaskTemplate": members}


def _ports(count: int, **members: Any) -> list[Json]:
    return _each(count, lambda number: {"TargetPort": number + 1, **members})


def _extended(document: Json) -> Json:
    return {"Labels": {EXTENSION_LABEL: json.dumps(document)}}


def _settings_of_ports(count: int) -> Json:
    """Return ports of which the last quarter has settings."""
    ports = _each(count, lambda number: {"TargetPort": 80, "PublishedPort": number + 1})
    settings = _each(
        count // 4, lambda n: {"target": 80, "published": count - n, "host_ips": ["10.0.0.1"]}
    )
    return {"EndpointSpec": {"Ports": ports}, **_extended({"ports": settings})}


LONG: dict[str, Callable[[int], Json]] = {
    "variables": lambda n: _container(Env=_each(n, lambda i: f"A{i}=b")),
    "templates": lambda n: _container(Env=["A=" + n * "{{.Task.Slot}}"]),
    "words": lambda n: _container(Args=["mysql", *n * ["-p"]]),
    "equals signs": lambda n: _container(Args=["curl -u" + 10 * n * "="]),
    "labels": lambda n: {"Labels": {f"a{i}": "b" for i in range(n)}},
    "mounts": lambda n: _container(
        Mounts=_each(n // 3, lambda i: {"Type": "volume", "Source": "a", "Target": f"/{i}"})
    ),
    "hosts": lambda n: _container(Hosts=_each(n, lambda i: f"10.0.0.1 a{i}")),
    "slashes of an image": lambda n: _container(Image=n * "a/" + "a"),
    "constraints": lambda n: _task(
        Placement={"Constraints": _each(n, lambda i: f"node.labels.a=={i}")}
    ),
    "blanks of a constraint": lambda n: _task(
        Placement={"Constraints": [f"node.labels.a==b{10 * n * ' '}c"]}
    ),
    "published ports": lambda n: {
        "EndpointSpec": {"Ports": _each(n, lambda i: {"TargetPort": 80, "PublishedPort": i + 1})}
    },
    "ports with a number of the cluster's": lambda n: {"EndpointSpec": {"Ports": _ports(n)}},
    "ports on nodes": lambda n: {"EndpointSpec": {"Ports": _ports(n, PublishMode="host")}},
    "settings of ports": _settings_of_ports,
    "dependencies": lambda n: _extended({"depends_on": {f"a{i}": {} for i in range(n)}}),
    "steps": lambda n: {
        **_extended({"pre_start": n // 84 * [{"environment": {"A": "b"}}]}),
        **_container(Env=_each(n, lambda i: f"A{i}=b")),
    },
}


def _handle(body: Json) -> None:
    template = {"ContainerSpec": {}, **body.get("TaskTemplate", {})}
    template["ContainerSpec"] = {"Image": "busybox", **template["ContainerSpec"]}
    spec = decode_body(
        json.dumps({"Name": "web", **body, "TaskTemplate": template}).encode(), ServiceSpec
    )
    store = MemoryStore(INGRESS, NODE)
    store.commit(lambda tx: create_service(tx, spec, counting_ids()))
    (service,) = store.view().services
    changed = replace(spec, task_template=replace(spec.task_template, force_update=1))
    store.commit(lambda tx: update_service(tx, service.id, service.meta.version, changed))
    state = store.view()
    (service,) = state.services
    without_values(msgspec.json.decode(msgspec.json.encode(service_json(service, state))))
    view = NetworkViews(state).view_of(NodeId("a"))
    assert view is not None


@pytest.mark.parametrize("member", LONG)
def test_the_time_for_a_service_grows_linearly(member: str) -> None:
    def seconds(size: int) -> float:
        return seconds_of(lambda: _handle(LONG[member](size)))

    assert not grows_too_fast(seconds, SIZE, noticeable_s=NOTICEABLE_S)


def test_many_networks_get_their_subnets_in_linear_time() -> None:
    def deploy(count: int) -> None:
        networks = tuple(
            NetworkSpec(name=f"shop_{number}", driver="overlay", labels={NAMESPACE_LABEL: "shop"})
            for number in range(count)
        )
        wanted = Deployment(networks=networks)
        MemoryStore().commit(lambda tx: deploy_stack(tx, "shop", wanted, counting_ids()))

    assert not grows_too_fast(
        lambda count: seconds_of(lambda: deploy(count)), 100, noticeable_s=0.2
    )

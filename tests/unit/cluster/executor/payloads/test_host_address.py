"""Which interfaces a task with a port gets, and where its host name leads."""

import pytest
from msgspec.structs import replace

from cluster.executor.payloads.host_address import with_host_address
from cluster.executor.payloads.network_payload import further_endpoints, join_first, without_ingress
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import NetworkAttachmentConfig
from tests.unit.cluster.executor.payloads.joined_networks import FRONT, INGRESS, PLAIN, joined
from tests.unit.cluster.executor.tasks import a_task

OTHER = joined("back", "10.0.2.3/24", "10.0.2.1")
INTERNAL = OTHER._replace(network=replace(OTHER.network, is_internal=True))


def create(own, mode="ingress", **payload):
    """Return the create request, and the names of all networks that the container joins."""
    configs = tuple(NetworkAttachmentConfig(target=entry.network.id) for entry in own)
    task = replace(
        a_task(networks=configs),
        networks=tuple(entry.attachment for entry in (*own, INGRESS)),
        endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80, publish_mode=mode),)),
    )
    networks = without_ingress(task, [*own, INGRESS])
    payload["HostConfig"] = {}
    join_first(payload, networks, PLAIN)
    names = [payload["HostConfig"]["NetworkMode"], *further_endpoints(task, networks)]
    return with_host_address(payload, task), names


@pytest.mark.parametrize(
    ("own", "mode", "names"),
    [
        ([FRONT], "ingress", ["front"]),
        ([INTERNAL, FRONT], "host", ["front", "back"]),
        ([INTERNAL], "ingress", ["back"]),
        ([INTERNAL], "host", ["back", "ingress"]),
        ([], "ingress", ["ingress"]),
    ],
)
def test_a_container_joins_ingress_only_if_no_router_can_stand_in(own, mode, names):
    assert create(own, mode)[1] == names


def test_the_host_name_and_the_resolver_are_in_the_network_of_the_visitors():
    payload, _ = create([INTERNAL, FRONT], Hostname="web", Domainname="shop.test")
    assert payload["HostConfig"]["ExtraHosts"] == ["web.shop.test web:10.0.1.3"]
    assert payload["HostConfig"]["Dns"] == ["10.0.1.1"]
    options = payload["NetworkingConfig"]["EndpointsConfig"]["front"]["DriverOpts"]
    assert options["stackyard.ingress"] == "10.255.0.9/16"


def test_the_engine_names_a_container_in_one_network_and_one_of_dockers_clients():
    for payload, _ in (create([FRONT], Hostname="web"), create([OTHER, FRONT])):
        assert "ExtraHosts" not in payload["HostConfig"]

import pytest

from cluster.api.payloads.networks import decode_network_request, decode_network_spec
from cluster.errors import InvalidArgument
from tests.unit.cluster.api.golden_files import golden


@pytest.mark.parametrize("number", range(len(golden("network-create-requests"))))
def test_recorded_overlay_requests_are_for_the_cluster(number: int) -> None:
    body = golden("network-create-requests")[number]["body"]
    assert decode_network_request(body).is_for_cluster
    assert decode_network_spec(body).name == body["Name"]


def test_other_networks_are_for_the_engine() -> None:
    assert not decode_network_request({"Name": "a", "Driver": "bridge"}).is_for_cluster
    assert not decode_network_request({"Name": "a"}).is_for_cluster
    assert decode_network_request({"Name": "a", "ingress": True}).is_for_cluster


def test_an_overlay_cannot_have_local_scope() -> None:
    with pytest.raises(InvalidArgument, match="cannot downgrade network scope"):
        decode_network_request({"Name": "a", "Driver": "overlay", "Scope": "local"})

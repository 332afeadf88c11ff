"""Which networks a node keeps that are not in its view any more."""

from cluster.model.networks.network_view import NodeView
from cluster.network.node_network import retain_used_networks
from tests.unit.cluster.network.views import front

GONE = NodeView(own_index=0, own_address="")
OLD = NodeView(own_index=2, own_address="192.0.2.2", networks=(front(),))


def test_a_node_that_left_keeps_its_index_while_containers_use_its_networks() -> None:
    kept, retained = retain_used_networks(GONE, OLD, {"front000"})
    assert retained == ("front000",)
    assert (kept.own_index, kept.own_address) == (2, "192.0.2.2")
    assert not kept.networks[0].tasks
    assert retain_used_networks(GONE, OLD, set()) == (GONE, ())

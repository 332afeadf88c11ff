"""What the leader records of nodes that are silent, half alive, or back."""

import asyncio
from contextlib import aclosing

import pytest

from cluster.model.networks.reach import BadPath, Reach
from cluster.model.nodes.node import NodeDescription
from cluster.model.units import SECOND_NS
from cluster.rpc.messages import OutageRequest, SessionRequest
from stack.version import VERSION
from tests.unit.cluster.dispatcher.peers import Peer, leading, node


@pytest.mark.parametrize("is_hanging", [False, True])
def test_containers_may_serve_beside_an_engine_that_hangs_but_not_one_that_has_ended(is_hanging):
    @leading(node("w1"))
    async def check(store, dispatcher):
        outage = OutageRequest(reason="no engine", is_hanging=is_hanging)
        await dispatcher.report_outage(Peer(dispatcher, "w1").caller, outage)
        status = store.view().node("w1").status
        assert (status.state, status.may_serve) == ("down", is_hanging)

    check()


@leading(node("w1"), node("w2"))
async def test_only_bad_paths_to_other_members_are_stored(store, dispatcher):
    paths = tuple(BadPath(node_id=name) for name in ("w1", "w2", "gone"))
    await dispatcher.report_reach(Peer(dispatcher, "w1").caller, Reach(bad_paths=paths))
    assert store.view().node("w1").reach == Reach(bad_paths=(BadPath(node_id="w2"),))


@leading(node("w1"))
async def test_stalls_and_silences_are_recorded_and_reboots_are_not(store, dispatcher):
    async def silences_after(away_s, **request):
        await asyncio.sleep(away_s)
        asked = SessionRequest(
            description=NodeDescription(stackd_version=VERSION), addr="10.0.0.5", **request
        )
        async with aclosing(dispatcher.session(Peer(dispatcher, "w1").caller, asked)) as stream:
            await anext(stream)
        return [silence.is_stall for silence in store.view().node("w1").silences]

    assert await silences_after(0) == []
    assert await silences_after(60) == []
    assert await silences_after(0, had_session=True, stall_ns=SECOND_NS) == []
    assert await silences_after(60, had_session=True) == [False]
    assert await silences_after(0, had_session=True, stall_ns=6 * SECOND_NS) == [False, True]

"""When the leader lets another manager lead for the sake of a node."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from cluster.daemon.roles.cut_off_nodes import MAX_PAUSE_S, CutOffNodes, HandOverPace
from cluster.errors import Unavailable
from cluster.model.nodes.node import ManagerStatus
from cluster.rpc.messages import TakeOverRequest
from tests.support.manual_clock import ManualClock
from tools.support.builders import make_node, make_state
from tools.support.identities import credentials


def test_endless_complaints_cause_ever_fewer_elections():
    pace = HandOverPace()
    granted = [now_s for now_s in range(2000) if pace.claim(now_s)]
    pauses = [later - earlier for earlier, later in pairwise(granted)]
    assert pauses == [10, 20, 40, 80, 160, 320, 600, 600]
    calm_s = granted[-1] + 2 * MAX_PAUSE_S
    assert pace.claim(calm_s)
    assert pace.claim(calm_s + 10)


async def test_the_leader_hands_over_only_to_a_manager_and_for_a_node_that_is_down():
    follower = replace(make_node("m"), manager_status=ManagerStatus(raft_id=7, addr="m:1"))
    state = make_state(follower, make_node("ready"), make_node("down", state="down"))
    transfers = []
    leader = CutOffNodes(lambda: state, transfers.append, None, ManualClock())

    async def ask(caller, node):
        identity = credentials(caller, "manager").identity
        await leader.hand_over(identity, TakeOverRequest(node_id=node))

    for caller, node in (("m", "ready"), ("m", "unknown"), ("ready", "down")):
        with pytest.raises(Unavailable, match="is not down, or the caller is no manager"):
            await ask(caller, node)
    await ask("m", "down")
    with pytest.raises(Unavailable, match="a short while ago"):
        await ask("m", "down")
    assert transfers == [7]

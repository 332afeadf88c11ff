"""A node that leaves is demoted first: the side of the node, and that of the leader."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from cluster.commands.nodes import remove_node
from cluster.daemon.roles import leave
from cluster.daemon.roles.leave import LeaveHandler, request_demotion
from cluster.errors import FailedPrecondition, NotLeader, Unavailable
from cluster.model.nodes.node import ManagerStatus, Node
from cluster.raft.entry import ConfState
from cluster.replication.role_changes import quorum_refusal
from cluster.replication.role_manager import RoleManager, group_of
from cluster.rpc.messages import Empty
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_cluster, make_node
from tools.support.identities import credentials

LEADER, LEAVER = 1, 2


class GroupSeenByLeader:
    """The consensus group as the leader sees it; who leaves has not heard of it."""

    def __init__(self, conf: ConfState) -> None:
        self.raft_id = LEADER
        self.conf = conf

    @property
    def tracker(self):
        return self

    def reachable(self) -> frozenset[int]:
        return frozenset(self.conf.members)

    def caught_up(self) -> frozenset[int]:
        return frozenset()

    async def change_members(self, conf: ConfState) -> None:
        self.conf = conf

    def transfer_leadership(self, to: int) -> None:
        raise AssertionError(f"nobody asked for {to} to lead")


class Managers:
    """The leader of a group, with what lets nodes go."""

    def __init__(self, conf: ConfState, leaver: Node) -> None:
        leader = make_node("leader", role="manager")
        status = ManagerStatus(raft_id=LEADER, addr="10.0.0.1:2377")
        cluster = replace(make_cluster(), last_raft_id=LEAVER)
        self.store = MemoryStore(cluster, replace(leader, manager_status=status), leaver)
        self.group = GroupSeenByLeader(conf)
        self._releases = LeaveHandler(self.store, self._check_demotion)

    async def _check_demotion(self, node: Node) -> None:
        if node.manager_status is not None:
            refusal = quorum_refusal(group_of(self.group), node.manager_status.raft_id)
            if refusal is not None:
                raise FailedPrecondition(refusal)

    @asynccontextmanager
    async def at_work(self) -> AsyncIterator[None]:
        duty = RoleManager(self.store, self.group)
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(duty.run())
            yield
            running.cancel()

    async def release(self) -> None:
        await self._releases.release(credentials("leaver", "worker").identity, Empty())


def promoted(raft_id: int = LEAVER) -> Node:
    status = ManagerStatus(raft_id=raft_id, addr="10.0.0.2:2377")
    return replace(make_node("leaver", role="manager"), manager_status=status)


def awaiting_promotion() -> Node:
    """A worker that is to be promoted as soon as it has said where it is reached."""
    worker = make_node("leaver")
    return replace(worker, spec=replace(worker.spec, role="manager"))


@pytest.mark.parametrize(
    ("conf", "leaver"),
    [
        (ConfState((LEADER, LEAVER), ()), promoted()),
        (ConfState((LEADER,), (LEAVER,)), promoted()),
        (ConfState((LEADER,), ()), promoted()),
        (ConfState((LEADER,), ()), awaiting_promotion()),
        (ConfState((LEADER,), ()), make_node("leaver")),
    ],
    ids=["voter", "learner", "no member yet", "awaiting promotion", "worker"],
)
async def test_a_node_that_left_can_be_removed_and_does_not_count_for_the_quorum(
    conf: ConfState, leaver: Node
) -> None:
    managers = Managers(conf, leaver)
    async with managers.at_work():
        await managers.release()
        assert managers.group.conf == ConfState((LEADER,), ())
        node = managers.store.view().node(leaver.id)
        assert node is not None
        assert (node.spec.role, node.role, node.manager_status) == ("worker", "worker", None)
        [leader] = (one for one in managers.store.view().nodes if one.id != leaver.id)
        assert (leader.spec.role, leader.role) == ("manager", "manager"), "only who asks is let go"
        await managers.store.update(lambda tx: remove_node(tx, "leaver", force=True))


@pytest.mark.parametrize("leaver", [promoted(), make_node("leaver")], ids=["manager", "worker"])
async def test_a_node_that_joined_and_never_registered_is_removed(leaver: Node) -> None:
    managers = Managers(ConfState((LEADER,), ()), replace(leaver, description=None))
    async with managers.at_work():
        await managers.release()
    assert managers.store.view().node(leaver.id) is None
    assert [entry.action for entry in managers.store.view().audit][-1] == "cluster leave"


async def test_a_leaving_worker_makes_no_log_entry() -> None:
    managers = Managers(ConfState((LEADER,), ()), make_node("leaver"))
    before = managers.store.entries
    await managers.release()
    assert managers.store.entries == before


async def test_a_manager_that_the_quorum_needs_cannot_leave() -> None:
    managers = Managers(ConfState((LEAVER,), (LEADER,)), promoted())
    with pytest.raises(FailedPrecondition, match="last manager"):
        await managers.release()
    node = managers.store.view().node(promoted().id)
    assert node is not None
    assert node.spec.role == "manager"


async def test_a_follower_refuses_to_release_a_node() -> None:
    managers = Managers(ConfState((LEADER, LEAVER), ()), promoted())
    managers.store.is_leader = False
    with pytest.raises(NotLeader):
        await managers.release()


class FakeReleases:
    """Managers that are asked to let a node go: answers in turn, the last one for ever."""

    def __init__(self, *outcomes: Exception | None) -> None:
        self._outcomes = list(outcomes)
        self.addrs: list[str] = []

    async def __call__(self, addr: str) -> None:
        self.addrs.append(addr)
        outcome = self._outcomes.pop(0) if len(self._outcomes) > 1 else self._outcomes[0]
        if outcome is not None:
            raise outcome


async def test_the_request_is_repeated_at_the_next_leader() -> None:
    leaders = ["a:1", "", "b:1"]
    releases = FakeReleases(Unavailable("it has handed over"), None)
    await request_demotion(lambda: leaders.pop(0), releases, leader_timeout_s=60)
    assert releases.addrs == ["a:1", "b:1"]


async def test_a_refusal_is_final() -> None:
    releases = FakeReleases(FailedPrecondition("loss of quorum"))
    with pytest.raises(FailedPrecondition):
        await request_demotion(lambda: "a:1", releases, leader_timeout_s=60)
    assert releases.addrs == ["a:1"]


async def test_the_time_for_leaving_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leave, "DEMOTION_TIMEOUT_S", 0.1)
    with pytest.raises(NotLeader):
        await request_demotion(lambda: "", FakeReleases(None), leader_timeout_s=0)
    with pytest.raises(Unavailable, match="it stands still"):
        await request_demotion(
            lambda: "a:1", FakeReleases(Unavailable("it stands still")), leader_timeout_s=0
        )
    with pytest.raises(Unavailable, match="in time"):
        await request_demotion(
            lambda: "a:1", FakeReleases(Unavailable("not yet")), leader_timeout_s=60
        )

"""The first state after a restore: one new manager, and no access with outdated credentials."""

import itertools

import msgspec
import pytest

from cluster.api.local_node import RestoreRequest
from cluster.ca.authority import Authority, new_key_and_request
from cluster.ca.chain import digest_of
from cluster.ca.credentials import belong_together
from cluster.ca.identity import identity_of
from cluster.ca.revocation import check_member
from cluster.commands.access.tokens import (
    authenticate,
    confirm_token,
    create_token,
    make_remote,
    remote_key,
)
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import restore_cluster
from cluster.daemon.process import new_id
from cluster.errors import InvalidArgument, PermissionDenied, Unauthenticated
from cluster.model.audit import Author
from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.nodes.generation import generation_of
from cluster.model.nodes.node import (
    IssuedCertificate,
    ManagerStatus,
    Node,
    NodeSpec,
    NodeStatus,
    Role,
)
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.token import RemoteKey
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import SystemClock
from cluster.store.audit_log import record
from cluster.store.change import Created
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tools.support.builders import make_service, make_task_spec
from tools.support.identities import CLUSTER_ID, cluster_object, credentials, root_ca

MANAGERS, WORKER = ("m1", "m2"), "w1"


def node(name: str, raft_id: int = 0) -> Created:
    role: Role = "manager" if raft_id else "worker"
    given = credentials(name, role).certificate_pem
    return Created(
        Node(
            id=NodeId(name),
            meta=Meta(),
            spec=NodeSpec(role=role),
            role=role,
            certificates=(
                IssuedCertificate(digest=digest_of(given), not_after=Timestamp(1 << 62)),
            ),
            status=NodeStatus(state="ready", addr="10.0.0.9"),
            manager_status=ManagerStatus(raft_id=raft_id, addr="10.0.0.9:2377")
            if raft_id
            else None,
        )
    )


def task(name: str, on: str) -> Created:
    return Created(
        Task(
            id=TaskId(name),
            meta=Meta(),
            service_id=ServiceId("s"),
            service_name="s",
            spec=make_task_spec(),
            slot=1,
            node_id=NodeId(on),
            status=TaskStatus(state=TaskState.RUNNING),
            desired_state=TaskState.RUNNING,
        )
    )


STATE = ClusterState().apply(
    (
        Created(msgspec.structs.replace(cluster_object(), last_raft_id=2)),
        node("m1", 1),
        node("m2", 2),
        node(WORKER),
        task("on-manager", "m1"),
        task("on-worker", WORKER),
    )
)


def restored(state: ClusterState = STATE, *, keep_root: bool = False):
    numbers = itertools.count(1)
    return restore_cluster(
        state,
        RestoreRequest(passphrase="p", keep_root=keep_root),
        NodeAddresses("0.0.0.0:2377", "10.0.0.77", "10.0.0.77:2377"),
        SystemClock(),
        new_id=lambda: f"new{next(numbers)}",
    )


@pytest.mark.parametrize("keep_root", [False, True])
def test_this_node_is_the_only_manager_and_has_a_certificate(*, keep_root: bool) -> None:
    membership, mine, state = restored(keep_root=keep_root)
    managers = [one for one in state.nodes if one.manager_status]
    assert [one.id for one in managers] == [membership.node_id]
    assert managers[0].manager_addr == "10.0.0.77:2377"
    assert membership.raft_id not in (0, 1, 2)
    assert belong_together(mine)
    assert mine.identity.role == "manager"
    check_member(mine.identity, mine.certificate_pem, state)
    before, now = cluster_object(), state.cluster
    assert now is not None
    assert (mine.root_ca_pem == before.root_ca.cert_pem) is keep_root
    assert (now.worker_token == before.worker_token) is keep_root
    assert (now.manager_token == before.manager_token) is keep_root
    assert now.generation == generation_of(membership.raft_id) > before.generation


def test_credentials_issued_after_the_backup_are_refused() -> None:
    _, _, state = restored()
    noted_then = credentials(WORKER, "worker")
    check_member(noted_then.identity, noted_then.certificate_pem, state)
    key_pem, csr_pem = new_key_and_request()
    del key_pem
    for name, role in ((WORKER, "worker"), ("joined since", "manager")):
        since = Authority(root_ca()).sign(
            csr_pem,
            node_id=NodeId(name),
            role=role,
            cluster_id=CLUSTER_ID,
            validity_ns=3600 * SECOND_NS,
            now=SystemClock().now(),
        )
        with pytest.raises(Unauthenticated, match="older root"):
            check_member(identity_of(since), since, state)


def test_deploy_tokens_are_disabled_until_they_are_confirmed() -> None:
    tx = Transaction(STATE, Timestamp(1))
    made = create_token(
        tx, "ci", new_id, stacks=("shop",), until=Timestamp(0), allowed=(), networks=()
    )
    _, _, state = restored(STATE.apply(tx.changes))
    with pytest.raises(Unauthenticated, match="stack token confirm ci"):
        authenticate(state, made.text, Timestamp(2))
    later = Transaction(state, Timestamp(2))
    confirm_token(later, "ci")
    assert authenticate(state.apply(later.changes), made.text, Timestamp(2)).name == "ci"


def test_remote_tokens_keep_their_key() -> None:
    newest = msgspec.structs.replace(cluster_object(), stored_format=3)
    before = ClusterState().apply([Created(newest)])
    tx, key = Transaction(before, Timestamp(1)), RemoteKey(certificate_pem="c", key_pem="k")
    create_token(tx, "ci", new_id, stacks=("shop",), until=Timestamp(0), allowed=(), networks=())
    make_remote(tx, "ci", key, ())
    assert remote_key(restored(before.apply(tx.changes))[2]) == key


def test_former_managers_are_removed_and_workers_are_down() -> None:
    _, _, state = restored()
    for name in MANAGERS:
        assert state.node(NodeId(name)) is None
        former = credentials(name, "manager")
        with pytest.raises(PermissionDenied):
            check_member(former.identity, former.certificate_pem, state)
    worker = state.node(NodeId(WORKER))
    assert worker is not None
    assert worker.status.state == "down"
    again = credentials(WORKER, "worker")
    check_member(again.identity, again.certificate_pem, state)


def test_tasks_of_former_managers_are_orphaned() -> None:
    _, _, state = restored()
    lost, kept = state.task(TaskId("on-manager")), state.task(TaskId("on-worker"))
    assert lost is not None
    assert kept is not None
    assert lost.status.state is TaskState.ORPHANED
    assert kept.status.state is TaskState.RUNNING  # its node is down: it is replaced elsewhere


def test_the_restore_is_recorded_in_the_audit_log() -> None:
    tx = Transaction(STATE, Timestamp(1))
    tx.create(make_service("web"))
    record(tx, STATE, Author(name="user root"), "service create")
    membership, _, state = restored(STATE.apply(tx.changes))
    before, last = state.audit
    assert before.action == "service create"
    assert (last.action, last.author.node_id) == ("backup cluster restore", membership.node_id)
    assert {(one.deed, one.name) for one in last.changes} >= {("removed", "m1"), ("removed", "m2")}


def test_a_state_without_a_cluster_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="holds no cluster"):
        restored(ClusterState())

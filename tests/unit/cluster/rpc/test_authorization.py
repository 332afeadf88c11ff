"""Every method between nodes, called with every kind of certificate, over real TLS."""

import asyncio
import ssl
from contextlib import AsyncExitStack, asynccontextmanager

import msgspec
import pytest

from cluster.ca.authority import Authority, new_key_and_request
from cluster.ca.credentials import NodeCredentials
from cluster.ca.revocation import revoke_manager_certificates, with_certificate
from cluster.ca.root_rotation import accepted_roots, begin, chain_of
from cluster.errors import (
    InvalidArgument,
    NotLeader,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from cluster.model.cluster import RemovedNode, RetiredRoot
from cluster.model.ids import ClusterId, NodeId
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node, Role
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc import methods
from cluster.rpc.authorization import check_membership
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty, ForwardPart, ForwardRequest, LogOrder
from cluster.rpc.methods import ALL_METHODS, MANAGERS
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.tls_context import client_context, server_context, unverified_client_context
from cluster.runtime.clock import SystemClock
from cluster.store.change import Created, Updated
from cluster.store.state import ClusterState
from tools.support.identities import (
    CLUSTER_ID,
    cluster_object,
    credentials,
    expired_credentials,
    root_ca,
)

NOW = SystemClock().now()


def member(name: str, role: Role) -> Created:
    """A node as the store has it, with the certificate that `credentials` gives it."""
    given = credentials(name, role)
    node = Node(id=NodeId(name), meta=Meta(), role=role)
    return Created(with_certificate(node, given.certificate_pem, given.identity.not_after))


STATE = ClusterState().apply(
    (
        member("m2", "manager"),
        member("w1", "worker"),
        Created(
            msgspec.structs.replace(
                cluster_object(),
                removed_nodes=tuple(
                    RemovedNode(id=NodeId(name), until=Timestamp(NOW + 3600 * SECOND_NS))
                    for name in ("gone-worker", "gone-manager")
                ),
            )
        ),
    )
)
HANDLED = "the handler was reached"


async def reached(caller, request):
    raise InvalidArgument(HANDLED)


async def reached_stream(caller, request):
    raise InvalidArgument(HANDLED)
    yield


@asynccontextmanager
async def serving(state=STATE, who=None, roots="", *, is_leader=True):
    server = RpcServer(
        who or credentials("m1", "manager"),
        clock=SystemClock(),
        leader_addr=str,
        check_member=lambda caller, chain, method: check_membership(
            caller, chain, method, state, is_leader=is_leader
        ),
    )
    if roots:
        server.accept_roots(roots)
    for method in ALL_METHODS:
        if method.is_streaming:
            server.handle_stream(method, reached_stream)
        else:
            server.handle(method, reached)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(server)
        host, port = await stack.enter_async_context(
            open_multiplexer("127.0.0.1", 0, {}, server.serve_connection)
        )
        yield f"{host}:{port}"


async def call(addr, who, method) -> Exception:
    """Call a method and return the error that it ends with.

    The caller is checked before the request, so an invalid request shows whether it is authorized.
    """
    request: object = {"no such member": 1}
    async with NodeChannel(addr, who) as channel:
        try:
            if method.is_streaming:
                async for _ in channel.stream(method, request):
                    pass
            else:
                await channel.call(method, request, timeout_s=60)
        except Exception as error:
            return error
    raise AssertionError("no answer is possible")


def is_authorized(error: Exception) -> bool:
    """Whether the caller was authorized: then the request is invalid, or the handler responds."""
    return isinstance(error, InvalidArgument)


@pytest.mark.parametrize("method", ALL_METHODS, ids=lambda method: method.name)
async def test_each_method_accepts_only_its_callers(method) -> None:
    async with serving() as addr:
        manager = await call(addr, credentials("m2", "manager"), method)
        assert is_authorized(manager)
        worker = await call(addr, credentials("w1", "worker"), method)
        if method.roles == MANAGERS:
            assert isinstance(worker, PermissionDenied)
            assert "is for a manager: node w1 is a worker" in str(worker)
        else:
            assert is_authorized(worker)
        for gone in (credentials("gone-worker", "worker"), credentials("gone-manager", "manager")):
            refusal = await call(addr, gone, method)
            assert isinstance(refusal, PermissionDenied)
        foreign = credentials("m2", "manager", cluster_id=ClusterId("other"))
        assert isinstance(await call(addr, foreign, method), Unauthenticated)
        theirs = credentials("m2", "manager", root="theirs")
        mixed = msgspec.structs.replace(theirs, root_ca_pem=root_ca().cert_pem)
        assert isinstance(await call(addr, mixed, method), Unavailable)  # no TLS connection
        assert isinstance(
            await call(addr, expired_credentials("m2", "manager"), method),
            Unavailable | Unauthenticated,
        )


@pytest.mark.parametrize(
    "method", [one for one in ALL_METHODS if one.roles == MANAGERS], ids=lambda method: method.name
)
async def test_the_state_decides_who_is_a_manager(method) -> None:
    promoted = credentials("m2", "manager")
    node = STATE.node(NodeId("m2"))
    assert STATE.cluster is not None
    assert node is not None
    demoted = STATE.apply(
        (
            Updated(msgspec.structs.replace(node, role="worker")),
            Updated(revoke_manager_certificates(STATE.cluster, node, NOW)),
        )
    )
    lags = method in (methods.RAFT_MESSAGES, methods.RAFT_BATCH_CHUNK, methods.RAFT_SNAPSHOT)
    for is_leader in (True, False):
        async with serving(demoted, is_leader=is_leader) as addr:
            refusal = await call(addr, promoted, method)
            assert isinstance(refusal, PermissionDenied)
            assert "node m2 is not a manager of this cluster" in str(refusal)
            # as a worker it may go on, to get a worker's certificate for one thing
            assert is_authorized(await call(addr, promoted, methods.RENEW_CERTIFICATE))
            # a node that the state lacks, or that was promoted just now: only a copy of the
            # state that may lag behind lets it in, to get current
            for foreign in (credentials("m9", "manager"), signed(root_ca(), "m2")):
                answer = await call(addr, foreign, method)
                assert is_authorized(answer) == lags
                if not lags:
                    decides = is_leader or method is methods.IMAGES_EXCHANGE
                    assert isinstance(answer, PermissionDenied if decides else NotLeader)


def test_workers_may_call_only_what_a_node_needs() -> None:
    open_to_workers = {method.name for method in ALL_METHODS if "worker" in method.roles}
    assert open_to_workers == {
        "Dispatcher/Session",
        "Dispatcher/Heartbeat",
        "Dispatcher/Assignments",
        "Dispatcher/UpdateTaskStatus",
        "Dispatcher/AcknowledgeView",
        "Dispatcher/Goodbye",
        "Dispatcher/AnnounceRestart",
        "Dispatcher/ReportOutage",
        "Dispatcher/ReportReach",  # of the caller's own paths
        "Dispatcher/ReportDiagnosis",
        "Dispatcher/ReportCounters",
        "Dispatcher/ReportImages",
        "Dispatcher/ReportPaths",
        "Dispatcher/ReportPorts",
        "Dispatcher/ReportUsage",
        "Networks/Attach",
        "Networks/PlainContainers",
        "Logs/Orders",
        "Logs/Publish",
        "Volumes/Report",
        "Volumes/RenewLease",  # for the caller's own node
        "Volumes/DispensableBackups",  # of the caller's own node
        "Containers/Line",
        "Containers/Request",  # which the manager has ordered the caller to fetch
        "Certificates/Renew",
        "Images/Blob",  # whose digest it has to know
        "Images/Needed",  # of the images that it names itself
        "Managers/Leave",  # of the caller itself only, which may have been promoted just now
    }


async def test_streams_for_managers_end_when_the_manager_is_demoted() -> None:
    server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)

    async def endless(caller, request):
        yield LogOrder(log_id=caller.node_id) if isinstance(request, Empty) else ForwardPart()
        await asyncio.Event().wait()

    server.handle_stream(methods.LOGS, endless)
    server.handle_stream(methods.FORWARD, endless)
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        NodeChannel(f"{host}:{port}", credentials("m2", "manager")) as channel,
    ):
        events = channel.stream(methods.FORWARD, ForwardRequest(method="GET", target="/events"))
        logs = channel.stream(methods.LOGS, Empty())
        await anext(events)
        await anext(logs)
        server.end_streams_of(NodeId("m2"), as_manager=True)
        with pytest.raises(PermissionDenied, match="not a manager of this cluster"):
            await anext(events)
        server.end_streams_of(NodeId("m2"))
        with pytest.raises(PermissionDenied, match="not a member of this cluster"):
            await anext(logs)


async def test_streams_to_a_removed_node_are_ended() -> None:
    server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)

    async def endless(caller, request):
        yield LogOrder(log_id=caller.node_id)
        await asyncio.Event().wait()

    server.handle_stream(methods.LOGS, endless)
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        NodeChannel(f"{host}:{port}", credentials("w1", "worker")) as one,
        NodeChannel(f"{host}:{port}", credentials("w2", "worker")) as two,
    ):
        streams = [channel.stream(methods.LOGS, Empty()) for channel in (one, two)]
        assert [(await anext(stream)).log_id for stream in streams] == ["w1", "w2"]
        server.end_streams_of(NodeId("w1"))
        with pytest.raises(PermissionDenied, match="not a member of this cluster"):
            await anext(streams[0])
        for stream in streams:
            await stream.aclose()


# ---- roots that follow each other, over real TLS


def signed(root, node_id, role="manager", chain="", trust="") -> NodeCredentials:
    key_pem, csr_pem = new_key_and_request()
    certificate_pem = Authority(root).sign(
        csr_pem,
        node_id=NodeId(node_id),
        role=role,
        cluster_id=CLUSTER_ID,
        validity_ns=3600 * SECOND_NS,
        now=NOW,
    )
    return NodeCredentials(
        key_pem=key_pem,
        certificate_pem=certificate_pem + chain,
        root_ca_pem=trust or root.cert_pem,
    )


async def beat(addr, who) -> Exception:
    return await call(addr, who, methods.HEARTBEAT)


async def test_old_and_new_certificates_work_together_during_a_rotation() -> None:
    rotating = begin(cluster_object(), root_ca("next"))
    old, new = rotating.root_ca, rotating.signing_root
    chain = chain_of(rotating)
    state = ClusterState().apply((Created(rotating), member("m1", "manager")))
    had = signed(old, "m1")
    got = signed(new, "m1", chain=chain, trust=old.cert_pem)
    adopted = msgspec.structs.replace(got, root_ca_pem=new.cert_pem)
    for server in (had, got):
        async with serving(state, server, accepted_roots(rotating)) as addr:
            for caller in (got, adopted) if server is got else (got,):
                assert is_authorized(await beat(addr, caller))
            # not noted as given out, so the old root does not speak for it
            assert isinstance(await beat(addr, had), Unauthenticated)


async def test_a_node_that_missed_two_rotations_can_still_connect() -> None:
    first = cluster_object()
    once = begin(first, root_ca("second"))
    assert once.root_rotation is not None
    retired = RetiredRoot(
        cert_pem=first.root_ca.cert_pem,
        cross_signed_pem=once.root_rotation.cross_signed_pem,
        until=Timestamp(NOW + 3600 * SECOND_NS),
    )
    settled = msgspec.structs.replace(
        once, root_ca=once.signing_root, root_rotation=None, retired_roots=(retired,)
    )
    twice = begin(settled, root_ca("third"))
    manager = signed(twice.signing_root, "m1", chain=chain_of(twice))
    sleeper = signed(first.root_ca, "w1", "worker")
    state = ClusterState().apply((member("w1", "worker"),))
    async with serving(state, manager, accepted_roots(twice)) as addr:
        assert is_authorized(await beat(addr, sleeper))


async def test_a_manager_that_missed_a_rotation_accepts_raft_messages() -> None:
    first = cluster_object()
    once = begin(first, root_ca("second"))
    assert once.root_rotation is not None
    retired = RetiredRoot(
        cert_pem=first.root_ca.cert_pem,
        cross_signed_pem=once.root_rotation.cross_signed_pem,
        until=Timestamp(NOW + 3600 * SECOND_NS),
    )
    settled = msgspec.structs.replace(
        once, root_ca=once.signing_root, root_rotation=None, retired_roots=(retired,)
    )
    begun = begin(settled, root_ca("third"))
    begun_anew = begin(begin(begun, root_ca("never known here")), root_ca("fourth"))
    mine = signed(settled.root_ca, "m1")
    for known, is_now in ((settled, begun), (begun, begun_anew)):
        leader = signed(
            is_now.signing_root, "m2", chain=chain_of(is_now), trust=settled.root_ca.cert_pem
        )
        lagging = ClusterState().apply((Created(known),))
        async with serving(lagging, mine, accepted_roots(known), is_leader=False) as addr:
            assert is_authorized(await call(addr, leader, methods.RAFT_MESSAGES))
            # neither a root that is retired vouches for anybody, nor one that is being replaced
            stolen = [first.root_ca] + [known.root_ca] * (known.root_rotation is not None)
            for root in stolen:
                thief = signed(root, "m2", trust=settled.root_ca.cert_pem)
                refusal = await call(addr, thief, methods.RAFT_MESSAGES)
                assert isinstance(refusal, Unauthenticated)


def test_tls_1_2_is_the_oldest_version() -> None:
    contexts = (
        server_context(credentials("m1", "manager")),
        client_context(root_ca().cert_pem),
        unverified_client_context(),
    )
    assert {context.minimum_version for context in contexts} == {ssl.TLSVersion.TLSv1_2}

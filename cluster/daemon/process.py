"""Runs one node: serves its API, starts and stops its membership in a cluster.

`NodeProcess` implements the API's port `LocalNode`. `member` runs the roles of a membership;
`cluster_init` and `membership_files` make one.
"""

import asyncio
import contextlib
import random
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import cached_property
from pathlib import Path

import msgspec

from cluster.api import local_node
from cluster.api.routing import Route
from cluster.api.serving.server import ApiServer
from cluster.ca.credentials import NodeCredentials
from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import (
    is_own,
    resolve_addresses,
    resolve_listen_addr,
    with_addresses,
    with_current_address,
    with_port,
)
from cluster.daemon.membership.cluster_init import (
    init_cluster,
    join_cluster,
    restore_cluster,
    with_default_encryption,
)
from cluster.daemon.membership.encryption_key import require_wireguard
from cluster.daemon.membership.membership_files import settled, write_alone, write_member
from cluster.daemon.membership.state_archive import LOOK_EVERY_S, StateArchive, holds_work
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.node_metrics import NodeMetrics
from cluster.daemon.roles.leaderless_diagnosis import (
    diagnose_expired,
    diagnose_locked,
    diagnose_managers,
)
from cluster.daemon.roles.member import Member, end_of, until_ready
from cluster.daemon.roles.node_certificate import NodeCertificate
from cluster.daemon.roles.worker_role import RoleContext, WorkerRole
from cluster.daemon.settings.config import DEFAULT_LISTEN_ADDR, DaemonConfig
from cluster.engine.directory_trees import remove_tree
from cluster.engine.engine import Engine
from cluster.engine.freezes import freezes
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    FatalStorageError,
    NotLeader,
    Unavailable,
)
from cluster.executor.executor import remove_cluster
from cluster.executor.mounts.task_files import TaskFiles
from cluster.features.interface import Feature, LoadFeatures, NodeSetup
from cluster.metrics.page import MetricsPage
from cluster.model.ids import ID_LENGTH, NodeId, id_from_int
from cluster.model.messages.diagnosis import Finding
from cluster.model.networks.encryption import encrypts_all
from cluster.model.networks.network_view import NodeView
from cluster.model.nodes.certificate_expiry import own_expiry
from cluster.model.units import SECOND_NS, Timestamp
from cluster.network.host_routes import read_host_routes
from cluster.runtime.clock import SystemClock, pause_ns
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, unavailable_after, wait_at_most
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.version import package_version
lazy from cluster.daemon.roles.manager_role import ManagerRole
lazy from cluster.replication.backup_file import decrypt_backup, encrypt_backup

JOIN_TIMEOUT_S = 20.0
STABLE_AFTER_S = 60.0
"""A member that ran for so long resets the backoff of its restarts."""

_JOIN_TIMEOUT_TEXT = (
    "Timeout was reached before node joined. The attempt to join the swarm will continue in the"
    ' background. Use the "docker info" command to see the current swarm status of your node.'
)


def new_id() -> str:
    """Return a random identifier."""
    return id_from_int(secrets.randbelow(36**ID_LENGTH))


def feature_routes_of(features: Sequence[Feature]) -> list[Route]:
    """Return the routes that features add to the API."""
    return [route for feature in features for route in feature.routes]


def extensions_of(features: Sequence[Feature]) -> local_node.Extensions:
    """Return what features add to the API's own handlers."""
    return local_node.Extensions(
        admission=tuple(feature.admission for feature in features),
        metrics=[feature.metrics for feature in features],
        service_members=[feature.service_members for feature in features],
    )


class NodeProcess:
    """The node; methods without a docstring are described in `LocalNode`."""

    def __init__(
        self,
        config: DaemonConfig,
        node_setups: Sequence[NodeSetup] = (),
        load_features: LoadFeatures = tuple,
    ) -> None:
        """Prepare; nothing is read or opened yet."""
        self._node_setups = node_setups
        self._load_features = load_features
        self._config = config
        self._state_dir = StateDir(config.state_dir)
        self._archive = StateArchive(self._state_dir)
        self._clock = SystemClock()
        self._metrics = NodeMetrics(config, self._clock)
        self._rng = random.Random()  # noqa: S311 - jitter for retries, not for secrets
        self._changing = asyncio.Lock()  # one change of the membership at a time
        self._group: TaskGroup  # `run` sets this and the lock
        self._lock: NodeLock
        self._member: Member | None = None
        self._news = asyncio.Event()
        self._running: asyncio.Task[ClusterError] | None = None  # runs the member
        self._is_joining = False
        self._is_stopping = False
        self._locked: Membership | None = None  # the membership, until it is unlocked
        self._error = ""  # why the member failed, until it is restarted

    async def run(self, stop: asyncio.Event) -> None:
        """Serve until `stop` is set; containers keep running after that.

        Raises:
            BaseExceptionGroup: of the errors after which the process cannot start or go on.
        """
        with self._state_dir.lock():
            log.info("stackd is starting", version=package_version())
            freezes.recover(self._config.run_dir)  # even if it is locked, or has no engine
            membership = self._state_dir.load()
            if membership is None:
                self._archive.resume()
                self._state_dir.sweep()
            self._lock = NodeLock(self._state_dir.root)
            async with TaskGroup(is_vital=True) as group:
                self._group = group
                if membership is not None and self._lock.is_locked:
                    self._locked = membership
                    log.warning("this manager is locked: it needs its unlock key")
                elif membership is not None:
                    await self._start(self._save_changed_address(membership))
                api = ApiServer(
                    self, engine_socket=self._config.engine_socket, clock=self, new_id=new_id
                )
                self._config.socket.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                serving = group.create_task(
                    api.serve(self._config.socket, self._config.tcp), name="api"
                )
                sweeping = group.create_task(self._remove_old_states(), name="former states")
                watching = group.create_task(self._metrics.loop_watch.run(), name="loop watch")
                log.info("stackd started", socket=str(self._config.socket))
                await stop.wait()
                log.info("stackd is stopping; containers keep running")
                if self._member is not None:
                    await self._member.take_leave()
                self._is_stopping = True
                serving.cancel()
                sweeping.cancel()
                watching.cancel()
                if self._running is not None:
                    self._running.cancel()

    def _save_changed_address(self, membership: Membership) -> Membership:
        """Return the membership with the node's present address, and save it if that has changed.

        The managers learn the new address from the node's next session.
        """
        config = self._config
        if config.advertise_addr or config.data_path_addr:
            moved = with_addresses(membership, config.advertise_addr, config.data_path_addr)
        else:
            moved = with_current_address(membership)
        if moved != membership:
            log.info(
                "node address changed",
                before=membership.advertise_addr,
                now=moved.advertise_addr,
                networks=moved.network_addr,
            )
            self._state_dir.save(moved)
        return moved

    # -- state -------------------------------------------------------------------------------

    @cached_property
    def extensions(self) -> local_node.Extensions:
        return extensions_of(self._load_features())

    @property
    def feature_routes(self) -> Sequence[Route]:
        return feature_routes_of(self._load_features())

    @property
    def _manager(self) -> ManagerRole | None:
        return self._member.manager if self._member is not None else None

    def now(self) -> Timestamp:
        """Return the time of the API's `Clock`: on a manager the cluster's, else the host's."""
        return self._manager.clock.now() if self._manager else self._clock.now()

    def monotonic_s(self) -> float:
        """Return the host's monotonic time."""
        return self._clock.monotonic_s()

    def info(self) -> local_node.LocalNodeInfo:
        member = self._member
        if self._locked is not None:
            ends = CredentialsFile(self._state_dir.certificates).expires_at()
            return local_node.LocalNodeInfo(
                node_id=self._locked.node_id,
                local_state="locked",
                expiry=own_expiry(ends, self._clock.now()) if ends else "",
            )
        state: local_node.LocalState
        if member is None:
            state = "pending" if self._is_joining else "inactive"
            return local_node.LocalNodeInfo(local_state=state)
        if self._error:
            state = "error"
        elif self._is_joining:
            state = "pending"
        else:
            state = "active"
        return local_node.LocalNodeInfo(
            node_id=member.membership.node_id,
            addr=member.membership.advertise_addr,
            is_translated=member.membership.is_translated,
            local_state=state,
            control_available=member.manager is not None,
            error=self._error or member.note,
            expiry=member.certificate.expiry,
            is_connected=member.worker.session.is_open,
            remote_managers=tuple(member.worker.agent.managers),
        )

    async def add_metrics(self, page: MetricsPage) -> None:
        await self._metrics.add(page, self._member)

    def leader_id(self) -> NodeId | None:
        return self._manager.leader_id() if self._manager else None

    def manager(self) -> ManagerRole:
        if self._manager is None:
            raise local_node.not_manager(self.info())
        return self._manager

    def certificate(self) -> NodeCertificate:
        if self._member is None:
            raise local_node.not_manager(self.info())
        return self._member.certificate

    def _leader(self) -> ManagerRole:
        if not self.manager().store.is_leader:
            raise local_node.LeaderRequired
        return self.manager()

    def store(self) -> ClusterStore:
        return self._leader().store

    def replica(self) -> ClusterStore:
        manager = self.manager()
        if not manager.is_informed:  # the state on disk may lack acknowledged changes
            raise manager.no_leader()
        return manager.store

    async def wait_news(self) -> None:
        await self._news.wait()
        self._news.clear()

    async def ensure_current(self) -> None:
        if manager := self._manager:
            if not manager.store.leader and manager.expiry:  # no election is worth waiting for
                raise manager.no_leader()
            await manager.ensure_current()
            manager.is_informed = True

    def logs(self) -> local_node.LogSource:
        return self._leader().logs

    def part[T](self, kind: type[T]) -> T:
        return self.manager().features.part(kind)

    def leading_part[T](self, kind: type[T]) -> T:
        return self._leader().features.part(kind)

    async def diagnose(
        self, on_leader: Callable[[], Awaitable[Sequence[Finding]]]
    ) -> tuple[Finding, ...]:
        info = self.info()
        hostname = self._config.hostname
        expired = (diagnose_expired(info.node_id, hostname, info.expiry),) if info.expiry else ()
        if self._locked is not None:
            return (*expired, *await diagnose_locked(self._locked, hostname))
        manager = self.manager()
        try:
            if manager.store.is_leader:
                return manager.with_own_findings(await on_leader())
            await manager.wait_leader()
        except NotLeader:
            if expired and manager.expiry:
                return expired
            if not manager.store.leader:
                found = await diagnose_managers(manager.store, manager.connect, self._clock.now())
                return (*manager.rivals.findings(), *found)
        raise local_node.LeaderRequired

    def containers(self) -> local_node.RemoteContainers:
        return self.manager().containers

    def attachments(self) -> local_node.NetworkAttachments:
        return self._worker().plain_containers

    def network_view(self) -> NodeView | None:
        return self._worker().networks.applied_view

    def _worker(self) -> WorkerRole:
        if self._member is None:
            raise local_node.not_manager(self.info())
        return self._member.worker

    # -- changes of the membership ------------------------------------------------------------

    async def init(self, request: local_node.InitRequest) -> NodeId:
        async with self._changing:
            if self._locked is not None:
                raise local_node.not_manager(self.info())
            if self._member is not None:
                if request.force_new_cluster:
                    return await self._force_new_cluster(self._member, request)
                raise local_node.already_in_swarm()
            addresses = resolve_addresses(request)
            await _check_engine(self._config.engine_socket)
            request = with_default_encryption(request)
            if encrypts_all(request.spec.labels):
                await require_wireguard(NetworkProcessClient(self._config.network_socket))
            first = init_cluster(request, addresses, self._clock, new_id, read_host_routes())
            return await self._become_member(*first)

    async def join(self, request: local_node.JoinRequest) -> None:
        async with self._changing:
            if self._member is not None or self._locked is not None:
                raise local_node.already_in_swarm()
            remotes = tuple(with_port(addr) for addr in request.remote_addrs if addr)
            addresses = await asyncio.to_thread(resolve_addresses, request, remotes)
            await _check_engine(self._config.engine_socket)
            joined = await join_cluster(
                remotes, request.join_token, request.availability, addresses
            )
            await self._become_member(*joined)

    async def leave(self, *, force: bool) -> local_node.RetainedState | None:
        async with self._changing:
            member = self._member
            if self._locked is not None:
                if not force:
                    raise Unavailable(local_node.LOCKED_LEAVES)
                await self._remove_from_engine(self._locked)
                return await self._end_and_archive(await self._make_archive_directory())
            if member is None:
                raise Unavailable(local_node.NOT_PART_OF_SWARM)
            if member.manager is not None and not force:
                raise Unavailable(member.manager.leave_warning())
            manager = member.manager
            # The state is kept if it may be the last copy.
            keeps_state = member.membership.role == "manager"
            if manager is None or not manager.is_alone:
                try:
                    await member.request_demotion()
                    # Without a running manager, the cluster was re-created without this one.
                    keeps_state = keeps_state and manager is None
                except ClusterError as error:
                    log.warning("left without being released by the managers", error=str(error))
            else:
                keeps_state = await _holds_work(manager)
            place = await self._make_archive_directory() if keeps_state else None
            await member.worker.leave()
            kept = await self._end_and_archive(place)
            log.info("left the cluster", cluster=member.membership.cluster_id)
            return kept

    async def backup(self, passphrase: str) -> bytes:
        state = self.replica().view()
        # deriving the key takes a while
        return await asyncio.to_thread(encrypt_backup, state, passphrase, self.now())

    async def restore(
        self, request: local_node.RestoreRequest, content: bytes | local_node.ReadBackup
    ) -> NodeId:
        async with self._changing:
            if self._member is not None or self._locked is not None:
                raise local_node.already_in_swarm()
            addresses = resolve_addresses(request)
            await _check_engine(self._config.engine_socket)
            if isinstance(content, bytes):
                state = await asyncio.to_thread(decrypt_backup, content, request.passphrase)
            else:
                state = await content(self._state_dir)
            features = await asyncio.to_thread(self._load_features)
            first = restore_cluster(state, request, addresses, self._clock, new_id, features)
            node_id = await self._become_member(*first)
            log.info("cluster restored", cluster=first[0].cluster_id)
            return node_id

    @contextlib.asynccontextmanager
    async def as_spare_host(self) -> AsyncIterator[local_node.SpareHost]:
        config = self._config
        scratch = StateDir(self._state_dir.root / "spare")
        async with self._changing:
            if self._member is not None or self._locked is not None:
                raise local_node.already_in_swarm()
            await _check_engine(config.engine_socket)
            await asyncio.to_thread(remove_tree, scratch.root)  # of a process that was killed
            scratch.tasks.mkdir(mode=0o700, parents=True)
            try:
                yield local_node.SpareHost(
                    scratch,
                    config.run_dir / "spare",
                    config.engine_socket,
                    config.network_socket,
                    config.forbidden,
                )
            finally:
                await asyncio.to_thread(remove_tree, scratch.root)

    async def unlock(self, unlock_key: str) -> None:
        async with self._changing:
            membership = self._locked
            if membership is None:
                raise FailedPrecondition("swarm is not locked")
            await asyncio.to_thread(self._lock.unlock, unlock_key)
            member = await self._start(membership)
            self._locked = None  # not earlier, or the node would seem free to join a cluster
            log.info("unlocked", cluster=membership.cluster_id)
            with contextlib.suppress(NotLeader):  # the others may still be locked
                await wait_at_most(JOIN_TIMEOUT_S, member.wait_ready())

    async def _force_new_cluster(self, member: Member, request: local_node.InitRequest) -> NodeId:
        """Make this manager the only one, with the state that it has."""
        if member.manager is None:
            raise local_node.not_manager(self.info())
        if not request.depose_managers:
            await member.manager.check_majority_lost()
        membership = member.membership
        if request.advertise_addr or request.data_path_addr:
            membership = with_addresses(membership, request.advertise_addr, request.data_path_addr)
        if request.listen_addr not in ("", DEFAULT_LISTEN_ADDR):
            listen_addr = with_port(*resolve_listen_addr(request.listen_addr))
            membership = msgspec.structs.replace(membership, listen_addr=listen_addr)
        self._is_joining = True
        try:
            await self._end_roles()
            try:
                membership = await asyncio.to_thread(
                    write_alone, self._state_dir, self._lock, self._clock, membership, request
                )
            except ClusterError, FatalStorageError, OSError:
                await self._start(member.membership)  # as before
                raise
            alone = await self._start(membership)
            async with unavailable_after(JOIN_TIMEOUT_S, _JOIN_TIMEOUT_TEXT):
                await until_ready(alone)
        finally:
            self._is_joining = False
        log.warning("this node is the only manager now", node=membership.node_id)
        return membership.node_id

    async def _become_member(
        self,
        membership: Membership,
        credentials: NodeCredentials,
        initial: ClusterState | None = None,
    ) -> NodeId:
        """Write the files of a new membership, start it, and wait until it is ready.

        If either fails the node is in no cluster again. A new cluster begins with the state
        `initial`.

        Raises:
            ClusterError: why it failed.
            Unavailable: the member is not ready in time. It keeps starting in the background.
        """
        is_translated = not is_own(membership.advertise_addr)
        if is_translated:
            log.warning(
                "the advertised address is not this machine's: a router must forward it here",
                address=membership.advertise_addr,
            )
        membership = msgspec.structs.replace(membership, is_translated=is_translated)
        self._is_joining = True
        try:
            await asyncio.to_thread(
                write_member, self._state_dir, self._lock, membership, credentials, initial
            )
            await self._start_new(membership)
        finally:
            self._is_joining = False
        return membership.node_id

    # -- running a member ---------------------------------------------------------------------

    async def _start_new(self, membership: Membership) -> None:
        """Start a new membership and wait until it is ready; if it fails before that, end it."""
        try:
            member = await self._start(membership, is_new=True)
        except BaseException:
            await self._end_membership()
            raise
        assert self._running is not None
        running = self._running
        ready = self._group.create_task(until_ready(member), name="wait until ready")
        try:
            done, _ = await asyncio.wait(
                (running, ready), timeout=JOIN_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED
            )
        finally:
            ready.cancel()
        if running.done():
            error = running.result()  # raises if this process is stopping: the membership stays
            await member.withdraw()
            await self._end_membership()
            raise error
        if ready not in done:
            raise Unavailable(_JOIN_TIMEOUT_TEXT)

    async def _start(self, membership: Membership, *, is_new: bool = False) -> Member:
        """Start a member, which `_supervise` runs from now on."""
        member = self._member = await asyncio.to_thread(self._new_member, membership)
        self._running = self._group.create_task(
            self._supervise(member, is_new=is_new), name="member"
        )
        if self._is_stopping:  # a request has started it just now
            self._running.cancel()
        return member

    async def _supervise(self, member: Member, *, is_new: bool) -> ClusterError:
        """Run a member, and restart it with a backoff when it fails.

        A new member that fails while the node is joining is not restarted. Its error is returned
        instead. Errors of the disk are not caught; they end the process.
        """
        failures = 0
        while True:
            began_s = self._clock.monotonic_s()
            error = await end_of(member)
            if is_new and self._is_joining:
                return error
            if self._clock.monotonic_s() - began_s > STABLE_AFTER_S:
                failures = 0
            failures += 1
            self._error = str(error)
            log.error("member failed, restarting", error=self._error)
            await asyncio.sleep(pause_ns(failures) / SECOND_NS)
            member = self._member = await asyncio.to_thread(self._new_member, member.membership)
            self._error = ""

    def _new_member(self, membership: Membership) -> Member:
        if membership.next_raft_id:  # the process ended during --force-new-cluster
            membership = settled(self._state_dir, self._lock)
        context = RoleContext(
            node_setups=self._node_setups,
            load_features=self._load_features,
            config=self._config,
            state_dir=self._state_dir,
            lock=self._lock,
            clock=self._clock,
            rng=self._rng,
            new_id=new_id,
            on_news=self._news.set,
            longest_stall_s=self._metrics.loop_watch.longest_stall_s,
        )
        return Member(membership, context)

    async def _end_roles(self) -> None:
        running = self._running
        self._running = None
        self._member = self._locked = None
        if running is not None:
            running.cancel()
            await asyncio.wait([running])
            if not running.cancelled():
                running.result()

    async def _end_membership(self) -> None:
        await self._end_roles()
        await asyncio.to_thread(self._state_dir.forget)
        self._lock.forget()

    # -- archived states ----------------------------------------------------------------------

    async def _make_archive_directory(self) -> Path:
        return await asyncio.to_thread(self._archive.prepare, self._clock.now())

    async def _end_and_archive(self, place: Path | None) -> local_node.RetainedState | None:
        """End the membership; archive the manager's state in `place`, if one is given."""
        await self._end_roles()
        if not self._state_dir.raft.is_dir():
            place = None  # the other managers have demoted this one after all
        if place is not None:
            await asyncio.to_thread(self._archive.take, place)
        await self._end_membership()
        if place is None:
            return None
        log.warning("archived the state of the last manager", directory=str(place))
        return local_node.RetainedState(directory=str(place), until=self._archive.ends_at(place))

    async def _remove_from_engine(self, locked: Membership) -> None:
        """Remove the tasks of a locked manager, which has no agent."""
        files = TaskFiles(self._config.run_dir / "tasks" / locked.node_id)
        network_process = NetworkProcessClient(self._config.network_socket)
        async with Engine(self._config.engine_socket) as engine:
            await remove_cluster(engine, network_process, files, locked.cluster_id)

    async def _remove_old_states(self) -> None:
        """Remove expired archives while the node is in no cluster; otherwise `Member` does so."""
        while True:
            async with self._changing:
                if self._member is None:
                    await asyncio.to_thread(self._archive.sweep, self._clock.now())
            await asyncio.sleep(LOOK_EVERY_S)


async def _holds_work(manager: ManagerRole) -> bool:
    """Whether the cluster of the only manager has content worth keeping; True if unknown."""
    try:
        await manager.ensure_current()
    except ClusterError:
        return True
    return holds_work(manager.store.view())


async def _check_engine(engine_socket: Path) -> None:
    """Refuse an engine that is itself part of a Docker Swarm.

    Raises:
        Unavailable: the engine does not respond.
        FailedPrecondition: it is in a swarm.
    """
    async with Engine(engine_socket) as engine:
        info = await engine.info()
    state = info.get("Swarm", {}).get("LocalNodeState", "inactive")
    if state not in ("", "inactive"):
        raise FailedPrecondition(
            f"the Docker Engine at {engine_socket} is itself in a swarm"
            f" ({state}): run `docker swarm leave` against that socket first"
        )

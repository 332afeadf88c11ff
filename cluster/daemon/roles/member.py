"""Runs the roles of a node in its cluster.

`worker_role` runs on every node, `manager_role` on managers. `Member` follows the role that the
managers give the node. `node_certificate` keeps the certificate for that role valid.

A generation is a period in the cluster's history. A new one begins when the cluster is restored or
re-created with `--force-new-cluster`. The lock (`NodeLock`) encrypts a manager's keys on disk while
the cluster has autolock.
"""

import asyncio
import contextlib
import errno
import os

import msgspec

from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.file_key import FileKey
from cluster.daemon.membership.state_archive import StateArchiver
from cluster.daemon.membership.state_dir import Membership
from cluster.daemon.roles.leave import DEMOTION_TIMEOUT_S, LEADER_TIMEOUT_S, request_demotion
from cluster.daemon.roles.machine_shutdown import machine_is_stopping
from cluster.daemon.roles.manager_calls import ManagerCalls
from cluster.daemon.roles.node_certificate import NodeCertificate
from cluster.daemon.roles.sudo_rule import switch_sudo_rule
from cluster.daemon.roles.worker_role import RoleContext, WorkerRole
from cluster.errors import ClusterError, FatalStorageError, NotLeader, Unavailable, lacks_files
from cluster.model.nodes.certificate_expiry import RENEW_OR_SET_CLOCK
from cluster.model.nodes.generation import FIRST_RAFT_ID, generation_of
from cluster.model.nodes.node import Node
from cluster.rpc import methods
from cluster.rpc.messages import Empty
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import TaskGroup, errors_in

# Workers do not need the scheduler, the orchestrator and the replicated log.
lazy from cluster.daemon.roles.manager_role import ManagerRole
lazy from cluster.replication.bootstrap import create_joiner

FILE_KEY = "key"
GOODBYE_TIMEOUT_S = 10.0
"""For a machine that shuts down. With the wait for systemd, it must fit into
`ending.STOP_LIMIT_S`."""


ROLE_RETRY_S = 1.0
WORKER_RELEASE_S = 2.0  # how long a worker that leaves waits for the leader
GIVES_WAY = "was a manager until the cluster was recreated without it, and looks for its managers"


class Member:
    """One membership; `process` starts it, and restarts it after failures."""

    def __init__(self, membership: Membership, context: RoleContext) -> None:
        """Read the membership's files; the lock must be open.

        Raises:
            FatalStorageError: they are damaged or missing.
        """
        self.membership = membership
        self._context = context
        self._state_dir = state_dir = context.state_dir
        self._lock = lock = context.lock
        self._group: TaskGroup | None = None
        self._managing: asyncio.Task[None] | None = None
        self._is_superseded = asyncio.Event()
        credentials = CredentialsFile(state_dir.certificates, lock).load()
        if credentials is None:
            raise FatalStorageError(
                f"{state_dir.certificates}: the node's certificate is missing; restore only this"
                f" file from a backup, or remove {state_dir.root} and join again"
            )
        state_dir.tasks.mkdir(mode=0o700, parents=True, exist_ok=True)
        file_key = FileKey(state_dir.tasks / FILE_KEY, lock)
        self.worker = WorkerRole(context, membership, credentials, file_key, self._beat_without_rpc)
        self.worker.session.is_bound = self._votes
        self._calls = ManagerCalls(self.worker, membership.managers, context.rng)
        self.certificate = NodeCertificate(
            context, credentials, file_key, self.worker, self._calls, lambda: self.manager
        )
        self._archiver = StateArchiver(state_dir, context.clock)
        # last, as it locks the log on disk
        self.manager: ManagerRole | None = None
        if membership.role == "manager":
            self.manager = self._new_manager()
            self.worker.require_generation(generation_of(membership.raft_id))

    async def run(self) -> None:
        """Run until cancelled.

        Raises:
            BaseExceptionGroup: the errors that have ended the member.
        """
        async with TaskGroup(is_vital=True) as group:
            self._group = group
            if self.manager is None and self._lock.exists:
                await self.certificate.save()  # an interrupted demotion
                await asyncio.to_thread(self._lock.complete)
            if self.manager is not None:
                self._managing = group.create_task(self.manager.run(), name="manager")
            group.create_task(self.worker.run(), name="worker")
            group.create_task(self.certificate.renew_when_due(), name="renewal")
            group.create_task(self._follow_role(), name="role")
            group.create_task(self.certificate.follow_roots(), name="roots")
            group.create_task(self._step_down_when_superseded(), name="generation")
            group.create_task(
                self._archiver.run(self._set_former_manager_note, lambda: self.membership),
                name="former states",
            )

    def _beat_without_rpc(self, session_id: str) -> int | None:
        if self.manager is None:
            return None
        return self.manager.dispatcher.beat_without_rpc(self.membership.node_id, session_id)

    async def take_leave(self) -> None:
        """Tell the managers, before the process ends, whether the machine stops too.

        Only then do they move the node's tasks. Otherwise they wait for its restart.
        """
        if await machine_is_stopping():
            log.info("the machine is shutting down; tasks move to other nodes")
            await self.worker.say_goodbye(timeout_s=GOODBYE_TIMEOUT_S)
        else:
            await self.worker.session.announce_restart()

    async def wait_ready(self) -> None:
        """Return once this node has registered, and, if it is a manager, has the cluster's state.

        Raises:
            NotLeader: there is no leader, for longer than an election takes.
        """
        if self.manager is not None:
            await self.manager.listening.wait()
            own_id = self.membership.node_id
            await wait_for_state(
                self.manager.store, lambda state: state.node(own_id) is not None, limit_s=None
            )
            await self.manager.wait_leader()
            await self.manager.autolock.settled.wait()
        await self.worker.registered.wait()

    async def request_demotion(self) -> None:
        """Let the leader demote this node, also if it does not know yet that it was promoted.

        Raises:
            ClusterError: the managers would lose their quorum, or have no leader.
        """
        node = self.worker.node
        is_wanted = node is not None and "manager" in (node.role, node.spec.role)
        is_manager = self.manager is not None or is_wanted
        leader_timeout_s = LEADER_TIMEOUT_S if is_manager else 0.0
        timeout_s = DEMOTION_TIMEOUT_S if is_manager else WORKER_RELEASE_S

        async def ask(addr: str) -> None:
            await self._calls.ask(addr, methods.LEAVE, Empty(), timeout_s)

        await request_demotion(self._leader_addr, ask, leader_timeout_s=leader_timeout_s)

    async def withdraw(self) -> None:
        """Let the managers release this node, which has joined and cannot start."""
        mine = self.membership
        if mine.managers == (mine.manager_addr,):
            return  # it has made the cluster itself
        with log.warning_on(ClusterError, event="the managers did not release this node"):
            await self._calls.ask_leader(methods.LEAVE, Empty(), timeout_s=DEMOTION_TIMEOUT_S)

    def _leader_addr(self) -> str:
        """The leader's host:port, "" if unknown; a new manager learns it from its session."""
        known = self.manager.leader_addr() if self.manager is not None else ""
        return known or self.worker.session.leader_addr

    def _new_manager(self) -> ManagerRole:
        manager = ManagerRole(
            self._context,
            self.membership,
            self.certificate.credentials,
            save_credentials=self.certificate.save,
            on_superseded=self._is_superseded.set,
        )
        for connect in manager.features.on_node:
            connect(self.worker.features)
        return manager

    # -- generations -------------------------------------------------------------------------

    @property
    def note(self) -> str:
        """What users should know about this node; it is shown after its name."""
        if expiry := self.certificate.expiry:
            return f"{expiry}: {RENEW_OR_SET_CLOCK}"
        split = self.manager.rivals.note if self.manager is not None else ""
        return split or self.worker.session.note or self.worker.session.problem

    def _votes(self) -> bool:
        """Whether this node is a manager that will hear from Raft if it has to step down."""
        if self.manager is None or self.certificate.role != "manager":
            return False
        voters = self.manager.raft.conf.voters
        return len(voters) > 1 and self.manager.raft.raft_id in voters

    async def _step_down_when_superseded(self) -> None:
        """Stop a manager after the cluster was re-created without it; its state stays on disk.

        The worker finds the current managers, which decide on the role of this node.
        """
        while True:
            await self._is_superseded.wait()
            self._is_superseded.clear()
            if self.manager is None:
                continue
            log.error(
                "this manager is not in the newest generation of the cluster: it becomes a"
                " worker; 'stack node promote' makes it a manager again",
                node=self.membership.node_id,
            )
            self.worker.set_note(GIVES_WAY)
            self.worker.require_generation(generation_of(self.membership.raft_id) + 1)
            await self._stop_managing()

    def _set_former_manager_note(self, note: str) -> None:
        """Show the note about an archived state on a worker, and clear it on a manager."""
        if self.membership.role == "worker":
            self.worker.set_note(note)
        elif self.manager is not None:
            self.worker.set_note("")

    # -- promotion and demotion --------------------------------------------------------------

    async def _follow_role(self) -> None:
        """Take the role that the managers give this node."""
        while True:
            await self.worker.node_changed.wait()
            self.worker.node_changed.clear()
            generation = self.worker.session.generation
            if generation > self.membership.generation and self.worker.node is not None:
                updated = msgspec.structs.replace(self.membership, generation=generation)
                await asyncio.to_thread(self._state_dir.save, updated)
                self.membership = updated
            while not self._has_role(self.worker.node):
                assert self.worker.node is not None
                try:
                    await self._take_role(self.worker.node)
                except ClusterError as error:
                    log.warning("change of role failed, retrying", error=str(error))
                    await asyncio.sleep(ROLE_RETRY_S)

    def _has_role(self, node: Node | None) -> bool:
        if node is None:
            return True
        if node.role != self.certificate.role:
            return False
        if node.role == "worker" or node.manager_status is None:
            return self.manager is None
        raft_id = self.membership.raft_id or FIRST_RAFT_ID
        return self.manager is not None and raft_id == node.manager_status.raft_id

    async def _take_role(self, node: Node) -> None:
        """Get the certificate of the role, then start or stop the manager.

        The process may restart after any step. The membership file decides the role: unless it says
        "manager", a log and snapshots on disk are ignored as leftovers.
        """
        was_manager = self.membership.role == "manager"
        if was_manager and self.worker.session.generation > generation_of(self.membership.raft_id):
            await self._stop_managing()
            await self._archiver.keep()
        if node.role != self.certificate.role or (was_manager and node.role == "manager"):
            await self.certificate.renew()  # certificates from before a demotion are revoked
        if node.role != self.certificate.role:
            raise Unavailable(
                "the node's role changed again while its certificate was being renewed"
            )
        await self._end_manager()
        status = node.manager_status
        if node.role == "manager" and status is not None:
            await asyncio.to_thread(self._write_manager, status.raft_id)
            manager = await asyncio.to_thread(self._new_manager)
            assert self._group is not None
            self._managing = self._group.create_task(manager.run(), name="manager")
            self.manager = manager
            log.info("promoted to manager", raft_id=status.raft_id)
        else:
            log.info("demoted to worker")
        self._archiver.changed.set()

    async def _stop_managing(self) -> None:
        managing = self._managing
        self._managing = None
        self.manager = None
        if managing is not None:
            managing.cancel()
            await asyncio.wait([managing])

    async def _end_manager(self) -> None:
        """Stop the manager, if one runs, and turn the files on disk into those of a worker."""
        await self._stop_managing()
        if self._lock.exists:
            # The keys are unwrapped before the role changes, as nobody can unlock a worker.
            await asyncio.to_thread(self._lock.begin_disabling)
            await self.certificate.save()
        await asyncio.to_thread(self._write_worker)
        if self._lock.exists:
            await asyncio.to_thread(self._lock.complete)

    def _write_worker(self) -> None:
        """Store the role "worker", then archive or delete the manager's log and snapshots.

        This also disables the rule in sudoers that lets a user reach a manager's socket.
        """
        switch_sudo_rule(self._context.config.socket, is_manager=False)
        self.membership = msgspec.structs.replace(self.membership, role="worker", raft_id=0)
        self._state_dir.save(self.membership)
        self._archiver.complete()
        self._state_dir.forget_raft()

    def _write_manager(self, raft_id: int) -> None:
        """Create an empty Raft log, which the leader fills, and then store the role "manager".

        This also enables the rule in sudoers that lets a user reach a manager's socket.
        """
        create_joiner(self._state_dir.raft, self._lock)
        switch_sudo_rule(self._context.config.socket, is_manager=True)
        self.membership = msgspec.structs.replace(self.membership, role="manager", raft_id=raft_id)
        self._state_dir.save(self.membership)


async def until_ready(member: Member) -> None:
    """Wait until a member is ready, also while there is no leader.

    The caller sets the timeout.
    """
    while True:
        with contextlib.suppress(NotLeader):
            return await member.wait_ready()


async def end_of(member: Member) -> ClusterError:
    """Run a member until a recoverable error ends it, and return that."""
    errors: list[ClusterError] = []
    try:
        await member.run()
    except* ClusterError as group:
        errors += errors_in(group)
    except* OSError as group:
        if group.split(lacks_files)[1] is not None:
            raise
        errors.append(Unavailable(f"{os.strerror(errno.EMFILE)}: allow more (LimitNOFILE=)"))
    return errors[0]

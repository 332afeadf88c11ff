"""Controls the container of one task: creates, starts, stops and removes it.

The agent's `TaskController` port (`cluster.agent.executor`) is implemented here; `executor` makes
one controller for each task.

The contract:

- Every method may be repeated, and does only what is missing. After a restart of the agent,
  `examine` finds the container that an earlier process has created, and the others continue from
  there.
- `Unavailable` means that nothing is decided: the engine is restarting or busy, or something that
  the task needs has not arrived yet. The agent retries. After any other `ClusterError` the task
  has failed, and the message is what its user sees.
- `container` is the state that `container_monitor` keeps. It changes with the engine's events, so
  that a user who stops or removes the container is noticed.
- Only containers with this cluster's label are touched. One of another origin that has the task's
  name is an error.

`prepare` does most of the work, in this order: the task's networks exist on the engine
(`task_networks`), the request is built (`create_payload`, `network_payload`) and checked against
what this node forbids (`node_policy`) and the volumes that it has (`node_volumes`), secrets and
configs are written to memory (`task_files`), and the container is made (`container_creation`).
Then it waits for containers whose volumes the task takes over (`former_writers`).
`start` first makes the volumes ready that stand for paths of the project (`volume_fills`), and
those that keep the slot's anonymous data (`slot_volumes`). It records the container's host name
with the data (`replica_names`), and links SQLite files (`mounted_databases`). `start_watch` notices
a first start on empty storage that was interrupted. `shutdown` waits with `grace_period`.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import msgspec

from cluster.engine.freezes import engine_time_s
from cluster.errors import ClusterError, FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.executor.container_creation import ContainerCreation, remove_container
from cluster.executor.early_checks import passes_early
from cluster.executor.first_starts.start_watch import LOOK_S, FirstStartWatch
from cluster.executor.grace_period import GracePeriod
from cluster.executor.hooks import (
    check_hooks,
    exec_payload,
    first_and_last_lines,
    last_lines,
    shown_lines,
)
from cluster.executor.host_names.replica_names import keep_host_name, keeps_host_name
from cluster.executor.images.task_images import has_same_registry
from cluster.executor.initialisation import has_empty_storage, runs_init_scripts
from cluster.executor.log_files import limit_log
from cluster.executor.mounts.mounted_files import mounted_files
from cluster.executor.mounts.read_only_paths import give_private_files, write_files
from cluster.executor.node_parts import NodeParts
from cluster.executor.observed_container import (
    check_failure,
    failed_check,
    visited_address,
    without_secrets,
)
from cluster.executor.payloads.create_payload import HAS_SUBPATHS, create_payload
from cluster.executor.payloads.extension_payload import port_guards
from cluster.executor.payloads.front_payload import name_network, name_role
from cluster.executor.payloads.network_payload import further_endpoints, join_first
from cluster.executor.payloads.node_policy import check_policy
from cluster.executor.payloads.template_context import TemplateContext
from cluster.executor.ports.domain_ports import DomainPorts
from cluster.executor.ports.port_check import unreached_ports
from cluster.executor.task_networks import TaskNetworks
from cluster.executor.volumes.former_writers import check_former_writers
from cluster.executor.volumes.node_volumes import check_volumes
from cluster.model.ids import SecretId
from cluster.model.networks.network_view import SHORT_ID
from cluster.model.networks.port_guard import ContainerGuards
from cluster.model.nodes.node import NodeDescription
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import HookResult, step_task
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import Checks, FailedCheck, Task, UnsafeDatabase
from cluster.model.units import SECOND_NS
from cluster.runtime.log import log
from cluster.runtime.task_group import unavailable_after, wait_at_most
from cluster.system.engine_files import read_engine_resolver
from stack.engine_api.anonymous_volumes import is_deployed
from stack.engine_api.extensions import Hook
from stack.engine_api.rollout_rules import LOST_WITH_ENGINE
from stack.engine_api.well_known import EARLY_CHECKS_LABEL

DEFAULT_STOP_SIGNAL = "SIGTERM"
_WITHOUT_FILES = frozenset({"ended", "removed"})  # phases in which files have no use
_STARTED = frozenset({"running", "ended"})
_MARKS_TIMEOUT_S = 5.0  # storage that hangs must not keep a task from stopping
KILL_GRACE_S = 10.0  # from SIGKILL until the engine must have reported the end

DUMP_DELAY_S = 60.0
"""An unhealthy container gets its dump after this time all the same: its check may need data."""

MOUNTS_TIMEOUT_S = 60.0
"""A mounted path may be on a file server that is gone, which must not keep a task from stopping."""


class ContainerController:
    """The container of one task; methods without a docstring are described in `TaskController`."""

    def __init__(
        self, task: Task, node: NodeParts, on_change: Callable[[], None], *, has_login: bool = True
    ) -> None:
        """Begin to listen for the container's events; `close` ends that.

        Args:
            task: the task, or one of its `pre_start` steps.
            node: the parts that all containers of the node share.
            on_change: called after each change of the container's state.
            has_login: whether the login of the service is for the registry of the image.
        """
        self.task = task
        self._node = node
        self._on_change = on_change
        self._creation = ContainerCreation(lambda: self.task, node, has_login=has_login)
        self._engine = node.engine
        self._monitor = node.monitor
        self._files = node.files
        self._container_changed = asyncio.Event()
        self.unapplied: dict[str, str] = {}  # the advice for each warning
        self._steps: dict[int, ContainerController] = {}
        self._grace = GracePeriod(task, self._runs, self.wait_end)
        self._networks = TaskNetworks(task, node.engine, node.networks, node.engine_networks)
        self._domain_ports = DomainPorts(node.engine)
        self._may_have_databases = True
        self._has_started = asyncio.Event()
        self._first_start = FirstStartWatch(task, node.engine, node.monitor.container)
        self._checks_early = False  # needs a look at the storage before the container starts
        # Whether the container may have the slot's newest data in the engine's anonymous volumes.
        self._may_hand_over = self.task.is_wanted or not self.task.status.state.is_terminal
        if self._may_hand_over:
            node.databases.follow(task)
        self._monitor.listen(self.task.id, self._on_container_change)

    @property
    def container(self) -> ObservedContainer | None:
        found = self._monitor.container(self.task.id)
        if found is None or not found.exit_code:
            return found
        cause = self._node.hooks.value.why_ended(self.task)
        return msgspec.structs.replace(found, cause=cause, reason="fenced") if cause else found

    @property
    def warnings(self) -> list[str]:
        unapplied: dict[str, str] = {}
        for controller in (*self._steps.values(), self):
            unapplied |= controller.unapplied
        texts = [f"{text}: {advice}" for text, advice in unapplied.items()]
        return [*map(str, self._first_start.warnings.values()), *texts]

    @property
    def incomplete_data(self) -> dict[str, str]:
        warnings = self._first_start.warnings.items()
        return {
            place.source: warning.problem for place, warning in warnings if warning.needs_consent
        }

    @property
    def runs_init_scripts(self) -> bool:
        return self._first_start.runs_init_scripts

    def update(self, task: Task) -> None:
        if is_deployed(task.service_labels) and not is_deployed(self.task.service_labels):
            self.task = msgspec.structs.replace(self.task, service_labels=task.service_labels)
            self._request_adoption()
        if task.anonymous_targets != self.task.anonymous_targets:
            self._node.hooks.value.follow(task, self.container)
        if task.stop_timeout is not None:
            self._grace.follow(task.stop_timeout)

    def _request_adoption(self) -> None:
        """Have the engine's own anonymous volumes adopted, if the container may have any."""
        if self._may_hand_over and self.container and self.container.phase in _STARTED:
            self._node.slots.inherit(self.task)

    async def examine(self) -> None:
        await self._monitor.wait_synced()
        self._request_adoption()
        self._node.slots.tidy_soon(self.task)
        self._node.hooks.value.follow(self.task, self.container)
        if self.container is None or self.container.phase in _WITHOUT_FILES:
            self._discard_files()
        elif self._runs():
            self._has_started.set()
            self._node.fills.follow(self.task, self._node.source)
            if self.task.is_wanted:
                await self._keep_running_name()

    async def _keep_running_name(self) -> None:
        with log.warning_on(ClusterError, event="cannot record a host name", task=self.task.id):
            async with unavailable_after(MOUNTS_TIMEOUT_S, "its storage does not respond"):
                node = await self._node.describe()
                if keeps_host_name(self.task):
                    inspected = await self._engine.inspect(self._id())
                    await keep_host_name(self._engine, self.task, node, inspected)

    async def prepare(self) -> None:
        if not self._exists():
            await self._node.hooks.value.prepare(self.task)
        await self._create_if_missing()
        # last, so that the image is there when the wait ends
        await check_former_writers(self._engine, self.task, self._id())

    async def _create_if_missing(self) -> None:
        joined = await self._networks.ensure(self._id() if self._exists() else "")
        endpoints = further_endpoints(self.task, joined)
        if self._exists():
            await self._node.engine_networks.join(self._id(), endpoints)
            return
        node = await self._node.describe()
        api_version = (await self._engine.running()).newest
        payload = await self._node.computations.run(
            self.task, lambda: create_payload(self.task, node, self._node.cluster_id, api_version)
        )
        limit_log(payload["HostConfig"], self._node.logging())
        name_role(payload, self.task)
        if joined:
            join_first(payload, joined, read_engine_resolver())
            name_network(payload, self.task, joined)
        names = [network.engine_name for network in joined]
        check_policy(payload, self._node.forbidden, networks=names, further=endpoints)
        check_hooks(self.task, self._node.forbidden)
        stack = stack_of(self.task.service_labels)
        await check_volumes(self._engine, payload, self._node.compared_since_s, stack)
        try:
            host = payload["HostConfig"]
            templates = TemplateContext(self.task, node)
            has_subpaths = api_version >= HAS_SUBPATHS
            self._node.fills.mount_parts(self.task, templates, host, has_subpaths=has_subpaths)
            host.setdefault("Mounts", []).extend(await self._write_task_files(node))
            await self._creation.create(payload, api_version)
            await self._node.engine_networks.join(self._id(), endpoints)
        except Unavailable:
            raise  # the files stay for the next attempt
        except ClusterError, asyncio.CancelledError:
            self._discard_files()
            raise

    async def run_step(self, number: int) -> HookResult:
        step = self._step(number)
        if step.container is None or step.container.phase in {"created", "removed"}:
            await step.prepare()
            await step.start()
        self._node.hooks.value.follow(step.task, step.container)
        await step.wait_end()
        ended = step.container
        if ended is None or ended.exit_code is None:
            raise NotFound("its container was removed")
        if await step.is_lost():
            raise FailedPrecondition(LOST_WITH_ENGINE)
        if not ended.exit_code:
            return 0, ""
        return ended.exit_code, await last_lines(self._engine, step.task)

    async def stop_steps(self) -> None:
        for number in self.task.steps:
            step = self._step(number)
            if step.container is not None and step.container.phase == "created":
                # a cancelled `run_step` may just have started it
                await self._monitor.refresh(step.task.id, step.container.container_id)
            await step.shutdown()

    async def run_hook(self, hook: Hook) -> HookResult:
        container_id = self._id()
        try:
            code, output = await self._engine.execute(container_id, exec_payload(hook))
        except ClusterError:
            await self._monitor.refresh(self.task.id, container_id)
            raise
        await self._monitor.refresh(self.task.id, container_id)
        return code, shown_lines(output) if code else ""

    async def restore(self, on_begin: Callable[[], None]) -> HookResult:
        if not await self._node.hooks.value.has_dump(self.task):
            return 0, ""
        on_begin()
        await self._wait_while_health("starting")
        while await self._runs_init_scripts():  # noqa: ASYNC110 - no event tells of their end
            await asyncio.sleep(LOOK_S)
        await wait_at_most(DUMP_DELAY_S, self._wait_while_health("unhealthy"))
        return await self._node.hooks.value.restore(self.task, self._id())

    async def _wait_while_health(self, health: str) -> None:
        while self._runs() and self.container is not None and self.container.health == health:
            self._container_changed.clear()
            await self._container_changed.wait()

    async def _runs_init_scripts(self) -> bool:
        with contextlib.suppress(OSError):  # it has ended
            inspected = await self._engine.inspect(self._id())
            return await asyncio.to_thread(runs_init_scripts, inspected)
        return False

    async def is_lost(self) -> bool:
        if self.container is None or not self.container.is_stopped:
            return False
        return await self._engine.has_stopped_since(self.container.container_id)

    async def check_output(self) -> str:
        spec = self.task.spec.container_spec
        try:
            inspected = await self._engine.inspect(self._id())
            secrets = [
                self._node.source.secret(SecretId(one.secret_id), one.secret_name).data
                for one in (spec.secrets if spec else ())
            ]
        except ClusterError:
            return ""
        variables = inspected["Config"].get("Env") or ()
        return first_and_last_lines(without_secrets(failed_check(inspected), variables, secrets))

    async def check_failure(self) -> FailedCheck:
        with contextlib.suppress(ClusterError):
            return check_failure(await self._engine.inspect(self._id()))
        return FailedCheck()

    async def port_states(self, checks: Checks) -> list[PortState]:
        container = self.container
        return [] if container is None else await self._domain_ports.states(container, checks)

    async def passes_early(self) -> bool:
        check = self.task.spec.container.health_check
        pause_s = check.start_interval / SECOND_NS if check else 0
        with contextlib.suppress(ClusterError):
            return self._checks_early and await passes_early(self._engine, self._id(), pause_s)
        return False

    async def follow_first_start(self, on_change: Callable[[], None]) -> None:
        await self._has_started.wait()
        while True:
            try:
                node = await self._node.describe()
                return await self._first_start.follow(node.hostname, on_change)
            except ClusterError:  # the engine is restarting, or the container has just gone
                await asyncio.sleep(LOOK_S)

    async def is_initialising(self) -> bool:
        with contextlib.suppress(ClusterError, OSError):
            if self.container is not None and self.container.health == "healthy":
                inspected = await self._engine.inspect(self._id())
                has_ended = not inspected["State"]["Running"]  # its event is on the way
                return has_ended or await asyncio.to_thread(runs_init_scripts, inspected)
        return False

    async def look_at_ports(self) -> None:
        pid = self.container.pid if self.container is not None else 0
        if not pid or not self.task.networks:
            return
        with contextlib.suppress(ClusterError, OSError):  # it has just ended
            if address := visited_address(await self._engine.inspect(self._id())):
                self.unapplied |= await asyncio.to_thread(unreached_ports, self.task, pid, address)

    async def wait_end(self) -> None:
        """Wait until the container does not run."""
        while self._runs():
            self._container_changed.clear()
            await self._container_changed.wait()

    async def start(self) -> None:
        container_id = self._id()
        node = await self._node.describe()
        if not self._files.has(self.task.id):  # the machine has been restarted since `prepare`
            await self._write_task_files(node)
        if self._files.rules.has_labels and self._files.has(self.task.id):
            label = (await self._engine.inspect(container_id)).get("MountLabel")
            if label:
                await asyncio.to_thread(self._files.label, self.task.id, label)
        users = self._node.fills.users
        await give_private_files(self.task, container_id, self._engine, self._files, users)
        guards = port_guards(self.task)
        if guards or self.task.networks:
            await self._networks.wait_addresses()  # and for the list of nodes, which guards need
        if guards:
            order = ContainerGuards(container_id=container_id, guards=guards)
            await self._node.networks.guard_ports(order)
        # One inspection serves all steps: they read what is fixed when a container is created.
        inspected = await self._engine.inspect(container_id)
        async with self._node.slots.starting(self.task, inspected):
            await self._fill_and_start(inspected, node)
        await self._monitor.refresh(self.task.id, container_id)

    async def _fill_and_start(self, inspected: Json, node: NodeDescription) -> None:
        """Deliver the project's files to the volumes, and start the container.

        It first decides on early health checks. They are off if the storage is still empty, because
        a database that is initialising may pass them too soon.
        """
        container_id = inspected["Id"]
        self._checks_early = (self.task.service_labels or {}).get(EARLY_CHECKS_LABEL) != "false"
        if self._checks_early and self.task.spec.container.mounts:
            self._checks_early = not await asyncio.to_thread(has_empty_storage, inspected)
        await self.rescue_databases()
        self.unapplied = await self._node.fills.make_ready(
            self.task, TemplateContext(self.task, node), container_id, self._node.source
        )
        await self._node.databases.link(self.task, container_id)
        await keep_host_name(self._engine, self.task, node, inspected)
        await self._first_start.before_start(inspected, node.hostname)
        await self._node.hooks.value.arm(self.task, container_id)
        try:
            await self._engine.start(container_id)
        except ClusterError as error:
            if not isinstance(error, Unavailable):  # after that error it may still start
                await self._drop_guards(container_id)
                self._node.hooks.value.end(self.task.id)
            with contextlib.suppress(ClusterError):  # the engine may have set an exit code
                await self._monitor.refresh(self.task.id, container_id)
            raise

    async def unsafe_databases(self) -> tuple[UnsafeDatabase, ...] | None:
        if not self._may_have_databases:
            return None
        found = None
        with contextlib.suppress(TimeoutError):  # each further look would block another thread
            async with asyncio.timeout(MOUNTS_TIMEOUT_S):
                found = await self._node.databases.unsafe(self.task, self._id())
        self._may_have_databases = found is not None
        return found

    async def rescue_databases(self) -> None:
        await self._node.databases.rescue(self.task)

    async def take_back(self) -> None:
        with log.warning_on(ClusterError, event="cannot take files back", task=self.task.id):
            for task in (self.task, *(step.task for step in self._steps.values())):
                await self._node.fills.take_back(task)
            await self._node.slots.take_back(self.task)
        self._node.fills.discard(self.task)

    async def shutdown(self) -> None:
        # The engine's own stop call would hold a thread of the docker SDK for the whole grace
        # period, and fifty containers may stop at a time when a node is drained.
        container = self.container
        if container is None or container.phase != "running":
            return
        with contextlib.suppress(ClusterError):  # only a running container shows what to rescue
            await self.unsafe_databases()
        with contextlib.suppress(ClusterError):
            await wait_at_most(_MARKS_TIMEOUT_S, self._first_start.before_stop())
        await self._signal(container.stop_signal or DEFAULT_STOP_SIGNAL)
        signalled_at_s = engine_time_s()
        await self._grace.wait()
        await self._grace.make_up_for_freezes(container.container_id, signalled_at_s)
        if self._runs():
            await self._signal("SIGKILL")
            await wait_at_most(KILL_GRACE_S, self.wait_end())
            if self._runs():
                await self._monitor.refresh(self.task.id, container.container_id)
        if self._runs():
            raise Unavailable(f"container {container.container_id[:SHORT_ID]} does not stop")
        await self._drop_guards(container.container_id)
        await self._node.slots.release(self.task)

    async def _drop_guards(self, container_id: str) -> None:
        """Free the ports for the next task at once; ``stack-netd`` would notice it later."""
        if port_guards(self.task):
            with contextlib.suppress(ClusterError):
                await self._node.networks.guard_ports(ContainerGuards(container_id=container_id))

    async def remove(self) -> None:
        await self.stop_steps()
        for number in self.task.steps:
            await self._step(number).remove()
        await self._node.slots.release(self.task)
        await self.rescue_databases()
        if self._exists():
            await remove_container(self._engine, self._id())
        if self.task.networks:
            await self._node.engine_networks.remove_private(lambda owner: owner == self.task.id)
        self._monitor.record_removed(self.task.id)
        self._node.slots.tidy_soon(self.task)
        self._discard_files()

    def close(self) -> None:
        for step in self._steps.values():
            step.close()
        self._discard_files()
        self._node.hooks.value.forget(lambda one: one == self.task.id)
        self._node.databases.forget(self.task)
        self._monitor.forget(self.task.id, self._on_container_change)

    def _step(self, number: int) -> ContainerController:
        """Return the controller of a step's container.

        Raises:
            InvalidArgument: the step's settings are invalid.
        """
        if number not in self._steps:
            task = step_task(self.task, number)
            has_login = has_same_registry(self.task, task)
            step = ContainerController(task, self._node, lambda: None, has_login=has_login)
            self._steps[number] = step
        return self._steps[number]

    def _on_container_change(self) -> None:
        self._container_changed.set()
        self._first_start.note_change()
        if self.container is not None and self.container.phase in _STARTED:
            self._has_started.set()
        self._node.hooks.value.follow(self.task, self.container)
        if self.container is not None and self.container.phase in _WITHOUT_FILES:
            self._discard_files()
            self._node.slots.tidy_soon(self.task)
        self._on_change()

    async def _write_task_files(self, node: NodeDescription) -> list[dict[str, Any]]:
        """Write the task's secrets, configs and project files to memory; return their mounts."""
        source = self._node.source
        plain = await self._node.computations.run(
            self.task, lambda: mounted_files(self.task, node, source)
        )
        return await write_files(
            self.task, plain, source, self._files, self._node.fills.blobs.value
        )

    def _discard_files(self) -> None:
        self._files.discard(self.task.id)
        self._node.fills.discard(self.task)

    def _exists(self) -> bool:
        return self.container is not None and self.container.phase != "removed"

    def _runs(self) -> bool:
        return self.container is not None and self.container.phase == "running"

    def _id(self) -> str:
        container = self.container
        if container is None or container.phase == "removed":
            raise NotFound("the container is gone")
        return container.container_id

    async def _signal(self, signal: str) -> None:
        try:
            await self._engine.kill(self._id(), signal)
        except NotFound, FailedPrecondition, InvalidArgument:
            # it has ended meanwhile, or is paused, which SIGKILL ends
            await self._monitor.refresh(self.task.id, self.task.container_name)

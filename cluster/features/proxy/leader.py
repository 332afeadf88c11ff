"""Sends each task of the reverse proxy its files, and keeps the certificates of domains fresh.

`rules` computes the files, `deliveries` records what has arrived, and `issuer` orders the
certificates. Nothing is read back from the tasks. While the cluster has no leader, they go on
serving with the files that they have.
"""

import asyncio
import itertools
from functools import partial
from typing import Final

import msgspec

from cluster.errors import ClusterError, NotLeader, Unavailable
from cluster.features.interface import ManagerContext
from cluster.features.proxy import rules
from cluster.features.proxy.deliveries import Deliveries
from cluster.features.proxy.dns_zones import certificate_name
from cluster.features.proxy.issuer import Issuer
from cluster.features.proxy.node import WriteFiles
from cluster.features.proxy.pace import Pace
from cluster.model.tasks.task import Task
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most

_FIRST_ORDER_AFTER_S: Final = 1  # the nodes open the ports of a new proxy meanwhile
_CHECK_CERTIFICATE_EVERY_S: Final = 15  # shorter than the shortest pause between two orders
_PAUSE_PER_FAILURE_S: Final = 0.5  # before files are sent again
_LONGEST_PAUSE_S: Final = 3  # a new task is not healthy until it has its files
_GATHER_CHANGES_S: Final = 0.1  # the changes of this time are sent together
_DELIVERY_TIMEOUT_S: Final = 60  # leaves half of an order's time to the certificate authority
_DELIVERY_POLL_S: Final = 0.05
_OUTAGE_LOOK_S: Final = 5
_LASTING_OUTAGE_S: Final = 60  # a restart or a move is over by then


class ProxyKeeper:
    """Looks after the proxy's files and certificates while this manager leads."""

    def __init__(self, manager: ManagerContext) -> None:
        self._manager = manager
        self._store = manager.store
        self._issuer = Issuer(manager, self._wait_until_delivered)
        self._state_changed = asyncio.Event()  # replaced at each change of the state
        self._wake_ups: dict[str, asyncio.Event] = {}  # by domain
        self._lasting_outages: set[str] = set()  # the paths of their files
        self._pace = Pace(0)  # the checks of all domains are due together
        self.deliveries = Deliveries()

    async def run(self) -> None:
        """Keep one loop running for each task and each domain, until cancelled."""
        loops: dict[str, asyncio.Task[None]] = {}
        async with self._store.subscribe() as feed, TaskGroup() as group:
            group.create_task(self._note_lasting_outages())
            while True:
                state = self._store.view()
                tasks = rules.supplied_tasks(state)
                names = state.services.index("domain") if rules.can_answer(state) else ()
                keys = {*tasks, *(certificate_name(state, name) for name in names)}
                for key in loops.keys() - keys:
                    loops.pop(key).cancel()
                for key in keys - loops.keys():
                    work = self._supply(tasks[key]) if key in tasks else self._certify(key)
                    loops[key] = group.create_task(work)
                if await anext(aiter(feed), None) is None:
                    raise NotLeader("the store is closed")
                self._announce_change()

    def wake_up(self, name: str) -> None:
        """Check the certificate of a domain at once, as a user has asked for a new one."""
        if name in self._wake_ups:
            self._wake_ups[name].set()

    async def replicas_behind(self, timeout_s: float) -> list[Task]:
        """Wait until all running replicas have the present files; return those that do not."""
        revision = self._store.view().revision

        async def arrived() -> None:
            while self.deliveries.behind(self._store.view(), revision):  # noqa: ASYNC110
                await asyncio.sleep(_DELIVERY_POLL_S)

        await wait_at_most(timeout_s, arrived())
        return self.deliveries.behind(self._store.view(), revision)

    def _announce_change(self) -> None:
        self._state_changed.set()
        self._state_changed = asyncio.Event()

    async def _note_lasting_outages(self) -> None:
        """Tell the replicas for which services no request should wait, until cancelled."""
        looks: dict[str, int] = {}
        while True:
            paths = rules.outage_files(self._store.view())
            looks = {path: looks.get(path, 0) + 1 for path in paths}
            lasting = {path for path in paths if looks[path] * _OUTAGE_LOOK_S > _LASTING_OUTAGE_S}
            if lasting != self._lasting_outages:
                self._lasting_outages = lasting
                self._announce_change()
            await asyncio.sleep(_OUTAGE_LOOK_S)

    async def _certify(self, name: str) -> None:
        """Keep the certificate of a domain fresh, until cancelled."""
        await asyncio.sleep(_FIRST_ORDER_AFTER_S)
        wake_up = asyncio.Event()
        self._wake_ups[name] = wake_up
        try:
            while True:
                await self._pace.wait()
                wake_up.clear()
                with log.warning_on(ClusterError, event="cannot store a certificate", domain=name):
                    await self._issuer.renew(name)
                await wait_at_most(_CHECK_CERTIFICATE_EVERY_S, wake_up.wait())
        finally:
            self._wake_ups.pop(name, None)

    async def _supply(self, task: Task) -> None:
        """Keep a task's files current until cancelled; after a failure, all are sent again."""
        try:
            for failures in itertools.count():
                await asyncio.sleep(min(failures * _PAUSE_PER_FAILURE_S, _LONGEST_PAUSE_S))
                with log.warning_on(ClusterError, event="cannot store a certificate"):
                    await self._issuer.make_placeholder()
                    await self._issuer.make_local_root()
                try:
                    await self._send_changes(task)
                except (ClusterError, ValueError) as error:
                    log.warning("cannot reach proxy", task=task.id, error=str(error))
                    self.deliveries.fail(task.id, self._manager.clock.now(), str(error))
        finally:
            self.deliveries.forget(task.id)

    async def _send_changes(self, task: Task) -> None:
        """Send a task all files, and then every change of them, until that fails."""
        last_inputs = None
        sent = None
        while True:
            state = self._store.view()
            changed = self._state_changed  # taken with the state, so that no later change is missed
            outages = self._lasting_outages
            inputs = (state.services, state.secrets, outages)
            if inputs != last_inputs:
                files = await compute(partial(rules.proxy_files, state, task.spec))
                files |= dict.fromkeys(outages, b"")
                if files != sent:
                    self.deliveries.begin(task.id, self._manager.clock.now())
                    await self._send(task, files, sent or {})
                last_inputs = inputs
                sent = files
            self.deliveries.confirm(task.id, state.revision)
            await asyncio.sleep(_GATHER_CHANGES_S)
            await changed.wait()

    async def _send(self, task: Task, files: dict[str, bytes], sent: dict[str, bytes]) -> None:
        """Send a task the paths of all `files`, with None for contents that were `sent` before."""
        node = self._store.view().node(task.node_id)
        if node is None:
            return
        update = {path: None if sent.get(path) == data else data for path, data in files.items()}
        step = WriteFiles(task_id=task.id)
        await self._manager.requests.exchange(node, step, msgspec.msgpack.encode(update))

    async def _wait_until_delivered(self) -> None:
        if await self.replicas_behind(_DELIVERY_TIMEOUT_S):
            raise Unavailable("the leader cannot reach all replicas of the proxy")

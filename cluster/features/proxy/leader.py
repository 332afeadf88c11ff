"""Sends each task of the reverse proxy its files (`rules`), and runs the `issuer` for each domain.

Nothing comes back from the tasks. Without a leader they serve what they have.
"""

import asyncio
import itertools

import msgspec

from cluster.errors import ClusterError, NotLeader
from cluster.features.interface import ManagerContext
from cluster.features.proxy import older_proxy, rules
from cluster.features.proxy.issuer import Issuer
from cluster.features.proxy.node import WriteFiles
from cluster.log import log
from cluster.model.task import Task
from cluster.store.proxy import is_older, proxy_tasks
from cluster.task_group import TaskGroup, unavailable_after


class ProxyKeeper:
    """The work of one term of a leader."""

    def __init__(self, manager: ManagerContext) -> None:
        self._manager = manager
        self._store = manager.store
        self._issuer = Issuer(manager, self._delivered)
        self._changed = asyncio.Event()  # replaced at each change of the state
        self._revisions: dict[str, int] = {}  # of the state whose files each task has

    async def run(self) -> None:
        """Keep one loop running for each task and each domain, until cancelled."""
        loops: dict[str, asyncio.Task[None]] = {}
        async with self._store.subscribe() as feed, TaskGroup() as group:
            while True:
                tasks = rules.supplied_tasks(state := self._store.view())
                names = state.services.index("domain") if rules.can_answer(state) else ()
                keys = {*tasks, *names}
                for key in loops.keys() - keys:
                    loops.pop(key).cancel()
                    self._revisions.pop(key, None)
                for key in keys - loops.keys():
                    work = self._supply(tasks[key]) if key in tasks else self._certify(key)
                    loops[key] = group.create_task(work)
                if await anext(aiter(feed), None) is None:
                    raise NotLeader("the store is closed")
                self._changed.set()
                self._changed = asyncio.Event()

    async def _certify(self, name: str) -> None:
        await asyncio.sleep(1)  # the nodes open the ports of a new proxy
        while True:
            with log.warning_on(ClusterError, event="cannot store a certificate", domain=name):
                await self._issuer.renew(name)
            await asyncio.sleep(15)

    async def _supply(self, task: Task) -> None:
        for failures in itertools.count():
            await asyncio.sleep(min(failures / 2, 3))
            known, sent = None, None  # after a failure, everything is sent again
            with log.warning_on(ClusterError, ValueError, event="cannot reach proxy", task=task.id):
                while True:
                    state = self._store.view()
                    changed = self._changed
                    if known != (state.services, state.secrets):
                        files = rules.proxy_files(state, is_older=is_older(task.spec))
                        if files != sent:
                            await self._send(task, files, sent or {})
                        known = (state.services, state.secrets)
                        sent = files
                    self._revisions[task.id] = state.revision
                    await asyncio.sleep(0.1)
                    await changed.wait()

    async def _send(self, task: Task, files: dict[str, bytes], sent: dict[str, bytes]) -> None:
        node = self._store.view().node(task.node_id)
        requests = self._manager.requests
        news = {path: None if sent.get(path) == data else data for path, data in files.items()}
        if node and not is_older(task.spec):
            await requests.exchange(node, WriteFiles(task_id=task.id), msgspec.msgpack.encode(news))
        elif node and (one := task.status.container):
            await older_proxy.send(requests, node, one.container_id, news, self._manager.new_id())

    async def _delivered(self) -> None:
        """Wait until all tasks that get connections have the files of the present state."""
        view = self._store.view
        has = self._revisions
        wanted = self._store.view().revision
        async with unavailable_after(60, "the leader cannot reach all replicas of the proxy"):
            while any(t.is_serving and has.get(t.id, 0) < wanted for t in proxy_tasks(view())):  # noqa: ASYNC110
                await asyncio.sleep(0.05)

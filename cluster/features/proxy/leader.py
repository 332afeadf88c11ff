"""Sends routes and certificates to the reverse proxy (Caddy), and stores new certificates.

The leader keeps a shell open in the task's container, as ``stack exec`` would (`node_requests`).
`rules` decides what is sent and stored. Without a leader the proxy serves what it has.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import Final

import msgspec

from cluster.clock import Clock
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, NotLeader, Unavailable
from cluster.features.proxy import rules
from cluster.log import log
from cluster.model.container_request import ContainerRequest
from cluster.model.ids import NewId, TaskId
from cluster.model.task import Task
from cluster.rpc.running_request import RunningRequest
from cluster.store.proxy import files_in, proxy_tasks, stored_directories
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup
from stack.engine_api.log_frames import STDOUT, split_frames
from stack.engine_api.proxy import DIRECTORY, LOCAL_ADDRESS

POLL_S: Final = 0.5
VISIT_S: Final = 900.0
"""Caddy obtains and renews on a visit. Let's Encrypt allows five failures an hour for a domain."""

_TIMEOUT_S: Final = 30.0
_MAX_OUTPUT_BYTES: Final = 32 * 1024 * 1024
_END: Final = b"\n#\n"
_BEGIN: Final = f"""cd {DIRECTORY}; [ -e routes ] || rm -rf storage; seen=
kept="acme certificates pki"; digest() {{ (cd storage; mkdir -p $kept; tar -c $kept) | md5sum; }}
mkdir -p storage"""
# A report counts if the directory was still, so that no key is stored without its certificate.
_REPORT: Final = """now=$(digest)
if [ "$now" != "$seen" ]; then sleep 0.2; lines=$(cd storage; grep -rH '' $kept || [ $? = 1 ])
if [ "$now" = "$(digest)" ]; then seen=$now; printf '%s\\n' "$lines"; fi; fi"""
# Requests that have followed the link a moment ago still find the directory before this one.
_SWITCH: Final = """ln -sfn "$new" link; old=$(readlink routes || :); mv -T link routes
for one in routes.*; do [ "$one" = "$new" ] || [ "$one" = "$old" ] || rm -rf "$one"; done"""


class ProxyKeeper:
    """Keeps the tasks of the reverse proxy in sync with the state; runs on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        """Reach the proxy's nodes through `requests`."""
        self._store, self._requests, self._clock, self._new_id = store, requests, clock, new_id

    async def run(self) -> None:
        """Serve each task from the start of its container while it is wanted, until cancelled."""
        served: dict[TaskId, asyncio.Task[None]] = {}
        async with self._store.subscribe() as feed, TaskGroup() as group:
            while True:
                tasks = rules.kept_tasks(self._store.view())
                for task_id in served.keys() - tasks.keys():
                    served.pop(task_id).cancel()
                for task_id in tasks.keys() - served.keys():
                    served[task_id] = group.create_task(self._serve(tasks[task_id]))
                if await anext(aiter(feed), None) is None:
                    raise NotLeader("the store is closed")

    async def _serve(self, task: Task) -> None:
        for attempt in itertools.count(1):
            try:
                async with self._shell(task) as shell:
                    await self._keep(task, shell)
            except NotLeader:
                raise
            except (ClusterError, TimeoutError, msgspec.DecodeError) as error:
                if attempt % 20 == 0:  # at first the container may not run yet
                    log.warning("cannot reach the proxy", task=task.id, error=repr(error)[:300])
            await asyncio.sleep(POLL_S)

    async def _keep(self, task: Task, shell: _Shell) -> None:
        """Merge the task's storage and the stored one: what has changed on one side wins."""
        await shell.run(_BEGIN)
        while not (report := await shell.run(_REPORT)):
            pass
        agreed: dict[str, bytes] = {}
        routes: frozenset[str] | None = None
        visits: dict[str, float] = {}
        while True:
            if report:
                before, agreed = agreed, rules.reported_directories(report)
                if before != agreed:
                    await self._store.update(
                        partial(rules.store_directories, before, agreed, self._new_id)
                    )
                if surplus := rules.surplus_directories(self._store.view(), agreed):
                    await shell.run(f"(cd storage; rm -rf {' '.join(surplus)})")
            state = self._store.view()
            for name, secret in stored_directories(state).items():
                if agreed.get(name) != secret.spec.data and (files := files_in(secret.spec.data)):
                    await shell.run(rules.unpacking(files, "storage"))
                    agreed[name] = secret.spec.data
            if routes != (wanted := rules.route_files(state)):
                filling = rules.unpacking(dict.fromkeys(wanted, b""), '"$new"') if wanted else ""
                await shell.run(f"new=routes.{self._new_id()}; mkdir $new\n{filling}{_SWITCH}")
                routes = wanted
            # Only the task that has asked can answer the CA's challenge.
            if [one.id for one in proxy_tasks(state) if one.is_serving] == [task.id]:
                now, names = self._clock.monotonic_s(), {path.partition("/")[0] for path in wanted}
                if due := sorted(name for name in names if visits.get(name, now) <= now):
                    visits |= dict.fromkeys(due, now + VISIT_S)
                    await shell.run(_visiting(due))
            await asyncio.sleep(POLL_S)
            report = await shell.run(_REPORT)

    @asynccontextmanager
    async def _shell(self, task: Task) -> AsyncIterator[_Shell]:
        node, container = self._store.view().node(task.node_id), task.status.container
        if node is None or container is None:
            raise Unavailable("its node is gone")
        command = {"Cmd": ["sh", "-e"], "AttachStdin": True, "AttachStdout": True}
        create = ContainerRequest(
            method="POST",
            action="exec",
            container_id=container.container_id,
            headers=(("Content-Type", "application/json"),),
            body=msgspec.json.encode(command),
        )
        async with asyncio.timeout(_TIMEOUT_S), self._requests.open(node, create) as request:
            await request.head()
            async with aclosing(request.chunks()) as chunks:
                answer = msgspec.json.decode(await anext(chunks, b""), type=dict[str, str])
        if "Id" not in answer:
            raise Unavailable(answer.get("message", ""))
        start = msgspec.structs.replace(
            create, action="start", exec_id=answer["Id"], body=b"{}", upgrade="tcp", has_stream=True
        )
        async with (
            self._requests.open(node, start) as request,
            aclosing(request.chunks()) as chunks,
        ):
            async with asyncio.timeout(_TIMEOUT_S):
                await request.head()
            yield _Shell(request, chunks)


def _visiting(names: list[str]) -> str:
    """Return commands that visit domains in the background; `cluster.rules` has checked them."""
    visit = f"sleep 1; wget -qO- http://{LOCAL_ADDRESS}/visit?domain=$name &"
    return f"(for name in {' '.join(names)}; do {visit} done; wait) >/dev/null 2>&1 &"


class _Shell:
    """A shell in a container, which ends at the first command that fails."""

    def __init__(self, request: RunningRequest, chunks: AsyncIterator[bytes]) -> None:
        self._request, self._chunks = request, chunks

    async def run(self, commands: str) -> bytes:
        """Run commands and return their output; the braces keep it from running a part of them."""
        script, output, rest = f"{{ {commands}\necho; echo '#'; }}\n".encode(), bytearray(), b""
        async with asyncio.timeout(_TIMEOUT_S):
            await self._request.send(script)
            async for chunk in self._chunks:
                frames, rest = split_frames(rest + chunk)
                output += b"".join(data for stream, data in frames if stream == STDOUT)
                if output.endswith(_END):
                    return bytes(output.removesuffix(_END))
                if len(output) + len(rest) > _MAX_OUTPUT_BYTES:
                    raise Unavailable("its storage is too large")
        raise Unavailable("its shell has ended: the image needs the programs of busybox")

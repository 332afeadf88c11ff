"""Sends as much as a deploy token may, to fill a manager's memory.

`scripts/soak memory` runs it as a program in the host of a manager with little memory, and a unit
test runs a short part of it. It has one token and one address, both of a manager that the test
itself has started.
"""

import asyncio
import base64
import contextlib
import hashlib
import json
import random
import ssl
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, Final

from stack.engine_api.well_known import NAMESPACE_LABEL

STACK: Final = "shop"
LABELS: Final = {NAMESPACE_LABEL: STACK}
MIB: Final = 1 << 20
HELD_BYTES: Final = 15 * MIB
STEP_S: Final = 25.0
PARALLEL: Final = 16


class Flood:
    """The holder of a token for the stack "shop".

    Attributes:
        answers: how often each step got which status; 0 stands for a connection that was closed.
        refusals: the last message for each status.
        hold_s: how long bodies are held back, and responses not read.
        repeat_s: how long a step repeats a request that is not refused.
    """

    def __init__(self, address: str, port: int, authority: Path, token: str, seed: int) -> None:
        """Prepare; nothing is sent yet."""
        self._place = (address, port)
        self._trusted = ssl.create_default_context(cafile=str(authority))
        self._head = f"Host: {address}\r\nAuthorization: Bearer {token}\r\n"
        self._rng = random.Random(seed)
        self._number = 0
        self.answers: Counter[tuple[str, int]] = Counter()
        self.refusals: dict[tuple[str, int], str] = {}
        self._step = ""
        self.hold_s = 12.0
        self.repeat_s = STEP_S

    @property
    def steps(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """All steps by name; each takes about half a minute at most."""
        return {
            "held bodies": self.hold_bodies,
            "held small bodies": self.hold_small_bodies,
            "files": self.fill_with_files,
            "small objects": self.fill_with_small_objects,
            "large specs": self.fill_with_large_specs,
            "many tasks": self.request_many_tasks,
            "one large deployment": self.deploy_all_at_once,
            "unread lists": self.leave_lists_unread,
            "slow streams": self.follow_logs,
            "idle connections": self.keep_connections,
            "blobs": self.push_blobs,
            "names of images": self.push_names,
            "wide and deep JSON": self.send_strange_json,
            "long queries": self.send_long_queries,
            "create and remove": self.create_and_remove,
        }

    async def run_all(self, until_s: float) -> None:
        """Run all steps in random order, again and again, and print a line for each."""
        while True:
            for name in self._rng.sample(sorted(self.steps), len(self.steps)):
                if time.monotonic() > until_s:
                    return
                self.answers.clear()
                await self.run(name)
                found = {status: count for (_, status), count in sorted(self.answers.items())}
                print(f"{name}: {found}", flush=True)
                if self._rng.random() < 0.3:
                    await self.remove_some()

    async def run(self, name: str) -> None:
        """Run one step."""
        self._step = name
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.repeat_s + STEP_S):
                await self.steps[name]()

    # -- steps -------------------------------------------------------------------------------

    async def hold_bodies(self) -> None:
        """Send large bodies without their last byte."""
        await self._hold(HELD_BYTES, 40)

    async def hold_small_bodies(self) -> None:
        """Send many small bodies without their last byte."""
        await self._hold(MIB // 8, 600)

    async def fill_with_files(self) -> None:
        """Create configs and secrets of the largest size."""
        config = base64.b64encode(self._rng.randbytes(1_000_000)).decode()
        secret = base64.b64encode(self._rng.randbytes(500_000)).decode()

        async def create() -> bool:
            kind, data = self._rng.choice((("configs", config), ("secrets", secret)))
            body = {"Name": self._name(), "Labels": LABELS, "Data": data}
            return await self._ask("POST", f"/{kind}/create", body) < 400

        await self._repeat(create)

    async def fill_with_small_objects(self) -> None:
        """Create thousands of small objects."""

        async def create() -> bool:
            body: dict[str, Any] = {"Name": self._name(), "Labels": LABELS}
            kind = self._rng.choice(("configs", "secrets", "networks"))
            body |= {"Driver": "overlay"} if kind == "networks" else {"Data": "eA=="}
            return await self._ask("POST", f"/{kind}/create", body) < 400

        await self._repeat(create)

    async def fill_with_large_specs(self) -> None:
        """Create services whose specs are long, or have many small members."""
        kinds: dict[str, Callable[[int], Any]] = {
            "Labels": lambda count: {**LABELS, **{f"l{n}": "" for n in range(count)}},
            "Env": lambda count: [f"A{n}=" for n in range(count)],
            "Args": lambda count: [""] * count,
            "Mounts": lambda count: [{"Type": "tmpfs", "Target": f"/{n}"} for n in range(count)],
            "Command": lambda count: ["a" * count * 50],
        }

        async def create() -> bool:
            name = self._rng.choice(tuple(kinds))
            count = self._rng.choice((300, 3_000, 30_000))
            spec = service(self._name())
            if name == "Labels":
                spec["Labels"] = kinds[name](count)
            else:
                spec["TaskTemplate"]["ContainerSpec"][name] = kinds[name](count)
            return await self._ask("POST", "/services/create", spec) < 400

        await self._repeat(create, parallel=4)

    async def request_many_tasks(self) -> None:
        """Create services with many tasks, each of which has a copy of a large spec."""

        async def create() -> bool:
            spec = service(self._name(), replicas=1000)
            text = "a" * self._rng.choice((100, 3_000, 100_000))
            spec["TaskTemplate"]["ContainerSpec"]["Env"] = [f"A={text}"]
            return await self._ask("POST", "/services/create", spec) < 400

        await self._repeat(create, parallel=2)

    async def deploy_all_at_once(self) -> None:
        """Deploy a stack with as many services as a request can hold, again and again."""

        async def deploy() -> bool:
            text = "a" * self._rng.choice((10, 1_000, 10_000))
            count = self._rng.choice((30, 1200))
            specs = [service(self._name(), labels={"text": text}) for _ in range(count)]
            body = {"Services": [{"Spec": spec} for spec in specs], "Author": "flood"}
            return await self._ask("POST", f"/stacks/{STACK}/deploy", body) < 400

        await self._repeat(deploy, parallel=4)

    async def leave_lists_unread(self) -> None:
        """Ask for all there is on many connections, and read nothing."""
        paths = ("/configs", "/services", "/secrets", f"/stacks/{STACK}/revisions", "/tasks")
        heads = [self._request("GET", paths[n % len(paths)]) for n in range(150)]
        await self._leave(heads)

    async def follow_logs(self) -> None:
        """Follow the long log of a service on many connections, and read nothing."""
        name = self._name()
        spec = service(name, replicas=1)
        del spec["TaskTemplate"]["Placement"]
        says = "seq 1 300000; sleep 3600"
        spec["TaskTemplate"]["ContainerSpec"]["Command"] = ["sh", "-c", says]
        await self._ask("POST", "/services/create", spec)
        path = f"/services/{name}/logs?follow=1&stdout=1&stderr=1"
        await self._leave([self._request("GET", path)] * 300)

    async def keep_connections(self) -> None:
        """Open connections, authenticate once on each, and stay."""
        await self._leave([self._request("GET", "/_ping")] * 1500)

    async def push_blobs(self) -> None:
        """Send blobs in the largest chunks, many at the same time."""
        data = self._rng.randbytes(15 * MIB)

        async def push() -> bool:
            digest = hashlib.sha256(self._name().encode()).hexdigest()
            path = f"/stackyard/images/blobs/sha256:{digest}?offset=0&size={100 * MIB}"
            return await self._ask("POST", path, data) < 400

        await self._repeat(push, most=40)

    async def push_names(self) -> None:
        """Push one small image under many names, and under long ones."""
        config = b'{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}'
        kind = "application/vnd.docker.distribution.manifest.v2+json"
        described = {"mediaType": "application/vnd.docker.container.image.v1+json"}
        described |= {"size": len(config), "digest": _digest(config)}  # type: ignore[dict-item]
        content = {"schemaVersion": 2, "mediaType": kind, "config": described, "layers": []}
        manifest = json.dumps(content).encode()
        for blob in (config, manifest):
            path = f"/stackyard/images/blobs/{_digest(blob)}?offset=0&size={len(blob)}"
            await self._ask("POST", path, blob)

        async def push() -> bool:
            name = f"{STACK}-{self._name()}" + "a" * self._rng.choice((0, 100, 5_000))
            body = {"Name": name, "Digest": _digest(manifest)}
            return await self._ask("POST", "/stackyard/images/push", body) < 500

        await self._repeat(push, most=2000)

    async def send_strange_json(self) -> None:
        """Send what takes far more memory once it is decoded."""
        head = b'{"Name":"shop_x","TaskTemplate":{"ContainerSpec":{"Image":"a","Mounts":'
        text = b'{"Name":"' + b"\\u0000" * (2 * MIB) + b'"}'

        def bodies(count: int) -> tuple[bytes, ...]:
            return (
                text,
                b"[" * count * 3,
                b"[" + b"{}," * count + b"{}]",
                head + b"[" + b"{}," * count + b"{}]}}}",
                b'{"Labels":{' + b",".join(b'"%x":""' % n for n in range(count)) + b"}}",
            )

        known = {count: bodies(count) for count in (20_000, 45_000, MIB)}

        async def send() -> bool:
            body = self._rng.choice(known[self._rng.choice(tuple(known))])
            path = self._rng.choice(
                ("/services/create", "/configs/create", f"/stacks/{STACK}/deploy")
            )
            return await self._ask("POST", path, body) < 500

        await self._repeat(send, most=60)

    async def send_long_queries(self) -> None:
        """Send filters with thousands of values."""
        values = ",".join(f'"label{n}=x"' for n in range(1500))
        paths = ("/services", "/configs", "/secrets", "/tasks", "/networks")

        async def send() -> bool:
            path = f'{self._rng.choice(paths)}?filters={{"label":[{values}]}}'
            return await self._ask("GET", path) < 500

        await self._repeat(send, most=1000)

    async def create_and_remove(self) -> None:
        """Create and remove large files, so that little stays and the log grows."""
        data = base64.b64encode(self._rng.randbytes(1_000_000)).decode()

        async def turn() -> bool:
            name = self._name()
            body = {"Name": name, "Labels": LABELS, "Data": data}
            status = await self._ask("POST", "/configs/create", body)
            await self._ask("DELETE", f"/configs/{name}")
            return status < 400

        await self._repeat(turn, parallel=8)

    async def remove_some(self) -> None:
        """Remove a part of what the stack has, so that later steps find room again."""
        self._step = "remove"
        for kind in ("services", "configs", "secrets", "networks"):
            status, content = await self._get(f"/{kind}")
            if status == 200:
                ids = [one.get("ID") or one.get("Id") for one in json.loads(content)]
                rest = iter(self._rng.sample(ids, len(ids) * 2 // 3))

                async def remove(kind: str = kind, rest: Iterable[str] = rest) -> bool:
                    one = next(iter(rest), None)
                    return one is not None and await self._ask("DELETE", f"/{kind}/{one}") < 500

                await self._repeat(remove)

    # -- requests ----------------------------------------------------------------------------

    def _name(self) -> str:
        self._number += 1
        return f"{STACK}_n{self._number}"

    def _request(self, method: str, path: str, size: int = 0) -> bytes:
        path = path.replace(" ", "%20").replace('"', "%22")
        return (
            f"{method} {path} HTTP/1.1\r\n{self._head}Content-Type: application/json\r\n"
            f"Content-Length: {size}\r\n\r\n"
        ).encode()

    async def _repeat(
        self, work: Callable[[], Awaitable[bool]], *, parallel: int = PARALLEL, most: int = 100_000
    ) -> None:
        """Repeat something side by side until it fails for good, or the step has lasted long."""
        until = time.monotonic() + self.repeat_s
        left = most

        async def one() -> None:
            nonlocal left
            failures = 0
            while time.monotonic() < until and left > 0 and failures < 5:
                left -= 1
                failures = 0 if await work() else failures + 1

        async with asyncio.TaskGroup() as group:
            for _ in range(parallel):
                group.create_task(one())

    async def _ask(self, method: str, path: str, body: Any = b"") -> int:
        data = body if isinstance(body, bytes) else _json(body)
        status, _ = await self._send(method, path, data)
        return status

    async def _get(self, path: str) -> tuple[int, bytes]:
        return await self._send("GET", path, b"")

    async def _send(self, method: str, path: str, data: bytes) -> tuple[int, bytes]:
        """Send one request on a connection of its own; status 0 if that is closed."""
        status = 0
        content = b""
        try:
            async with asyncio.timeout(STEP_S):
                reader, writer = await asyncio.open_connection(*self._place, ssl=self._trusted)
                try:
                    writer.write(self._request(method, path, len(data)))
                    # the server may answer before it has read everything
                    sending = asyncio.ensure_future(_write(writer, data))
                    head = (await reader.readuntil(b"\r\n\r\n")).decode()
                    status = int(head.split(" ")[1])
                    length = next(
                        (line for line in head.lower().split("\r\n") if "content-length" in line),
                        ":0",
                    )
                    content = await reader.readexactly(int(length.partition(":")[2]))
                    sending.cancel()
                finally:
                    writer.transport.abort()
        except OSError, asyncio.IncompleteReadError, TimeoutError, ValueError:
            pass
        self._count(status, content)
        return status, content

    async def _hold(self, size: int, count: int) -> None:
        data = b"a" * (size - 1)
        await self._leave([self._request("POST", "/configs/create", size)] * count, data)

    async def _leave(self, heads: list[bytes], data: bytes = b"") -> None:
        """Send each on a connection of its own, read nothing for a while, then see the answers."""
        slots = asyncio.Semaphore(PARALLEL)
        done = asyncio.Event()

        async def one(head: bytes) -> None:
            status = 0
            content = b""
            try:
                async with slots:
                    reader, writer = await asyncio.open_connection(
                        *self._place, ssl=self._trusted, limit=1024
                    )
                try:
                    writer.write(head)
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(self.hold_s):
                            await _write(writer, data)
                    await done.wait()
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(1):
                            status = int((await reader.readline()).split(b" ")[1])
                            content = await reader.read(3000)
                finally:
                    writer.transport.abort()
            except OSError, ValueError, IndexError:
                pass
            self._count(status, content.partition(b"\r\n\r\n")[2])

        async with asyncio.TaskGroup() as group:
            for head in heads:
                group.create_task(one(head))
            await asyncio.sleep(self.hold_s + len(heads) / 100)
            done.set()

    def _count(self, status: int, content: bytes) -> None:
        self.answers[self._step, status] += 1
        if status >= 400:
            self.refusals[self._step, status] = content[:300].decode(errors="replace")


def service(name: str, *, replicas: int = 0, labels: dict[str, str] | None = None) -> Any:
    """Return the spec of a service; its tasks wait for a node that does not exist."""
    return {
        "Name": name,
        "Labels": {**LABELS, **(labels or {})},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "stackyard/test:1"},
            "Placement": {"Constraints": ["node.labels.flood==yes"]},
        },
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


async def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    with contextlib.suppress(OSError):
        for start in range(0, len(data), 1 << 16):
            writer.write(data[start : start + (1 << 16)])
            await writer.drain()


def _json(body: Any) -> bytes:
    return json.dumps(body).encode()


def _digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def main() -> None:
    """Send everything for some seconds: address, port, authority, token, seed, seconds."""
    address, port, authority, token, seed, seconds = sys.argv[1:]
    flood = Flood(address, int(port), Path(authority), token, int(seed))
    asyncio.run(flood.run_all(time.monotonic() + float(seconds)))


if __name__ == "__main__":
    main()

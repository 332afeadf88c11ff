"""A real Caddy and a real ACME server on loopback, which serve a deployed site."""

import asyncio
import json
import re
import socket
import ssl
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from acme import messages
from aiohttp import web

from cluster.features.proxy import rules, storage
from cluster.features.proxy.acme import Account
from cluster.features.proxy.acme_network import Transport
from cluster.features.proxy.issuer import Issuer
from cluster.features.proxy.node import WriteFiles, write_files
from stack.engine_api.proxy import DIRECTORY, SERVICE
from tests.support.manual_clock import ManualClock
from tests.support.proxy_leader import allocate
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes
from tests.unit.cluster.features.proxy.proxy_objects import setup_findings
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop
from tools.lab.cluster import wait_for
from tools.lab.host import run
from tools.lab.programs import tool
from tools.support.builders import counting_ids
from tools.support.free_port import free_port
from tools.workloads.proxy_lab import pebble_command, pebble_counts

HERE, BALANCER = "127.0.0.1", "127.0.0.2"
CERTIFICATE = ("-o/dev/null", "-w%{certs}")
HOUR_S, DAY_S = 3600, 86_400


class Site:
    """One replica, whose services are servers of the test."""

    def __init__(self, shop: Shop, top: Path, stack: AsyncExitStack) -> None:
        self.shop, self.top, self.stack = shop, top, stack
        self.http, self.https, self._dns_api = free_port(), free_port(), free_port()
        self.clock, self._new_id = ManualClock(time.time_ns()), counting_ids("stored")
        self.is_here, self._delivered = True, shop.state
        (top / "task/0/routes").mkdir(parents=True)

    def start(self, name: str, port: int, *command: str) -> None:
        with (self.top / f"{name}.log").open("w") as log:
            process = self.stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        self.stack.callback(process.kill)

        def listens() -> bool:
            assert process.poll() is None, (self.top / f"{name}.log").read_text()
            with socket.socket() as probe:
                return probe.connect_ex((HERE, port)) == 0

        wait_for(name, listens)

    def start_pebble(
        self, http_port: int, reuse: int = 0, release: str = "pebble", **settings: object
    ) -> tuple[str, ...]:
        port, dns = free_port(), f"{HERE}:{free_port()}"
        self.start(
            "dns", self._dns_api, str(tool("pebble") / "usr/bin/pebble-challtestsrv"),
            f"-dns01={dns}", f"-management={HERE}:{self._dns_api}",
            "-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=",
        )  # fmt: skip
        ports = (port, free_port(), http_port, self.https)
        command = pebble_command(self.top, HERE, ports, 90 * DAY_S, reuse, release)
        config = Path(command[command.index("-config") + 1])
        config.write_text(
            json.dumps({"pebble": json.loads(config.read_text())["pebble"] | settings})
        )
        self.start("pebble", port, *command, "-dnsserver", dns)
        return "--ca", f"https://{HERE}:{port}/dir", "--ca-root", f"{self.top}/server.crt"

    def point_at(self, address: str) -> None:
        url = f"http://{HERE}:{self._dns_api}/set-default-ipv4"
        run("curl", "-sf", "--noproxy", "*", "-d", json.dumps({"ip": address}), url)
        self.is_here = address == HERE

    async def end_authorization(self) -> None:
        """Deactivate the only valid authorization; Pebble reuses one in 100 even if told not to."""
        [name] = re.findall(r"authz (\S+) set VALID", (self.top / "pebble.log").read_text())
        await self.post(f"/authZ/{name}", messages.UpdateAuthorization(status="deactivated"))

    async def post(self, path: str, message: object) -> None:
        """Send Pebble a request with the cluster's account."""
        ca = storage.authority_of(self.shop.state)
        with closing(Transport(ca.roots)) as transport:
            account = Account(ca, storage.read(self.shop.state, ca.account)["root.key"], transport)
            await account.open()
            account._post(ca.url.replace("/dir", path), message)

    def count(self, what: str) -> int:
        return pebble_counts(self.top / "pebble.log")[what]

    async def up(self, *options: str) -> None:
        await add_nodes(self.shop, "manager")
        await self.shop(*UP, *options)
        [config] = self.shop.state.configs
        text = config.spec.data.decode().replace(DIRECTORY, f"{self.top}/task/0")
        text = text.replace("/run/secrets/own-0", str(Path("site.pem").absolute()))
        text = re.sub(r":2020\b", f":{free_port()}", text)  # the authority's port may begin like it
        text = text.replace('":80"', f'"{HERE}:{self.http}"')
        (self.top / "caddy.json").write_text(text.replace('":443"', f'"{HERE}:{self.https}"'))
        caddy = (str(tool("caddy") / "bin/caddy"), "run", "--config", f"{self.top}/caddy.json")
        self.start("caddy", self.https, "env", f"XDG_DATA_HOME={self.top}", *caddy)

    async def deploy(self, http: object, *options: str, **secrets: str) -> None:
        for name, text in secrets.items():
            Path(name).write_text(text)
        service = {"image": "i", "secrets": list(secrets), "x-stack": {"http": http}}
        files = {name: {"file": name} for name in secrets}
        await self.shop(
            *DEPLOY, *options, file=json.dumps({"services": {"web": service}, "secrets": files})
        )
        await self.shop.node.store().update(allocate)
        await self.lead()

    async def lead(self) -> None:
        """Do one round of the leader's work, each time as a new leader that remembers nothing."""
        manager = SimpleNamespace(
            store=self.shop.node.store(), clock=self.clock, new_id=self._new_id, engine_socket=None
        )
        issuer = Issuer(manager, self._deliver)
        issuer._points_here = lambda _: asyncio.sleep(0, self.is_here)  # port 80 is not ours
        await issuer.make_placeholder()
        for name in self.shop.state.services.index("domain"):
            await issuer.renew(name)
        if self.shop.state is not self._delivered:
            await self._deliver()

    async def _deliver(self) -> None:
        async def sent() -> AsyncIterator[bytes]:
            template = self.shop.state.service_by_name(SERVICE).spec.task_template
            yield msgspec.msgpack.encode(rules.proxy_files(self.shop.state, template))

        self._delivered = self.shop.state
        await write_files(self.top, WriteFiles(task_id="task"), sent(), None)

    async def get(self, url: str, *options: str) -> str:
        port = self.https if url.startswith("https") else self.http
        curl = ("curl", "-sSki", "--noproxy", "*", "--connect-to", f"::{HERE}:{port}", *options)
        done = await asyncio.to_thread(run, *curl, url, check=False)
        return done.stdout + done.stderr

    async def backend(self, context: ssl.SSLContext | None = None) -> int:
        async def echo(request: web.BaseRequest) -> web.Response:
            headers = {name.lower(): value for name, value in request.headers.items()}
            return web.json_response({**headers, "path": request.raw_path})

        runner, port = web.ServerRunner(web.Server(echo)), free_port()
        await runner.setup()
        self.stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, HERE, port, ssl_context=context).start()
        return port

    def findings(self) -> list[str]:
        return [one.text for one in setup_findings(self.shop.state, self.clock.now())]


@pytest.fixture
async def site(shop: Shop, tmp_path: Path) -> AsyncIterator[Site]:
    async with AsyncExitStack() as stack:
        yield Site(shop, tmp_path, stack)


def received(response: str) -> Any:
    assert " 200" in response[:15], response
    return json.loads(response.splitlines()[-1])

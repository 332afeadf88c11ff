"""Obtains and renews the certificates of domains on the leader, and keeps them in `storage`."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress

import aiohttp
from msgspec.json import encode

from cluster.ca.account_key import AccountKey
from cluster.ca.authority import Authority, new_key_and_request, new_root_ca
from cluster.ca.identity import read_site_certificate
from cluster.errors import Unavailable
from cluster.features.interface import ManagerContext
from cluster.features.proxy import storage
from cluster.features.proxy.acme import AcmeClient
from cluster.features.proxy.certificates import own_certificate
from cluster.log import log
from cluster.model.cluster import RootCa
from cluster.model.units import SECOND_NS
from cluster.task_group import unavailable_after
from stack.engine_api.proxy import PROBE_PATH


class Issuer:
    """Orders one certificate at a time; `delivered` waits until all replicas have the state."""

    def __init__(self, manager: ManagerContext, delivered: Callable[[], Awaitable[None]]) -> None:
        self._store = manager.store
        self._clock = manager.clock
        self._new_id = manager.new_id
        self._delivered = delivered
        self._ordering = asyncio.Lock()
        self._probing = asyncio.Lock()

    async def renew(self, name: str) -> None:
        """Order a certificate for a domain if it needs one, unless its last attempt is recent."""
        state = self._store.view()
        now_s = self._clock.now() // SECOND_NS
        ca = storage.authority_of(state)
        one = read_site_certificate(storage.read(state, ca.directory(name)).get(f"{name}.crt", b""))
        # An older proxy would renew by itself when a third is left.
        if (one and one.expires_s - now_s > 0.4 * one.lifetime_s) or own_certificate(state, name):
            return
        last = storage.last_attempt(state, ca, name)
        files = {}
        async with self._probing if last.failures else self._ordering:  # new domains go first
            is_here = not ca.url or last.is_here or await self._points_here(name)
        if not ca.key or not (attempt := last.following(now_s, is_here=is_here)):
            return
        try:
            async with self._ordering, unavailable_after(120, f"{ca.url} took over two minutes"):
                key, request = new_key_and_request(name)
                chain = await self._order(ca, name, request, attempt)
            if not (one := read_site_certificate(chain)):
                raise Unavailable(f"{ca.url} has sent no certificate")
            files = {f"{name}.crt": chain, f"{name}.key": key.encode(), f"{name}.json": b"{}"}
            attempt = storage.Attempt(now_s, one.lifetime_s // 10)  # a wrong clock finds it due
            log.info("certificate obtained", domain=name)
        except Exception as error:  # noqa: BLE001 - no response of a server may end the leader
            attempt.challenge, attempt.error = "", (str(error) or repr(error))[:1000]
            log.warning("cannot obtain a certificate", domain=name, error=attempt.error)
        await self._save(ca.directory(name), attempt=encode(attempt), **files)

    async def _points_here(self, name: str) -> bool:
        url = f"http://{name}{PROBE_PATH}"
        cluster = self._store.view().cluster
        with suppress(aiohttp.ClientError, OSError, ValueError):
            async with asyncio.timeout(3), aiohttp.request("GET", url, allow_redirects=False) as r:
                return cluster is not None and await r.content.read(100) == cluster.id.encode()
        return False

    async def _order(self, ca: storage.Ca, name: str, csr: str, attempt: storage.Attempt) -> bytes:
        async def publish(challenge: object) -> None:
            attempt.challenge = encode(challenge).decode()
            await self._save(ca.directory(name), attempt=encode(attempt))
            await self._delivered()
            # Let's Encrypt allows five failed checks an hour; other failures cost nothing.
            attempt.at_s = self._clock.now() // SECOND_NS
            attempt.pause_s = 32 * attempt.pause_s
            await self._save(ca.directory(name), attempt=encode(attempt))  # for the next leader

        if not (own := storage.read(self._store.view(), ca.account)):  # ACME uses only the key
            root = new_root_ca(self._clock.now(), "Stackyard Local Authority")
            own = {"root.key": root.key_pem.encode(), "root.crt": root.cert_pem.encode()}
            await self._save(ca.account, **own)
        if not ca.url:
            root = RootCa(cert_pem=own["root.crt"].decode(), key_pem=own["root.key"].decode())
            return Authority(root).sign_site(csr, name, self._clock.now()).encode()
        key = AccountKey(next(pem for file, pem in own.items() if file.endswith(".key")))
        kind = "http-01" if attempt.failures % 2 else "tls-alpn-01"  # port 80 may be closed
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cadata=ca.roots or None))
        async with aiohttp.ClientSession(connector=connector, trust_env=True) as session:
            client = AcmeClient(session, key, publish)
            try:
                return await client.order(ca.url, ca.email, name, csr, kind)
            finally:
                attempt.pause_s = max(attempt.pause_s, client.retry_after_s)

    async def _save(self, directory: str, **files: bytes) -> None:
        await self._store.update(lambda tx: storage.write(directory, files, self._new_id, tx))

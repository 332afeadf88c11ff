"""Obtains and renews the certificates of domains on the leader.

`attempts` decides when to order, `acme` talks to the certificate authority, and `storage` keeps the
certificates, the account and the last attempt for each domain in the cluster's state.
`renewal_info` learns of certificates that the authority wants to be replaced early.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing, nullcontext, suppress
from functools import partial
from typing import Final

import aiohttp
from msgspec.json import encode
from msgspec.structs import replace

from cluster.ca.authority import Authority, new_key_and_request, new_placeholder, new_root_ca
from cluster.ca.credentials import in_sec1
from cluster.ca.identity import read_site_certificate
from cluster.errors import Unavailable
from cluster.features.interface import ManagerContext
from cluster.features.proxy import attempts, previews, storage
from cluster.features.proxy.attempts import Attempt
from cluster.features.proxy.certificates import can_order, own_certificate
from cluster.features.proxy.dns_zones import dns_settings_for
from cluster.features.proxy.lego import DNS_TIMEOUT_S, DnsOrder, RateLimited, order_with_lego
from cluster.features.proxy.renewal_info import RenewalInfo
from cluster.model.cluster import RootCa
from cluster.model.units import SECOND_NS
from cluster.runtime.log import log
from cluster.runtime.task_group import unavailable_after
from cluster.store.proxy import is_ordinary_domain, lacking_ports
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.dns_challenge import DnsSettings
from stack.engine_api.proxy import PROBE_PATH

_ORDER_TIMEOUT_S: Final = 120  # all other domains wait meanwhile
_PROBE_TIMEOUT_S: Final = 3  # a proxy of this cluster responds at once
_MAX_PROBE_BYTES: Final = 100  # enough for a cluster's ID, whichever server responds
_MAX_ERROR_CHARS: Final = 1000  # the authority chooses the text, and the state stores it


class Issuer:
    """Orders one certificate at a time, and beside it one with the slower DNS challenge.

    `delivered` waits until all replicas of the proxy have the files of the present state.
    """

    def __init__(self, manager: ManagerContext, delivered: Callable[[], Awaitable[None]]) -> None:
        self._store = manager.store
        self._clock = manager.clock
        self._new_id = manager.new_id
        self._engine_socket = manager.engine_socket
        self._delivered = delivered
        self._ordering = asyncio.Lock()
        self._ordering_by_dns = asyncio.Lock()
        self._probing = asyncio.Lock()
        self._previewing = asyncio.Lock()  # so other domains wait for one preview at most
        self._renewal_info = RenewalInfo()

    async def make_placeholder(self) -> None:
        """Store the self-signed certificate, unless the cluster has one."""
        if not storage.placeholder(self._store.view()):
            pem = new_placeholder(self._clock.now()).encode()
            await self._store.update(lambda tx: storage.write_placeholder(pem, self._new_id, tx))

    async def make_local_root(self) -> None:
        """Create the local authority if the proxy uses it, so that its root can be printed."""
        ca = storage.authority_of(self._store.view())
        if ca.key and not ca.url:
            await self._account_files(ca)

    async def renew(self, name: str) -> None:
        """Order a certificate for a domain if it needs one, unless its last attempt is recent."""
        await self._follow_advice(name)
        is_of_preview = not is_ordinary_domain(self._store.view(), name)
        async with self._previewing if is_of_preview else nullcontext():
            await self._renew(name, is_of_preview=is_of_preview)

    async def _follow_advice(self, name: str) -> None:
        """Request a new certificate as a user would, if the authority advises that."""
        state = self._store.view()
        now_s = self._clock.now() // SECOND_NS
        ca = storage.authority_of(state)
        last = storage.last_attempt(state, ca, name)
        pem = storage.read(state, ca.directory(name)).get(f"{name}.crt")
        if not ca.url or pem is None or not attempts.may_replace_early(last, now_s):
            return
        if own_certificate(state, name) or _needs_certificate(state, ca, name, last, now_s):
            return
        if await self._renewal_info.advises_renewal(ca, name, pem, now_s):
            log.info("early renewal advised", domain=name)
            files = {"attempt": encode(replace(last, is_requested=True))}
            await self._store.update(
                lambda tx: storage.write(ca.directory(name), files, self._new_id, tx)
            )

    async def _renew(self, name: str, *, is_of_preview: bool) -> None:
        state = self._store.view()
        now_s = self._clock.now() // SECOND_NS
        ca = storage.authority_of(state)
        last = storage.last_attempt(state, ca, name)
        if not _needs_certificate(state, ca, name, last, now_s):
            return
        is_here = not ca.url or last.is_here or dns_settings_for(state, name) is not None
        if not is_here and not last.is_requested:
            # Failed domains have a separate queue, so that their probes do not delay new domains.
            async with self._probing if last.failures else self._ordering:
                is_here = await self._points_here(name)
        if not ca.key:  # the proxy names no authority
            return
        attempt = attempts.next_attempt(last, now_s, is_here=is_here)
        if attempt is None:
            return
        is_counted = is_of_preview and bool(ca.url)
        reason = previews.why_not_ordered(state, name, now_s) if is_counted else ""
        if reason:
            attempt.error = reason
            await self._save_attempt(ca, name, attempt, {}, ends_request=True)
        elif await self._make_attempt(ca, name, attempt, now_s) and is_counted:
            await self._store.update(
                lambda tx: previews.count_certificate(tx, name, now_s, self._new_id)
            )

    async def _points_here(self, name: str) -> bool:
        """Return whether a request to the domain is answered with this cluster's ID."""
        url = f"http://{name}{PROBE_PATH}"
        cluster = self._store.view().cluster
        with suppress(aiohttp.ClientError, OSError, ValueError):
            async with (
                asyncio.timeout(_PROBE_TIMEOUT_S),
                aiohttp.request("GET", url, allow_redirects=False) as response,
            ):
                if cluster is not None:
                    return await response.content.read(_MAX_PROBE_BYTES) == cluster.id.encode()
        return False

    async def _make_attempt(self, ca: storage.Ca, name: str, attempt: Attempt, now_s: int) -> bool:
        """Order a certificate, store it with its key or else the error, and return which it was.

        The result is true for a certificate.
        """
        files = {}
        dns = dns_settings_for(self._store.view(), name)
        if dns is None:
            turn = self._ordering
            limit = unavailable_after(_ORDER_TIMEOUT_S, f"{ca.url} took over two minutes")
        else:
            turn = self._ordering_by_dns
            limit_s = _ORDER_TIMEOUT_S + DNS_TIMEOUT_S  # lego's own limit gives a better error
            limit = unavailable_after(limit_s, "the DNS challenge took over half an hour")
        try:
            async with turn, limit:
                key, csr = new_key_and_request(name)
                chain = await self._order(ca, name, csr, attempt, dns)
            certificate = read_site_certificate(chain)
            if certificate is None:
                raise Unavailable(f"{ca.url} has sent no certificate")
            files = {f"{name}.crt": chain, f"{name}.key": key.encode(), f"{name}.json": b"{}"}
            attempt = attempts.successful_attempt(attempt, now_s, certificate.lifetime_s)
            log.info("certificate obtained", domain=name)
        except Exception as error:  # noqa: BLE001 - no response of a server may end the leader
            attempt.challenge = ""
            attempt.error = (str(error) or repr(error))[:_MAX_ERROR_CHARS]
            log.warning("cannot obtain a certificate", domain=name, error=attempt.error)
        is_answered = attempt.is_requested or bool(files)
        await self._save_attempt(ca, name, attempt, files, ends_request=is_answered)
        return bool(files)

    async def _order(
        self, ca: storage.Ca, name: str, csr: str, attempt: Attempt, dns: DnsSettings | None
    ) -> bytes:
        """Return the chain for a signing request; the pause of `attempt` may grow meanwhile."""
        account = await self._account_files(ca)
        if not ca.url:  # the local authority needs no challenge
            root = RootCa(
                cert_pem=account["root.crt"].decode(), key_pem=account["root.key"].decode()
            )
            return Authority(root).sign_site(csr, name, self._clock.now()).encode()
        # Other nodes, and a leader without such orders, do not need the library's memory.
        from cluster.features.proxy.acme import Account
        from cluster.features.proxy.acme_network import Transport

        key = next(pem for file, pem in account.items() if file.endswith(".key"))
        state = self._store.view()
        kind = attempts.challenge_kind(attempt, lacking_ports(state))
        old = storage.read(state, ca.directory(name)).get(f"{name}.crt", b"")
        publish = partial(self._publish, ca, name, attempt)
        with closing(Transport(ca.roots)) as transport:
            client = Account(ca, key, transport)
            try:
                account_url = await client.open()
                if dns is None:
                    return await client.order(name, csr, kind, publish, old)
            finally:
                attempt.retry_after_s = transport.retry_after_s
                attempt.pause_s = max(attempt.pause_s, transport.retry_after_s)
        order = DnsOrder(dns, ca, account_url, in_sec1(key), csr)
        return await self._order_by_dns(name, order, attempt)

    async def _order_by_dns(self, name: str, order: DnsOrder, attempt: Attempt) -> bytes:
        """Run lego. Each of its failures counts as a failed validation, which it may have been."""
        attempts.begin_validation(attempt, self._clock.now() // SECOND_NS)
        await self._save_attempt(order.ca, name, attempt, {}, ends_request=False)
        try:
            chain = await order_with_lego(self._engine_socket, order)
        except RateLimited as limit:
            attempts.wait_for_rate_limit(attempt, self._clock.now() // SECOND_NS, limit.until_s)
            raise
        finally:  # the pause must not pass while lego runs
            attempt.at_s = self._clock.now() // SECOND_NS
        attempt.challenge = encode({"type": "dns-01"}).decode()
        return chain

    async def _account_files(self, ca: storage.Ca) -> dict[str, bytes]:
        """Return the files of the account, which the first order creates.

        The local authority signs with their root certificate. An ACME account uses only the key.
        """

        def create(tx: Transaction) -> dict[str, bytes]:
            if not storage.read(tx.state, ca.account):  # another order may have come first
                root = new_root_ca(self._clock.now(), "Stackyard Local Authority")
                files = {"root.key": root.key_pem.encode(), "root.crt": root.cert_pem.encode()}
                storage.write(ca.account, files, self._new_id, tx)
            return storage.read(tx.state, ca.account)

        return storage.read(self._store.view(), ca.account) or await self._store.update(create)

    async def _publish(
        self, ca: storage.Ca, name: str, attempt: Attempt, challenge: object
    ) -> None:
        """Give all replicas a challenge to answer, and lengthen the pause of `attempt`.

        The authority validates the domain next, and limits how often that may fail.
        """
        attempt.challenge = encode(challenge).decode()
        await self._save_attempt(ca, name, attempt, {}, ends_request=False)
        await self._delivered()
        # The longer pause is stored before the validation, so that a new leader keeps it too.
        attempts.begin_validation(attempt, self._clock.now() // SECOND_NS)
        await self._save_attempt(ca, name, attempt, {}, ends_request=False)

    async def _save_attempt(
        self,
        ca: storage.Ca,
        name: str,
        attempt: Attempt,
        files: dict[str, bytes],
        *,
        ends_request: bool,
    ) -> None:
        """Store an attempt with further files; a user may have made a request since it began."""

        def save(tx: Transaction) -> None:
            is_requested = storage.last_attempt(tx.state, ca, name).is_requested
            stored = replace(attempt, is_requested=is_requested and not ends_request)
            all_files = {"attempt": encode(stored), **files}
            storage.write(ca.directory(name), all_files, self._new_id, tx)

        await self._store.update(save)


def _needs_certificate(
    state: ClusterState, ca: storage.Ca, name: str, last: Attempt, now_s: int
) -> bool:
    """Return whether a certificate of `ca` is to be ordered for a domain.

    A replacement that a user has asked for is tried until it succeeds, as the key may have leaked.
    """
    pem = storage.read(state, ca.directory(name)).get(f"{name}.crt", b"")
    stored = read_site_certificate(pem)
    is_due = stored is None or attempts.needs_renewal(
        left_s=stored.expires_s - now_s, lifetime_s=stored.lifetime_s
    )
    is_wanted = is_due or last.is_requested or last.failures > 0
    return is_wanted and can_order(state, name) and own_certificate(state, name) is None

"""Keeps the certificate of a node valid: renews it, and adopts new root CAs.

`member` runs it. Each new certificate is stored first, and then given to the node's roles.
`cluster.ca.renewal` decides when a renewal is due.
"""

import asyncio
from collections.abc import Callable

import msgspec

from cluster.ca.authority import new_key_and_request, request_for
from cluster.ca.chain import is_signed_by
from cluster.ca.credentials import Issued, NodeCredentials, belong_together
from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.file_key import FileKey
from cluster.ca.readmission import Application, check_successor
from cluster.ca.renewal import has_clock_jumped, longest_delay_s, renewal_time, retry_delay_s
from cluster.daemon.roles.manager_calls import ManagerCalls
from cluster.daemon.roles.worker_role import RoleContext, WorkerRole
from cluster.errors import ClusterError, FatalStorageError, Unavailable
from cluster.model.nodes.certificate_expiry import RENEW_OR_SET_CLOCK, own_expiry
from cluster.rpc import methods
from cluster.rpc.messages import RenewCertificateRequest
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.system.durable_files import lacks_room
lazy from cluster.daemon.roles.manager_role import ManagerRole

RENEW_TIMEOUT_S = 10.0
ROTATION_SPREAD_S = 0.5
LOOK_AT_CLOCK_S = 1.0  # the clock may jump at any time, as when a suspended machine resumes
FOLLOW_FASTER = 10.0  # a renewal for a new root CA is retried this many times faster


class NodeCertificate:
    """The certificate and the key of one membership."""

    def __init__(
        self,
        context: RoleContext,
        credentials: NodeCredentials,
        file_key: FileKey,
        worker: WorkerRole,
        calls: ManagerCalls,
        manager: Callable[[], ManagerRole | None],
    ) -> None:
        """Begin with the stored `credentials`; `manager` returns that role while it runs."""
        self._clock = context.clock
        self._rng = context.rng
        self._key_files = CredentialsFile(context.state_dir.certificates, context.lock)
        self._credentials = credentials
        self._identity = credentials.identity  # parsing it for each request would be slow
        self._file_key = file_key
        self._worker = worker
        self._calls = calls
        self._manager = manager
        self._renewing = asyncio.Lock()  # one certificate at a time, each on top of the last

    @property
    def credentials(self) -> NodeCredentials:
        """The stored certificate, with its key and the root CA."""
        return self._credentials

    @property
    def role(self) -> str:
        """The role that the stored certificate names."""
        return self._identity.role

    @property
    def expiry(self) -> str:
        """The words of `own_expiry` if the node's stored certificate has expired."""
        return own_expiry(self._identity.not_after, self._clock.now())

    def application(self) -> Application:
        """Return what a manager needs to replace the expired certificate."""
        return Application(
            node=self._identity.node_id,
            certificate=self._credentials.certificate_pem,
            request=request_for(self._credentials.key_pem),
        )

    def use_provisional(self, certificate_pem: str) -> None:
        """Let the manager take part in elections; the worker waits for a recorded certificate."""
        fresh = msgspec.structs.replace(self._credentials, certificate_pem=certificate_pem)
        check_successor(fresh, self._credentials, self._clock.now())
        manager = self._manager()
        if manager is not None and self.expiry:
            manager.clock.expect_renewals()
            manager.replace_credentials(fresh)

    async def replace_expired(self, certificate_pem: str, root_pem: str) -> None:
        """Adopt a certificate that an administrator has brought, unless one has come meanwhile."""
        async with self._renewing:
            if not self.expiry:
                return
            fresh = msgspec.structs.replace(
                self._credentials, certificate_pem=certificate_pem, root_ca_pem=root_pem
            )
            check_successor(fresh, self._credentials, self._clock.now())
            await self._adopt(fresh)
            log.info("expired certificate replaced", node=self._identity.node_id)

    async def renew(self) -> None:
        """Get a new key, and a certificate for the role that the managers give the node."""
        async with self._renewing:
            await self._check_room_for_certificate()
            key_pem, csr_pem = new_key_and_request()
            fresh = (await self._ask_for_certificate(csr_pem)).with_key(key_pem)
            await self._adopt(fresh)
            log.info("certificate renewed", node=self._identity.node_id, role=fresh.identity.role)

    async def save(self) -> None:
        """Write the keys again, wrapped as the lock requires at present."""
        async with self._renewing:
            await asyncio.to_thread(self._key_files.save, self._credentials)
            await asyncio.to_thread(self._file_key.save)

    async def renew_when_due(self) -> None:
        """Renew the certificate when it is due, or if a wrong clock has dated it ahead.

        With a wrong clock, even a new certificate is due at once. So consecutive attempts are
        spaced by a growing pause, whether they succeed or not.
        """
        attempts = 0
        retry_s = 0.0
        tried_at = self._clock.now()
        mine = self._identity
        due = renewal_time(mine, self._rng)
        while True:
            if mine != self._identity:
                mine = self._identity
                due = renewal_time(mine, self._rng)
            now = self._clock.now()
            if mine.not_before <= now < due:
                attempts = 0
                retry_s = 0.0
                await next_period(LOOK_AT_CLOCK_S)
            elif self._clock.monotonic_s() < retry_s and not has_clock_jumped(tried_at, now):
                await next_period(LOOK_AT_CLOCK_S)
            else:
                attempts = 1 if has_clock_jumped(tried_at, now) else attempts + 1
                tried_at = now
                retry_s = self._clock.monotonic_s() + min(
                    retry_delay_s(attempts, self._rng), longest_delay_s(mine)
                )
                try:
                    await self.renew()
                except ClusterError as error:
                    log.warning(
                        "certificate renewal failed, retrying", error=str(error), failures=attempts
                    )
                    self._tell_if_expired()

    async def follow_roots(self) -> None:
        """Trust the current root CA, and get a certificate from the CA that signs."""
        failures = 0
        while True:
            await self._worker.roots_changed.wait()
            self._worker.roots_changed.clear()
            while not await self._adopt_wanted_roots():
                if not failures:
                    # spread the load: all nodes renew at the same time
                    await asyncio.sleep(self._rng.uniform(0.0, ROTATION_SPREAD_S))
                try:
                    await self.renew()
                    failures = 0
                except ClusterError as error:
                    failures += 1
                    log.warning(
                        "certificate renewal for the new root CA failed, retrying", error=str(error)
                    )
                    await asyncio.sleep(retry_delay_s(failures, self._rng) / FOLLOW_FASTER)

    async def _adopt_wanted_roots(self) -> bool:
        """Trust the root CA that the managers name; return False if a renewal is needed first."""
        assert self._worker.wanted_roots is not None
        root_pem, issuer_pem = self._worker.wanted_roots
        async with self._renewing:
            mine = self._credentials
            wanted = msgspec.structs.replace(mine, root_ca_pem=root_pem)
            if not is_signed_by(mine.certificate_pem, issuer_pem):
                return False
            if wanted != mine and belong_together(wanted):
                await self._adopt(wanted)
                log.info("root CA replaced", node=self._identity.node_id)
            return True

    def _tell_if_expired(self) -> None:
        if expiry := self.expiry:
            log.error("the certificate has expired", problem=expiry, remedy=RENEW_OR_SET_CLOCK)

    async def _check_room_for_certificate(self) -> None:
        """Store the present certificate again, so that a full disk only postpones a renewal.

        Certificates that are issued and never stored would push this one off the managers' list.
        """
        try:
            await asyncio.to_thread(self._key_files.save, self._credentials)
        except FatalStorageError as error:
            if lacks_room(error):
                raise Unavailable("the disk has no room for a new certificate") from error
            raise

    async def _adopt(self, fresh: NodeCredentials) -> None:
        await asyncio.to_thread(self._key_files.save, fresh)
        self._credentials = fresh
        self._identity = fresh.identity
        self._worker.replace_credentials(fresh)
        manager = self._manager()
        if manager is not None:
            manager.replace_credentials(fresh)

    async def _ask_for_certificate(self, csr_pem: str) -> Issued:
        """Ask the leader for a new certificate.

        The leader itself calls its issuer directly. It could not connect to itself with an expired
        certificate, as after the whole cluster was off for months.
        """
        manager = self._manager()
        if manager is not None and manager.store.is_leader:
            return await manager.issuer.renew(self._identity, csr_pem)
        request = RenewCertificateRequest(csr_pem=csr_pem)
        return await self._calls.ask_leader(
            methods.RENEW_CERTIFICATE, request, timeout_s=RENEW_TIMEOUT_S
        )

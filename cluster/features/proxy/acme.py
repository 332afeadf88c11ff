"""Has the library `acme` order certificates (RFC 8555), for `issuer` and `renewal_info`.

The library blocks, so `acme_network` runs it in threads. Only a leader that needs this module
imports it.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import datetime, timedelta
from typing import Final

import josepy
import requests
from acme import challenges, client, errors, messages

from cluster.ca.identity import issuer_key_and_serial
from cluster.errors import Unavailable
from cluster.features.proxy.acme_network import Interrupted, Network, Transport, in_thread
from cluster.features.proxy.storage import Ca
from cluster.model.spec_struct import Json
from stack.engine_api.proxy import ACCOUNT_LINE

_FIRST_POLL_S: Final = 0.2  # the pause doubles, as servers take from a moment to many seconds
_MAX_POLL_S: Final = 5
_MAX_FINALIZATION: Final = timedelta(hours=2)  # ends a thread that its caller has long left


class _NewOrder(messages.NewOrder):
    """An order that can name the certificate that it replaces (RFC 9773), unlike the library's."""

    replaces: str = josepy.field("replaces", omitempty=True)


async def suggested_time_s(ca: Ca, pem: bytes) -> float | None:
    """Return a random Unix time in the window in which `ca` wants a certificate to be replaced.

    The result is None if `ca` suggests no windows.
    """
    with closing(Transport(ca.roots)) as transport, _plain_errors():
        network = Network(transport, None)
        directory = await in_thread(client.ClientV2.get_directory, ca.url, network)
        renew_at, _ = await in_thread(client.ClientV2(directory, network).renewal_time, pem)
    return renew_at.timestamp() if renew_at else None


class Account:
    """The account of a key at `ca`; `open` comes first, and `transport` is closed at the end."""

    def __init__(self, ca: Ca, key_pem: bytes, transport: Transport) -> None:
        self._ca = ca
        self._key = josepy.JWKEC.load(key_pem)
        self._transport = transport
        self._network = Network(transport, self._key)
        self._client = client.ClientV2(messages.Directory({}), self._network)

    async def open(self) -> str:
        """Find or create the account, and return its URL.

        Raises:
            Unavailable: the server cannot be reached, or refuses a request.
        """
        with _plain_errors():
            url = await in_thread(self._log_in)
        self._network.account = messages.RegistrationResource(uri=url, body=messages.Registration())
        return url

    async def order(
        self, name: str, csr: str, kind: str, publish: Callable[[Json], Awaitable[None]], old: bytes
    ) -> bytes:
        """Return the chain for the domain `name` and its signing request `csr` (section 7.4).

        `kind` is the type of challenge to prefer. `publish` is given a challenge, and returns once
        the proxy can answer it. `old` is the certificate to replace, if there is one.

        Raises:
            Unavailable: as `open`, or the server cannot validate the domain.
        """
        with _plain_errors():
            created = await in_thread(self._new_order, name, old)
            body = messages.Order.from_json(created.json())
            [authorization_url] = body.authorizations
            await self._authorize(authorization_url, kind, publish)
            order = messages.OrderResource(
                body=body, uri=created.headers["Location"], csr_pem=csr.encode()
            )
            deadline = datetime.now() + _MAX_FINALIZATION  # noqa: DTZ005, TID251 - the library's clock
            order = await in_thread(self._client.finalize_order, order, deadline)
        return order.fullchain_pem.encode()

    def _log_in(self) -> str:
        """Return the URL of the key's account, which is bound to the user's if it is new."""
        network = self._network
        directory = network.repeated(lambda: self._client.get_directory(self._ca.url, network))
        self._client.directory = directory
        credentials = re.fullmatch(ACCOUNT_LINE, self._ca.credentials, re.ASCII)
        binding = None
        if credentials or self._client.external_account_required():
            with suppress(messages.Error):  # some servers accept credentials only once
                existing = messages.NewRegistration(only_return_existing=True)
                return self._post(directory["newAccount"], existing).headers["Location"]
            if credentials is None:
                raise Unavailable(
                    f"{self._ca.url} requires account credentials:"
                    " run 'stack proxy up --ca-account FILE'"
                )
            binding = messages.ExternalAccountBinding.from_data(
                self._key.public_key(), credentials["key_id"], credentials["mac_key"], directory
            )
        account = messages.NewRegistration.from_data(
            email=self._ca.email or None,
            external_account_binding=binding,
            terms_of_service_agreed=True,
        )
        return self._post(directory["newAccount"], account).headers["Location"]

    def _new_order(self, name: str, old: bytes) -> requests.Response:
        """Create an order, which a server may exempt from its limits if it replaces `old`."""
        url = self._client.directory["newOrder"]
        domain = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=name)
        if old and hasattr(self._client.directory, "renewalInfo"):
            try:
                old_id = ".".join(map(josepy.encode_b64jose, issuer_key_and_serial(old)))
                return self._post(url, _NewOrder(identifiers=[domain], replaces=old_id))
            except messages.Error, Interrupted, ValueError:
                # The server may not know `old`, or a failed order has named it. Neither may stop
                # the renewal.
                if self._transport.retry_after_s:
                    raise
        return self._post(url, _NewOrder(identifiers=[domain]))

    async def _authorize(
        self, url: str, kind: str, publish: Callable[[Json], Awaitable[None]]
    ) -> None:
        """Have the server validate the domain, unless it reuses an earlier validation.

        The library knows no challenge for TLS, and its own polling ignores Retry-After.
        """
        authorization = (await in_thread(self._post, url, None)).json()
        if authorization["status"] == "pending":
            offers = {offer["type"]: offer for offer in authorization["challenges"]}
            challenge = offers.get(kind) or offers["http-01"]
            answer = f"{challenge['token']}.{josepy.encode_b64jose(self._key.thumbprint())}"
            domain = authorization["identifier"]
            await publish({**challenge, "identifier": domain, "keyAuthorization": answer})
            ready = challenges.KeyAuthorizationChallengeResponse(key_authorization=answer)
            await in_thread(self._post, challenge["url"], ready)
        pause_s = _FIRST_POLL_S
        while authorization["status"] == "pending":
            await asyncio.sleep(max(pause_s, self._transport.retry_after_s))
            pause_s = min(2 * pause_s, _MAX_POLL_S)
            authorization = (await in_thread(self._post, url, None)).json()
        if authorization["status"] != "valid":
            tried = authorization.get("challenges", ())
            reasons = (offer["error"]["detail"] for offer in tried if offer.get("error"))
            raise Unavailable(next(reasons, f"the authorization is {authorization['status']}"))

    def _post(self, url: str, message: josepy.JSONDeSerializable | None) -> requests.Response:
        """Send a signed request, which only reads if it has no message (section 6.3)."""
        return self._network.post(url, message, new_nonce_url=self._client.directory["newNonce"])


@contextmanager
def _plain_errors() -> Iterator[None]:
    """Raise the server's own words, which the library's errors hide or wrap in codes."""
    try:
        yield
    except errors.IssuanceError as failure:
        raise Unavailable(failure.error.detail or str(failure.error)) from None
    except messages.Error as refusal:
        raise Unavailable(refusal.detail or str(refusal)) from None
    except errors.ARIError as failure:
        raise Unavailable(str(failure.__cause__ or failure.args[0])) from None

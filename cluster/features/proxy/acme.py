"""Orders a certificate from an ACME server (RFC 8555), for `issuer`."""

import asyncio
import json
import re
from base64 import b64decode
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

import aiohttp

from cluster.ca.account_key import AccountKey, base64url
from cluster.errors import Unavailable
from cluster.features.proxy.attempts import MAX_RETRY_AFTER_S
from cluster.model.spec_struct import Json
from stack.engine_api.proxy import ACCOUNT_LINE

_FIRST_POLL_S: Final = 0.2  # the pause doubles, as servers take from a moment to many seconds
_LONGEST_POLL_S: Final = 5
_NONCE_RETRIES: Final = 20  # a server may reject any nonce, and sends a new one (section 6.5)
_REPEAT_PAUSES_S: Final = (0.5, 1, 2, 4)  # all other domains wait meanwhile
_LONGEST_REPEAT_PAUSE_S: Final = 10  # a server that asks for more gets a later order instead
_REQUEST_TIMEOUT: Final = aiohttp.ClientTimeout(total=30)  # leaves an order the time to repeat it


class _Interrupted(Unavailable):
    """A request has got no response or an error of the server, so it may succeed if repeated."""


class _Reply(NamedTuple):
    """The body of a response, its header Location, and its error if it has failed."""

    body: bytes
    location: str
    error: str = ""


class AcmeClient:
    """An account at an ACME server.

    `publish` is given a challenge, and returns once the proxy can answer it. `retry_after_s` is the
    pause that the server has asked for in its last response. `credentials` are those for external
    account binding (section 7.3.4), if the user has given any.

    Requests that change nothing are repeated after a passing failure. Otherwise an order could lose
    a certificate that has been issued, and that counts towards the server's limits.
    """

    def __init__(
        self,
        session: aiohttp.ClientSession,
        key: AccountKey,
        publish: Callable[[Json], Awaitable[None]],
        credentials: str = "",
    ) -> None:
        self._session = session
        self._key = key
        self._publish = publish
        self._credentials = re.fullmatch(ACCOUNT_LINE, credentials, re.ASCII)
        self._account_url = ""
        self._nonce = ""
        self._nonce_url = ""
        self.retry_after_s = 0

    async def order(self, directory: str, email: str, name: str, csr: str, kind: str) -> bytes:
        """Return the chain for the domain `name` and its signing request `csr` (section 7.4).

        `directory` is the server's URL, and `kind` is the type of challenge to prefer.

        Raises:
            Unavailable: the server refuses a request, or cannot validate the domain.
        """
        urls = await self._open_account(directory, email)
        domain = {"type": "dns", "value": name}
        created = await self._post(urls["newOrder"], {"identifiers": [domain]})
        [authorization_url] = json.loads(created.body)["authorizations"]
        await self._authorize(authorization_url, domain, kind)

        order = await self._read(created.location, wait_while="pending")
        order = await self._finalize(created.location, order["finalize"], csr)
        return (await self._repeated(partial(self._post, order["certificate"], None))).body

    async def account_url(self, directory: str, email: str) -> str:
        """Return the URL of the key's account, for another client; raises as `order`."""
        await self._open_account(directory, email)
        return self._account_url

    async def _open_account(self, directory: str, email: str) -> Json:
        """Find or create the account, and return the server's URLs."""
        urls: Json = json.loads((await self._repeated(partial(self._get, directory))).body)
        self._nonce_url = urls["newNonce"]
        needs_binding = urls.get("meta", {}).get("externalAccountRequired")
        if needs_binding or self._credentials is not None:
            await self._find_account(urls["newAccount"])
        if needs_binding and not self._account_url and self._credentials is None:
            raise Unavailable(
                f"{directory} requires account credentials: run 'stack proxy up --ca-account FILE'"
            )
        if not self._account_url:
            await self._log_in(urls["newAccount"], email)
        return urls

    async def _find_account(self, url: str) -> None:
        """Look for the key's account, as some servers accept credentials only once."""
        try:
            reply = await self._repeated(partial(self._post, url, {"onlyReturnExisting": True}))
        except _Interrupted:
            raise
        except Unavailable:  # there is none yet
            return
        self._account_url = reply.location

    async def _log_in(self, url: str, email: str) -> None:
        """Create an account for the key, or find the one that it has."""
        contacts = [f"mailto:{email}"] if email else []
        account: Json = {"termsOfServiceAgreed": True, "contact": contacts}
        if self._credentials is not None:
            key_id, mac_key = self._credentials.group("key_id", "mac_key")
            account["externalAccountBinding"] = self._key.binding(url, key_id, mac_key)
        reply = await self._repeated(partial(self._post, url, account))
        self._account_url = reply.location

    async def _authorize(self, url: str, domain: Json, kind: str) -> None:
        """Have the server validate the domain, unless it reuses an earlier validation."""
        authorization = await self._read(url)
        if authorization["status"] != "pending":
            return
        offers = {offer["type"]: offer for offer in authorization["challenges"]}
        challenge = offers.get(kind) or offers["http-01"]
        answer = f"{challenge['token']}.{self._key.thumbprint}"
        await self._publish({**challenge, "identifier": domain, "keyAuthorization": answer})
        await self._post(challenge["url"], {})
        await self._read(url, wait_while="pending")

    async def _finalize(self, order_url: str, url: str, csr: str) -> Json:
        """Send the signing request, and return the order once it has its certificate."""
        csr_der = b64decode(csr.split("-----")[2])  # what stands between PEM's BEGIN and END lines
        try:
            await self._post(url, {"csr": base64url(csr_der)})
        except _Interrupted:
            order = await self._read(order_url)
            if order["status"] == "ready":  # otherwise only the response was lost
                raise
        return await self._read(order_url, wait_while="processing")

    async def _read(self, url: str, wait_while: str = "") -> Json:
        """Return an order or an authorization, once it has left the status `wait_while`."""
        pause_s = _FIRST_POLL_S
        while True:
            reply = await self._repeated(partial(self._post, url, None))
            resource = json.loads(reply.body)
            if resource["status"] != wait_while:
                break
            await asyncio.sleep(max(pause_s, self.retry_after_s))
            pause_s = min(2 * pause_s, _LONGEST_POLL_S)
        if resource["status"] == "invalid":
            raise Unavailable(_why_invalid(resource))
        return dict(resource)

    async def _repeated(self, request: Callable[[], Awaitable[_Reply]]) -> _Reply:
        """Make a request that changes nothing, and repeat it while it is interrupted."""
        for pause_s in _REPEAT_PAUSES_S:
            try:
                return await request()
            except _Interrupted:
                if self.retry_after_s > _LONGEST_REPEAT_PAUSE_S:
                    raise
            await asyncio.sleep(max(pause_s, self.retry_after_s))
        return await request()

    async def _get(self, url: str) -> _Reply:
        """Send a request that needs no signature."""
        reply = await self._send("GET", url)
        if reply.error:
            raise Unavailable(reply.error)
        return reply

    async def _post(self, url: str, payload: Json | None, retries: int = _NONCE_RETRIES) -> _Reply:
        """Send a signed request, which only reads if it has no payload (section 6.3)."""
        if not self._nonce:
            await self._repeated(partial(self._get, self._nonce_url))
        signer = {"kid": self._account_url} if self._account_url else {"jwk": self._key.public}
        signed = self._key.sign({"url": url, "nonce": self._nonce, **signer}, payload)
        reply = await self._send("POST", url, signed)
        if not reply.error:
            return reply
        if retries and b":badNonce" in reply.body:
            return await self._post(url, payload, retries - 1)
        raise Unavailable(reply.error)

    async def _send(self, method: str, url: str, signed: Json | None = None) -> _Reply:
        """Send one request, and keep the nonce and the pause that its response names."""
        headers = {"User-Agent": "stackyard"}
        if signed is not None:
            headers["Content-Type"] = "application/jose+json"
        self._nonce = ""
        self.retry_after_s = 0
        try:
            async with self._session.request(
                method, url, json=signed, headers=headers, timeout=_REQUEST_TIMEOUT
            ) as response:
                body = await response.read()
        except aiohttp.ClientSSLError:
            raise  # an untrusted certificate does not pass by itself
        except (aiohttp.ClientError, TimeoutError) as error:
            raise _Interrupted(str(error) or f"{url} does not respond") from error
        self._nonce = response.headers.get("Replay-Nonce", "")
        wait = response.headers.get("Retry-After", "")
        self.retry_after_s = min(int(wait), MAX_RETRY_AFTER_S) if wait.isdecimal() else 0
        if response.ok:
            return _Reply(body=body, location=response.headers.get("Location", ""))
        problem = json.loads(body) if response.content_type.endswith("json") else {}
        text = problem.get("detail") or f"{url} responds with status {response.status}"
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise _Interrupted(text)
        return _Reply(body=body, location="", error=text)


def _why_invalid(resource: Json) -> str:
    """Return the error of an order or an authorization, or else that of one of its challenges."""
    for part in (resource, *resource.get("challenges", ())):
        if error := part.get("error"):
            return str(error["detail"])
    return "the order is invalid"

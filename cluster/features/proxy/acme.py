"""Orders a certificate from an ACME server (RFC 8555), for `issuer`."""

import asyncio
import json
from base64 import b64decode
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import aiohttp

from cluster.ca.account_key import AccountKey, base64url
from cluster.errors import Unavailable
from cluster.model.spec_struct import Json


@dataclass(repr=False)
class AcmeClient:
    """An account at an ACME server; `publish` returns once a challenge can be answered."""

    session: aiohttp.ClientSession
    key: AccountKey
    publish: Callable[[Json], Awaitable[None]]
    retry_after_s: int = 0  # of the last response
    _account_url: str = ""
    _nonce: str = ""

    async def order(self, directory: str, email: str, name: str, csr: str, kind: str) -> bytes:
        """Return a chain, after a challenge of the preferred `kind`; else raise `Unavailable`."""
        async with self.session.get(directory, raise_for_status=True) as response:
            urls = await response.json()
        async with self.session.head(urls["newNonce"], raise_for_status=True) as response:
            self._nonce = response.headers["Replay-Nonce"]
        account = {"termsOfServiceAgreed": True, "contact": [f"mailto:{email}"] if email else []}
        _, self._account_url = await self._post(urls["newAccount"], account)  # or finds the key's
        domain = {"type": "dns", "value": name}
        body, order_url = await self._post(urls["newOrder"], {"identifiers": [domain]})
        [url] = json.loads(body)["authorizations"]
        if (authorization := await self._read(url))["status"] == "pending":  # else it is reused
            offers = {one["type"]: one for one in authorization["challenges"]}
            challenge = offers.get(kind) or offers["http-01"]
            answer = f"{challenge['token']}.{self.key.thumbprint}"
            await self.publish({**challenge, "identifier": domain, "keyAuthorization": answer})
            await self._post(challenge["url"], {})
            await self._read(url, after="pending")
        order = await self._read(order_url, after="pending")
        await self._post(order["finalize"], {"csr": base64url(b64decode(csr.split("-----")[2]))})
        order = await self._read(order_url, after="processing")
        return (await self._post(order["certificate"], None))[0]

    async def _read(self, url: str, after: str = "") -> Json:
        """Return an order or an authorization, once it has left the status `after`."""
        pause_s = 0.1
        while (found := json.loads((await self._post(url, None))[0]))["status"] == after:
            pause_s = min(2 * pause_s, 5)
            await asyncio.sleep(max(pause_s, self.retry_after_s))
        if found["status"] == "invalid":
            errors = filter(None, (x.get("error") for x in (found, *found.get("challenges", ()))))
            raise Unavailable(next((one["detail"] for one in errors), "the order is invalid"))
        return dict(found)

    async def _post(self, url: str, payload: Json | None, retries: int = 20) -> tuple[bytes, str]:
        """Return the body and location of the response to a signed request."""
        signer = {"kid": self._account_url} if self._account_url else {"jwk": self.key.public}
        signed = self.key.sign({"url": url, "nonce": self._nonce, **signer}, payload)
        headers = {"Content-Type": "application/jose+json", "User-Agent": "stackyard"}
        async with self.session.post(url, json=signed, headers=headers) as response:
            self._nonce, body = response.headers.get("Replay-Nonce", ""), await response.read()
        wait = response.headers.get("Retry-After", "")
        self.retry_after_s = min(int(wait), 86_400) if wait.isdecimal() else 0
        if response.ok:
            return body, response.headers.get("Location", "")
        if retries and b":badNonce" in body:
            return await self._post(url, payload, retries - 1)
        problem = json.loads(body) if response.content_type.endswith("json") else {}
        raise Unavailable(problem.get("detail", f"{url} responds with status {response.status}"))

"""Asks an ACME server whether to replace a certificate early (RFC 9773), for `issuer`.

For each certificate the server suggests a window of time for its renewal. It moves the window
forward if it has revoked the certificate, or is about to. Nothing here postpones a renewal.
"""

import asyncio
import zlib
from datetime import datetime
from typing import Annotated, Final

import aiohttp
import msgspec

from cluster.ca.account_key import base64url
from cluster.ca.identity import issuer_key_and_serial
from cluster.features.proxy.attempts import ADVICE_EVERY_S
from cluster.features.proxy.storage import Ca
from cluster.runtime.log import log
from cluster.system.outside_tls import client_context

_TIMEOUT_S: Final = 5  # a user's request for the same domain waits meanwhile
_QUESTIONS_AT_ONCE: Final = 4  # a new leader has one for each domain

_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class _Directory(msgspec.Struct, rename="camel"):
    renewal_info: str = ""


class _Window(msgspec.Struct):
    start: _Time
    end: _Time


class _Advice(msgspec.Struct, rename="camel"):
    suggested_window: _Window


class RenewalInfo:
    """Asks about each domain once in `ADVICE_EVERY_S`; a new leader asks again."""

    def __init__(self) -> None:
        self._asked_at_s: dict[str, int] = {}  # by domain
        self._asking = asyncio.Semaphore(_QUESTIONS_AT_ONCE)

    async def advises_renewal(self, ca: Ca, name: str, pem: bytes, now_s: int) -> bool:
        """Return whether `ca` wants the certificate `pem` of a domain to be replaced now.

        The result is false if it is not the domain's turn, or if `ca` gives no usable answer.
        """
        asked_at_s = self._asked_at_s.get(name, 0)
        if abs(now_s - asked_at_s) < ADVICE_EVERY_S or self._asking.locked():
            return False
        self._asked_at_s[name] = now_s
        try:
            async with self._asking, asyncio.timeout(_TIMEOUT_S):
                renew_at_s = await _suggested_time_s(ca, pem)
        except Exception as error:  # noqa: BLE001 - no response of a server may end the leader
            reason = str(error) or repr(error)
            log.warning("cannot get renewal information", domain=name, error=reason)
            return False
        return renew_at_s is not None and renew_at_s <= now_s


async def _suggested_time_s(ca: Ca, pem: bytes) -> int | None:
    """Return a Unix time in the window of a certificate; None if the server suggests no windows."""
    connector = aiohttp.TCPConnector(ssl=client_context(ca.roots))
    async with aiohttp.ClientSession(
        connector=connector,
        headers={"User-Agent": "stackyard"},
        raise_for_status=True,
        trust_env=True,
    ) as session:
        async with session.get(ca.url) as response:
            url = msgspec.json.decode(await response.read(), type=_Directory).renewal_info
        if not url:
            return None
        issuer_key, serial = issuer_key_and_serial(pem)
        certificate_id = f"{base64url(issuer_key)}.{base64url(serial)}"
        async with session.get(f"{url.rstrip('/')}/{certificate_id}") as response:
            window = msgspec.json.decode(await response.read(), type=_Advice).suggested_window
    start_s = int(window.start.timestamp())
    length_s = int(window.end.timestamp()) - start_s
    if length_s <= 0:
        raise ValueError("the suggested window does not end after its start")
    # The server wants its clients spread over the window, and each leader picks the same time.
    return start_s + zlib.crc32(serial) % length_s

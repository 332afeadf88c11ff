"""Asks an ACME server whether to replace a certificate early (RFC 9773), for `issuer`.

For each certificate the server suggests a window of time for its renewal. It moves the window
forward if it has revoked the certificate, or is about to. Nothing here postpones a renewal.
"""

import asyncio
from typing import Final

from cluster.features.proxy.attempts import ADVICE_EVERY_S
from cluster.features.proxy.storage import Ca
from cluster.runtime.log import log

_TIMEOUT_S: Final = 5  # a user's request for the same domain waits meanwhile
_QUESTIONS_AT_ONCE: Final = 4  # a new leader has one for each domain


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
        from cluster.features.proxy.acme import suggested_time_s  # its library takes memory

        try:
            async with self._asking, asyncio.timeout(_TIMEOUT_S):
                renew_at_s = await suggested_time_s(ca, pem)
        except Exception as error:  # noqa: BLE001 - no response of a server may end the leader
            reason = str(error) or repr(error)
            log.warning("cannot get renewal information", domain=name, error=reason)
            return False
        return renew_at_s is not None and renew_at_s <= now_s

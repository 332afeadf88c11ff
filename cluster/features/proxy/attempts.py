"""Decides when `issuer` orders a certificate, within the limits of certificate authorities; pure.

After each failure the pause before the next order doubles. It is much longer if the authority has
tried to validate the domain, because Let's Encrypt allows only five failed validations in an hour.
"""

from collections.abc import Collection
from typing import Final

import msgspec

from stack.engine_api.proxy import HTTP_PORT

RENEW_AT_SHARE_LEFT: Final = 0.4
"""A certificate is renewed when this share of its lifetime is left. A proxy of an earlier release
would renew it by itself when a third is left, so the leader must come first."""

FIRST_PAUSE_S: Final = 30
"""The pause after a first failure. It can be short, as no limit counts what was not validated."""

MAX_DOUBLINGS: Final = 5
"""The pause stops growing after this many doublings, so that a domain is never given up."""

VALIDATION_PAUSE_FACTOR: Final = 32
"""A validation multiplies the pause by this. The first pause is then 16 minutes, which keeps a
domain below the five failed validations in an hour."""

PAUSES_PER_LIFETIME: Final = 10
"""After a success the pause is a tenth of the certificate's lifetime. Without it, a leader with a
wrong clock would find each new certificate due, and order the next one at once."""


class Attempt(msgspec.Struct):
    """The last order for a domain, as it is stored. It counts as failed until it has succeeded.

    Attributes:
        at_s: when the pause began, as a Unix time.
        pause_s: how long the next order has to wait.
        failures: how many orders in a row have failed, including this one.
        is_here: whether the domain has led to this cluster since the failures began.
        error: why the last order that has ended has failed.
        challenge: what the proxy's replicas answer while the order runs, in JSON.
    """

    at_s: int = 0
    pause_s: int = 0
    failures: int = 0
    is_here: bool = False
    error: str = ""
    challenge: str = ""


def needs_renewal(*, left_s: int, lifetime_s: int) -> bool:
    """Return whether a certificate that is valid for another `left_s` should be replaced."""
    return left_s <= RENEW_AT_SHARE_LEFT * lifetime_s


def next_attempt(last: Attempt, now_s: int, *, is_here: bool) -> Attempt | None:
    """Return the attempt to make now, or None while the pause after the last one lasts.

    `is_here` says whether the domain leads to this cluster. When that first becomes true after
    failures, their likely cause is gone: the pause ends at once, and the count begins again.
    """
    has_arrived = last.failures > 0 and is_here and not last.is_here
    is_pausing = abs(now_s - last.at_s) < last.pause_s  # the clock may have been set back
    if is_pausing and not has_arrived:
        return None
    earlier_failures = 0 if has_arrived else last.failures
    doublings = min(earlier_failures, MAX_DOUBLINGS)
    return Attempt(
        at_s=now_s,
        pause_s=FIRST_PAUSE_S << doublings,
        failures=earlier_failures + 1,
        is_here=is_here,
        error=last.error,
    )


def challenge_kind(attempt: Attempt, lacking_ports: Collection[int] = ()) -> str:
    """Return the kind of challenge to prefer. The kinds alternate, as port 80 may be closed.

    While the proxy lacks one of its ports, it can only answer on the other.
    """
    if lacking_ports:
        return "tls-alpn-01" if HTTP_PORT in lacking_ports else "http-01"
    return "http-01" if attempt.failures % 2 == 1 else "tls-alpn-01"


def pause_after_validation_s(attempt: Attempt) -> int:
    """Return the pause that an attempt needs once the authority is asked to validate the domain."""
    return VALIDATION_PAUSE_FACTOR * attempt.pause_s


def successful_attempt(now_s: int, lifetime_s: int) -> Attempt:
    """Return what is stored after an order has brought a certificate with this lifetime."""
    return Attempt(at_s=now_s, pause_s=lifetime_s // PAUSES_PER_LIFETIME)

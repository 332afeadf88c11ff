"""Decides when `issuer` orders a certificate, within the limits of certificate authorities; pure.

After each failure the pause before the next order grows. It grows faster if the authority has tried
to validate the domain, because Let's Encrypt allows only five failed validations in an hour. An
attempt is "urgent" if there is a reason to expect another result: a user has asked for it, or the
domain has begun to lead to this cluster. An urgent attempt skips the pause, but not the limits.
"""

from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from stack.engine_api.proxy import HTTP_PORT

RENEW_AT_SHARE_LEFT: Final = 0.4
"""A certificate is renewed when this share of its lifetime is left."""

FIRST_PAUSE_S: Final = 30
"""The pause after a first failure. It can be short, as no limit counts what was not validated."""

MAX_DOUBLINGS: Final = 5
"""The pause stops growing after this many doublings, so that a domain is never given up."""

VALIDATION_PAUSES_S: Final = (60, 300, 960, 1920, 3840, 7680, 15_360, 30_720)
"""The pauses after failed validations; the last one repeats. The first two are short, as people who
set a domain up correct its DNS record or their firewall within minutes."""

HOUR_S: Final = 3600
MAX_FAILURES_PER_HOUR: Final = 5
"""Let's Encrypt's limit on failed validations of a domain. The last is for an urgent attempt."""

WEEK_S: Final = 7 * 86_400
MAX_CERTIFICATES_PER_WEEK: Final = 5
"""Let's Encrypt's limit on certificates for the same domain."""

RATE_LIMIT_PAUSE_S: Final = 3 * HOUR_S
"""The pause after a rate limit whose end is unknown. Let's Encrypt allows a further certificate
below one registered domain after about this time."""

MAX_RETRY_AFTER_S: Final = 86_400
"""An authority cannot postpone a domain for more than a day."""

ADVICE_EVERY_S: Final = 6 * HOUR_S
"""How often the authority is asked whether to replace a certificate early. It may have only a day
to revoke a certificate after it has learned of a problem."""

_HTTP_CHALLENGE: Final = "http-01"
_TLS_CHALLENGE: Final = "tls-alpn-01"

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
        is_requested: whether a user or the authority has asked for an order that has not ended yet.
        retry_after_s: the part of the pause that the authority has demanded.
        failed_at_s: when the last failed validations were, the oldest first.
        issued_at_s: when the last certificates were issued, the oldest first.
        working_kind: the kind of the last challenge that has succeeded.
    """

    at_s: int = 0
    pause_s: int = 0
    failures: int = 0
    is_here: bool = False
    error: str = ""
    challenge: str = ""
    is_requested: bool = False
    retry_after_s: int = 0
    failed_at_s: tuple[int, ...] = ()
    issued_at_s: tuple[int, ...] = ()
    working_kind: str = ""


def needs_renewal(*, left_s: int, lifetime_s: int) -> bool:
    """Return whether a certificate that is valid for another `left_s` should be replaced."""
    return left_s <= RENEW_AT_SHARE_LEFT * lifetime_s


def next_attempt(last: Attempt, now_s: int, *, is_here: bool) -> Attempt | None:
    """Return the attempt to make now, or None while the pause after the last one lasts.

    `is_here` says whether the domain leads to this cluster. When that first becomes true after
    failures, their likely cause is gone. The count of failures begins again at an urgent attempt.
    """
    has_arrived = last.failures > 0 and is_here and not last.is_here
    is_urgent = has_arrived or last.is_requested
    if next_attempt_s(last, now_s, is_urgent=is_urgent) > now_s:
        return None
    earlier_failures = 0 if is_urgent else last.failures
    doublings = min(earlier_failures, MAX_DOUBLINGS)
    return replace(
        last,
        at_s=now_s,
        pause_s=FIRST_PAUSE_S << doublings,
        failures=earlier_failures + 1,
        is_here=is_here,
        challenge="",
        retry_after_s=0,
    )


def next_attempt_s(last: Attempt, now_s: int, *, is_urgent: bool) -> int:
    """Return the Unix time from which the next attempt may be made, `now_s` at the earliest."""
    pause_s = last.retry_after_s if is_urgent else last.pause_s
    failures = MAX_FAILURES_PER_HOUR if is_urgent else MAX_FAILURES_PER_HOUR - 1
    return max(
        _end_of_pause_s(last.at_s, pause_s, now_s),
        _below_limit_s(last.failed_at_s, failures, HOUR_S, now_s),
    )


def next_certificate_s(last: Attempt, now_s: int) -> int:
    """Return the Unix time from which the weekly limit allows a certificate, at least `now_s`."""
    return _below_limit_s(last.issued_at_s, MAX_CERTIFICATES_PER_WEEK, WEEK_S, now_s)


def may_replace_early(last: Attempt, now_s: int) -> bool:
    """Return whether the authority's advice may start an order before the certificate is due.

    An authority may advise that for every certificate. So a new certificate stays for a while, and
    the last one that the weekly limit allows is left to the user.
    """
    old_enough_s = _end_of_pause_s(last.at_s, ADVICE_EVERY_S, now_s)
    allowed_s = _below_limit_s(last.issued_at_s, MAX_CERTIFICATES_PER_WEEK - 1, WEEK_S, now_s)
    return max(old_enough_s, allowed_s) <= now_s


def challenge_kind(attempt: Attempt, lacking_ports: Collection[int] = ()) -> str:
    """Return the kind of challenge to prefer. The kinds alternate, as one port may be closed.

    The kind that has worked before comes first. While the proxy lacks one of its ports, it can only
    answer on the other.
    """
    if lacking_ports:
        return _TLS_CHALLENGE if HTTP_PORT in lacking_ports else _HTTP_CHALLENGE
    kinds = [_HTTP_CHALLENGE, _TLS_CHALLENGE]
    if attempt.working_kind == _TLS_CHALLENGE:
        kinds.reverse()
    return kinds[(attempt.failures - 1) % len(kinds)]


def begin_validation(attempt: Attempt, now_s: int) -> None:
    """Count a validation as failed, and give the attempt the pause that follows such a failure."""
    attempt.at_s = now_s
    attempt.pause_s = VALIDATION_PAUSES_S[min(attempt.failures, len(VALIDATION_PAUSES_S)) - 1]
    attempt.failed_at_s = (*attempt.failed_at_s, now_s)[-MAX_FAILURES_PER_HOUR:]


def wait_for_rate_limit(attempt: Attempt, now_s: int, until_s: int) -> None:
    """Give an attempt the pause for a rate limit that ends at `until_s`, or 0 if that is unknown.

    A user may skip a pause that is only a guess.
    """
    attempt.retry_after_s = min(max(0, until_s - now_s), MAX_RETRY_AFTER_S)
    attempt.pause_s = max(attempt.pause_s, attempt.retry_after_s if until_s else RATE_LIMIT_PAUSE_S)


def successful_attempt(attempt: Attempt, now_s: int, lifetime_s: int) -> Attempt:
    """Return what is stored after an attempt has brought a certificate with this lifetime."""
    failed_at_s = attempt.failed_at_s
    working_kind = attempt.working_kind
    if attempt.challenge:
        failed_at_s = failed_at_s[:-1]
        working_kind = msgspec.json.decode(attempt.challenge)["type"]
    return Attempt(
        at_s=now_s,
        pause_s=lifetime_s // PAUSES_PER_LIFETIME,
        failed_at_s=failed_at_s,
        issued_at_s=(*attempt.issued_at_s, now_s)[-MAX_CERTIFICATES_PER_WEEK:],
        working_kind=working_kind,
    )


def _below_limit_s(times_s: tuple[int, ...], limit: int, period_s: int, now_s: int) -> int:
    """Return from when fewer than `limit` of the times lie within the last period."""
    if len(times_s) < limit:
        return now_s
    return _end_of_pause_s(times_s[-limit], period_s, now_s)


def _end_of_pause_s(begin_s: int, pause_s: int, now_s: int) -> int:
    """Return when a pause ends, or `now_s` if it is over. The clock may have been set back."""
    return begin_s + pause_s if abs(now_s - begin_s) < pause_s else now_s

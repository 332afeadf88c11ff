"""Announces deploy tokens and personal tokens that expire soon, or have expired; pure."""

from collections.abc import Iterator
from shlex import quote
from typing import Final

from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.services.cron import time_text
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState

_HOUR_NS: Final = 3600 * SECOND_NS
_DAY_NS: Final = 24 * _HOUR_NS

NOTICE_NS: Final = 14 * _DAY_NS
"""The warning begins so long before a token's end, and lasts as long after it."""

SHORT_LIFE_NS: Final = NOTICE_NS + _HOUR_NS
"""A token that was made for less is meant to end soon; the hour allows for clocks that differ."""


def token_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the tokens whose end is near or past."""
    for token in state.tokens:
        if not token.until:
            continue
        lifetime_ns = token.until - (token.renewed_at or token.meta.created_at)
        left_ns = token.until - now
        if left_ns > min(NOTICE_NS, lifetime_ns // 2):  # a renewal must end the warning
            continue
        is_expected = lifetime_ns < SHORT_LIFE_NS or token.is_disabled
        severity: Severity = "note" if is_expected or left_ns < -NOTICE_NS else "warning"
        kind = "personal" if token.is_personal else "deploy"
        verb = "expires" if left_ns > 0 else "expired"
        text = f"{kind} token {token.name} {verb} on {time_text(token.until)}"
        found = finding(severity, "tokens.end", None, text, _remedy(token, lifetime_ns))
        yield found.about(key=token.id)


def _remedy(token: DeployToken, lifetime_ns: int) -> str:
    name = quote(token.name)
    days = max(1, round(lifetime_ns / _DAY_NS))
    renewal = f"run `stack token rotate {name} --expires {days}d`"
    if token.is_personal:
        handover = "pass the new one on for `stack team login`"
        return f"{renewal} on a manager or over SSH and {handover}, or `stack team rm {name}`"
    return f"{renewal} and store the new one where it is used, or `stack token rm {name}`"

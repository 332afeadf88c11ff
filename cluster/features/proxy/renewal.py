"""Stores a user's request for a new certificate, which `issuer` then orders."""

from msgspec.json import encode
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.proxy import attempts, rules, storage
from cluster.features.proxy.attempts import Attempt
from cluster.features.proxy.certificates import WILDCARD_NEEDS_OWN, can_order, own_certificate
from cluster.features.proxy.dns_zones import certificate_name
from cluster.model.ids import NewId
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rules.problem import shown
from cluster.store.proxy import has_incompatible_proxy
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import INCOMPATIBLE, REPLACE_PROXY


def request_renewal(tx: Transaction, name: str, now: Timestamp, new_id: NewId) -> None:
    """Ask for a certificate with a new key for a domain, to be ordered without the usual pause.

    Raises:
        NotFound: no service has the domain.
        FailedPrecondition: the cluster orders no certificate for it, or must not order one now.
    """
    state = tx.state
    if not state.services.count("domain", name):
        raise NotFound(f"no service has the domain {shown(name)}: 'stack proxy' lists the domains")
    if own_certificate(state, name) is not None:
        raise FailedPrecondition(
            f"{name} has your own certificate: replace it with 'stack proxy up --certificate FILE'"
        )
    if not can_order(state, name):
        raise FailedPrecondition(WILDCARD_NEEDS_OWN)
    if has_incompatible_proxy(state):
        raise FailedPrecondition(f"{INCOMPATIBLE}: {REPLACE_PROXY}")
    name = certificate_name(state, name)
    ca = storage.authority_of(state)
    if not ca.key or not rules.can_answer(state):
        raise FailedPrecondition(
            "the reverse proxy is not running, or is being updated: see 'stack proxy'"
        )
    last = storage.last_attempt(state, ca, name)
    if ca.url:
        _check_limits(name, last, now // SECOND_NS)
    requested = replace(last, is_requested=True)
    storage.write(ca.directory(name), {"attempt": encode(requested)}, new_id, tx)


def _check_limits(name: str, last: Attempt, now_s: int) -> None:
    attempt_s = attempts.next_attempt_s(last, now_s, is_urgent=True)
    certificate_s = attempts.next_certificate_s(last, now_s)
    allowed_s = max(attempt_s, certificate_s)
    if allowed_s <= now_s:
        return
    if allowed_s == certificate_s:
        reason = f"has got {attempts.MAX_CERTIFICATES_PER_WEEK} certificates within a week"
    elif allowed_s == last.at_s + last.retry_after_s:
        reason = "was told to wait by the certificate authority"
    else:
        reason = f"has failed {attempts.MAX_FAILURES_PER_HOUR} validations within an hour"
    allowed_at = time_text(Timestamp(allowed_s * SECOND_NS))
    raise FailedPrecondition(f"{name} {reason}, so an order would be refused: try at {allowed_at}")

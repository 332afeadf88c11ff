"""Keeps the domains of previews from using up what other stacks need, and removes them; pure.

Let's Encrypt issues 50 certificates a week for each registered domain. Its last two labels stand
for that here. For a name under ``co.uk`` this takes in too many domains, which errs on the safe
side.
"""

from typing import Final

import msgspec

from cluster.features.proxy import storage
from cluster.features.proxy.attempts import WEEK_S
from cluster.model.ids import NewId
from cluster.model.stack import Preview
from cluster.store.previews import preview_of
from cluster.store.proxy import is_ordinary_domain
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

MOST_DOMAINS: Final = 200
"""All previews together; these do not count towards the limit of the other stacks."""

MOST_CERTIFICATES_PER_WEEK: Final = 30
"""For all previews under a registered domain that other stacks use too."""

_DIRECTORY: Final = "previews"
_ISSUED: Final = "issued"  # the file with the times of certificates, by registered domain


def is_of_preview(state: ClusterState, domain: str) -> bool:
    """Whether a preview has a domain, and no ordinary stack has taken it."""
    return bool(state.services.count("domain", domain)) and not is_ordinary_domain(state, domain)


def has_had(state: ClusterState, stack: str, domain: str) -> bool:
    """Whether a stack is a preview that has got a domain in an earlier request."""
    preview = preview_of(state, stack)
    return preview is not None and domain in preview.domains


def domains_of_previews(state: ClusterState) -> set[str]:
    """Return the domains that previews have."""
    if not state.stacks.count("preview", ""):
        return set()
    return {name for name in state.services.index("domain") if is_of_preview(state, name)}


def why_not_ordered(state: ClusterState, domain: str, now_s: int) -> str:
    """Return why a preview's domain gets no certificate from an ACME server now, or ""."""
    registered = _registered(domain)
    if len(_issued(state, now_s).get(registered, ())) < MOST_CERTIFICATES_PER_WEEK:
        return ""
    others = set(state.services.index("domain")) - domains_of_previews(state)
    if registered not in map(_registered, others):
        return ""
    return (
        f"previews have got {MOST_CERTIFICATES_PER_WEEK} certificates under {registered} within a"
        " week, and the authority's other ones are left to the other stacks: give previews a domain"
        " of their own, or a wildcard certificate with 'stack proxy up --certificate FILE' or --dns"
    )


def count_certificate(tx: Transaction, domain: str, now_s: int, new_id: NewId) -> None:
    """Record that a preview's domain has got a certificate; the record outlives the preview."""
    issued = _issued(tx.state, now_s)
    registered = _registered(domain)
    issued[registered] = [*issued.get(registered, ()), now_s][-MOST_CERTIFICATES_PER_WEEK:]
    storage.write(_DIRECTORY, {_ISSUED: msgspec.json.encode(issued)}, new_id, tx)


def remove_certificates(tx: Transaction, preview: Preview) -> None:
    """Remove the certificates that a preview has caused, unless another stack uses them now."""
    for domain, secret in storage.unused_certificates(tx.state):
        if domain in preview.domains and secret.meta.created_at >= preview.began_at:
            tx.delete(secret)


def _issued(state: ClusterState, now_s: int) -> dict[str, list[int]]:
    """Return when previews have got certificates in the last week, by registered domain."""
    stored = storage.read(state, _DIRECTORY).get(_ISSUED, b"{}")
    found = msgspec.json.decode(stored, type=dict[str, list[int]])
    recent = {name: [at for at in times if now_s - at < WEEK_S] for name, times in found.items()}
    return {name: times for name, times in recent.items() if times}


def _registered(domain: str) -> str:
    return ".".join(domain.split(".")[-2:])

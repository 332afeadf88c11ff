"""Finds the certificate that each domain is served with, for the API, metrics and `findings`."""

from typing import Final, NamedTuple

from cluster.ca.identity import SiteCertificate, read_site_certificate
from cluster.features.proxy import storage
from cluster.features.proxy.attempts import Attempt
from cluster.features.proxy.dns_zones import certificate_name, dns_settings_for
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.services.service import ServiceSpec
from cluster.store.proxy import mounted_secrets, proxy_service, wildcard_over
from cluster.store.state import ClusterState
from stack.engine_api.proxy import OWN_CERTIFICATE, WILDCARD

WILDCARD_NEEDS_OWN: Final = (
    "a wildcard needs your own certificate: give it with 'stack proxy up --certificate FILE',"
    " or let the cluster order one with 'stack proxy up --dns FILE'"
)

_OWN_NOTICE_S: Final = 14 * 86_400
"""A user's own certificate is overdue this long before its end, as a person must renew it."""

_OVERDUE_LIFETIME_DIVISOR: Final = 4
"""An ordered certificate counts as overdue in its last quarter, long after its renewal was due."""


class DomainStatus(NamedTuple):
    """How a domain is served.

    Attributes:
        certificate: None if the domain has none yet.
        is_own: whether the user has supplied the certificate.
        renew_by_s: the Unix time from which the certificate is overdue; 0 without one.
        error: why the last order has failed.
        attempt: the last order; None if the cluster orders no certificate for the domain.
    """

    certificate: SiteCertificate | None
    is_own: bool = False
    renew_by_s: int = 0
    error: str = ""
    attempt: Attempt | None = None


def statuses(state: ClusterState) -> dict[str, DomainStatus]:
    """Return the status of each domain that a service has."""
    pems = storage.key_pairs(state)
    ca = storage.authority_of(state)
    found = {}
    for name in state.services.index("domain"):
        if own := own_certificate(state, name):
            found[name] = DomainStatus(own, is_own=True, renew_by_s=own.expires_s - _OWN_NOTICE_S)
            continue
        if not can_order(state, name):
            found[name] = DomainStatus(None, error=WILDCARD_NEEDS_OWN)
            continue
        subject = certificate_name(state, name)
        ordered = read_site_certificate(pems.get(subject) or pems.get(name, b""))
        renew_by_s = 0
        if ordered is not None:
            renew_by_s = ordered.expires_s - ordered.lifetime_s // _OVERDUE_LIFETIME_DIVISOR
        last = storage.last_attempt(state, ca, subject)
        found[name] = DomainStatus(ordered, renew_by_s=renew_by_s, error=last.error, attempt=last)
    return found


def add_metrics(page: MetricsPage, state: ClusterState) -> None:
    """Add the metrics of all domains, if the proxy is deployed."""
    if proxy_service(state) is None:
        return
    for name, status in statuses(state).items():
        expires_s = status.certificate.expires_s if status.certificate else 0
        page.add(of_managers.DOMAIN_EXPIRY, expires_s, name)
        page.add(of_managers.DOMAIN_FAILING, bool(status.error), name)


def can_order(state: ClusterState, name: str) -> bool:
    """Whether some challenge can validate a domain; only that of DNS does so for a wildcard."""
    return not name.startswith(WILDCARD) or dns_settings_for(state, name) is not None


def own_certificate(state: ClusterState, name: str) -> SiteCertificate | None:
    """Return the user's own certificate for a domain, which Caddy prefers to an ordered one."""
    proxy = proxy_service(state)
    return None if proxy is None else certificate_in(state, proxy.spec, name)


def certificate_in(state: ClusterState, spec: ServiceSpec, name: str) -> SiteCertificate | None:
    """Return the certificate for a domain among the secrets of a proxy with this spec.

    A certificate that names the domain comes before one with a wildcard.
    """
    files = mounted_secrets(state, spec)
    pems = (pem for file, pem in files.items() if file.startswith(OWN_CERTIFICATE))
    own = [read_site_certificate(pem) for pem in pems]
    for wanted in (name, wildcard_over(name)):
        for certificate in own:
            if certificate is not None and wanted in certificate.names:
                return certificate
    return None

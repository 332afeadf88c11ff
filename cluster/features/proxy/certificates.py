"""Finds the certificate that each domain is served with, and reports those that will fail."""

from collections.abc import Iterator

from cluster.ca.identity import SiteCertificate, read_site_certificate
from cluster.features.proxy import storage
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.cron import time_text
from cluster.model.diagnosis import Finding, Severity, finding
from cluster.model.spec_struct import Json
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.proxy import mounted_secrets, proxy_service
from cluster.store.state import ClusterState


def statuses(state: ClusterState) -> dict[str, tuple[Json | None, str]]:
    """Return each domain's certificate as the API shows it, and why its last order has failed."""
    pems = storage.key_pairs(state)
    ca = storage.authority_of(state)
    found = {}
    for name in state.services.index("domain"):
        own = own_certificate(state, name)
        shown = None
        if one := own or read_site_certificate(pems.get(name, b"")):
            due_s = one.expires_s - (14 * 86_400 if own else one.lifetime_s // 4)
            shown = {"Issuer": one.issuer, "Expires": one.expires_s, "IsOwn": bool(own)}
            shown["RenewBy"] = due_s
        found[name] = shown, "" if own else storage.last_attempt(state, ca, name).error
    return found


def certificate_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the domains whose certificate is missing, cannot be renewed, or ends soon."""
    for name, (one, error) in statuses(state).items() if proxy_service(state) else ():
        if one is None or error or one["RenewBy"] * SECOND_NS < now:
            end = Timestamp(one["Expires"] * SECOND_NS if one else now)
            what = (
                f"a certificate valid only until {time_text(end)}" if one else "no certificate yet"
            )
            severity: Severity = "error" if end < now else "warning"
            text = f"domain {name} has {what}{error and f': {error}'}"
            yield finding(severity, "certificates", None, text, "see 'stack proxy status'", name)


def add_metrics(page: MetricsPage, state: ClusterState) -> None:
    """Add the metrics of all domains."""
    for name, (one, error) in statuses(state).items() if proxy_service(state) else ():
        page.add(of_managers.DOMAIN_EXPIRY, one["Expires"] if one else 0, name)
        page.add(of_managers.DOMAIN_FAILING, bool(error), name)


def own_certificate(state: ClusterState, name: str) -> SiteCertificate | None:
    """Return the user's own certificate, which Caddy prefers; it may be a wildcard."""
    files = mounted_secrets(state, proxy.spec) if (proxy := proxy_service(state)) else {}
    own = [read_site_certificate(pem) for file, pem in files.items() if file.startswith("own-")]
    names = (name, f"*.{name.partition('.')[2]}")
    return next((one for wanted in names for one in own if one and wanted in one.names), None)

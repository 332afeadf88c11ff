"""Reads the reverse proxy's certificates from the state, and finds those that will fail."""

from collections.abc import Iterator
from typing import Any

from cluster.ca.identity import SiteCertificate, read_site_certificate
from cluster.model.cron import time_text
from cluster.model.diagnosis import Finding, Severity, finding
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.proxy import claimed_routes, files_in, proxy_service, stored_directories
from cluster.store.state import ClusterState


def certificate_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the domains whose certificate is missing, or should have been replaced."""
    names = {route.name for _, route, _ in claimed_routes(state)} if proxy_service(state) else ()
    certificates = all_certificates(state) if names else {}
    for name in names:
        one = served(name, certificates)
        if one is None or one["RenewBy"] * SECOND_NS < now:
            end = Timestamp(one["Expires"] * SECOND_NS if one else now)
            what = f"a certificate only until {time_text(end)}" if one else "no certificate yet"
            severity: Severity = "error" if end < now else "warning"
            text = f"domain {name} has {what}"
            yield finding(severity, "certificates", None, text, "see 'stack proxy status'", name)


def served(name: str, certificates: dict[str, dict[str, Any]]) -> dict[str, Any] | None:
    """Return the certificate that Caddy takes: a user's own comes first, also a wildcard."""
    found = filter(None, map(certificates.get, (name, f"*.{name.partition('.')[2]}")))
    return max(found, key=lambda one: one["IsOwn"], default=None)


def all_certificates(state: ClusterState) -> dict[str, dict[str, Any]]:
    """Return the certificate of each domain: one of the user's, else the one obtained last."""
    stored = sorted(stored_directories(state).values(), key=lambda one: one.meta.created_at)
    files = (item for secret in stored for item in files_in(secret.spec.data).items())
    pems = [(pem, False) for path, pem in files if path.endswith(".crt")]
    proxy = proxy_service(state)
    container = proxy.spec.task_template.container_spec if proxy is not None else None
    mounted = container.secrets if container is not None else ()
    own = (state.secrets.get(one.secret_id) for one in mounted if "_own-" in one.secret_name)
    pems += [(secret.spec.data, True) for secret in own if secret is not None]
    return {
        name: _shown(found, is_own=is_own)
        for pem, is_own in pems
        if (found := read_site_certificate(pem))
        for name in found.names
    }


def _shown(one: SiteCertificate, *, is_own: bool) -> dict[str, Any]:
    # Caddy renews when a third of the lifetime is left.
    due_s = one.expires_s - (14 * 86_400 if is_own else (one.expires_s - one.begins_s) // 4)
    return {"Issuer": one.issuer, "Expires": one.expires_s, "IsOwn": is_own, "RenewBy": due_s}

"""Reports the problems of the reverse proxy, its routes and its certificates to the doctor."""

from collections.abc import Iterator

from cluster.features.proxy.certificates import DomainStatus, statuses
from cluster.features.proxy.outages import outage_findings
from cluster.features.proxy.rules import possible_replicas
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.proxy import (
    has_incompatible_proxy,
    has_outdated_proxy,
    lacking_ports,
    proxy_service,
)
from cluster.store.state import ClusterState
from stack.engine_api.proxy import (
    HAND_OVER,
    INCOMPATIBLE,
    ON_MANAGERS,
    OUTDATED,
    REPLACE_PROXY,
    UP_AGAIN,
)


def proxy_findings(state: ClusterState, now: Timestamp) -> list[Finding]:
    """Return the problems of the proxy and its domains."""
    return [
        *outage_findings(state, now),
        *_release_findings(state),
        *_replica_findings(state),
        *_port_findings(state),
        *_certificate_findings(state, now),
    ]


def _release_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding if the proxy must be replaced, which an upgrade does not do."""
    if has_incompatible_proxy(state):
        yield finding("error", "services.proxy-incompatible", None, INCOMPATIBLE, REPLACE_PROXY)
    elif has_outdated_proxy(state):
        yield finding("warning", "services.proxy-outdated", None, OUTDATED, UP_AGAIN)


def _replica_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding if the proxy has one replica although two nodes could run it."""
    service = proxy_service(state)
    if service is None or service.spec.mode_name != "replicated" or service.spec.replicas != 1:
        return
    placement = service.spec.task_template.placement
    constraints = placement.constraints if placement else ()
    if possible_replicas(state, constraints or (ON_MANAGERS,)) > 1:
        text = "the reverse proxy has one replica, so all domains depend on one node"
        yield finding("warning", "services.proxy-alone", None, text, UP_AGAIN)


def _port_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding for each port that the proxy still waits for."""
    for port in lacking_ports(state):
        text = f"the reverse proxy waits for port {port}, which another service publishes"
        remedy = f"replace that service's port by a domain: {HAND_OVER}"
        yield finding("warning", "services.proxy-port", None, text, remedy).about(key=str(port))


def _certificate_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the domains whose certificate is missing, cannot be renewed, or ends soon."""
    if proxy_service(state) is None:
        return
    for name, status in statuses(state).items():
        if status.certificate is None or status.error or status.renew_by_s * SECOND_NS < now:
            yield _certificate_finding(name, status, now)


def _certificate_finding(name: str, status: DomainStatus, now: Timestamp) -> Finding:
    """Describe the problem of a domain; it is an error only once its certificate has expired."""
    severity: Severity = "warning"
    if status.certificate is None:
        text = f"domain {name} has no certificate yet"
    else:
        expires_at = Timestamp(status.certificate.expires_s * SECOND_NS)
        text = f"domain {name} has a certificate valid only until {time_text(expires_at)}"
        if expires_at < now:
            severity = "error"
            text = f"domain {name} has a certificate that expired at {time_text(expires_at)}"
    if status.error:
        text += f": {status.error}"
    found = finding(severity, "certificates.domain", None, text, "see 'stack proxy status'")
    return found.about(domains=[name], key=name)

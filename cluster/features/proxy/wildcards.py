"""Refuses a change after which a wildcard domain would get no certificate.

These checks stand beside those of `admission`, which is pure and so cannot read certificates.
"""

from cluster.errors import FailedPrecondition
from cluster.features.proxy.admission import new_routes
from cluster.features.proxy.certificates import (
    WILDCARD_NEEDS_OWN,
    can_order,
    certificate_in,
    own_certificate,
)
from cluster.features.proxy.dns_zones import dns_settings_for, dns_settings_in
from cluster.model.services.service import ServiceSpec
from cluster.rules.extensions import PLACE
from cluster.store.proxy import is_proxy, mounted_secrets, proxy_service
from cluster.store.state import ClusterState
from stack.engine_api.proxy import WILDCARD


def check_wildcards(state: ClusterState, spec: ServiceSpec) -> None:
    """Check a service that is to get `spec`. Without a proxy, no domain is served anyway.

    Raises:
        FailedPrecondition: no certificate covers a new wildcard, or the proxy would drop one.
    """
    if proxy_service(state) is None:
        return
    if is_proxy(spec):
        _check_kept_certificates(state, spec)
    for number, route in new_routes(state, spec):
        if not can_order(state, route.name) and own_certificate(state, route.name) is None:
            text = f"the reverse proxy has no certificate for {route.name}; {WILDCARD_NEEDS_OWN}"
            raise FailedPrecondition(text).at(f"{PLACE}.http[{number}]").naming_no_others()


def _check_kept_certificates(state: ClusterState, spec: ServiceSpec) -> None:
    if len(mounted_secrets(state, spec)) < len(spec.task_template.container.secrets):
        return  # the spec is checked again once its new secrets exist
    for name in state.services.index("domain"):
        if not name.startswith(WILDCARD):
            continue
        is_served = own_certificate(state, name) or dns_settings_for(state, name)
        will_be_served = certificate_in(state, spec, name) or dns_settings_in(state, spec, name)
        if is_served and not will_be_served:
            raise FailedPrecondition(
                f"the domain {name} would lose its certificate: give --certificate for each of "
                "your certificates and keep its zone in --dns, or remove that domain first"
            )

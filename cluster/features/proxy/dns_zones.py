"""Finds the domains that are validated through DNS, and which certificate a domain gets; pure."""

from contextlib import suppress

from cluster.features.proxy.previews import is_of_preview
from cluster.model.services.service import ServiceSpec
from cluster.store.proxy import mounted_secrets, proxy_service, wildcard_over
from cluster.store.state import ClusterState
from stack.engine_api.dns_challenge import DnsSettings, parse_dns_settings
from stack.engine_api.proxy import DNS_SETTINGS


def dns_settings_for(state: ClusterState, name: str) -> DnsSettings | None:
    """Return the settings of ``--dns`` if their zones have a domain or wildcard."""
    proxy = proxy_service(state)
    return None if proxy is None else dns_settings_in(state, proxy.spec, name)


def dns_settings_in(state: ClusterState, spec: ServiceSpec, name: str) -> DnsSettings | None:
    """Return the same for a proxy with this spec."""
    with suppress(KeyError, ValueError):
        settings = parse_dns_settings(mounted_secrets(state, spec)[DNS_SETTINGS].decode())
        if settings.covers(name):
            return settings
    return None


def certificate_name(state: ClusterState, domain: str) -> str:
    """Return the name on a domain's certificate; previews share a wildcard if one can be had."""
    wildcard = wildcard_over(domain)
    is_shared = is_of_preview(state, domain) and dns_settings_for(state, wildcard) is not None
    return wildcard if is_shared else domain

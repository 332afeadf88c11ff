"""Sets a DNS search domain for containers, so that service names resolve with any ``ndots``.

If ``ndots`` is set by the container, the engine or the host, the engine's resolver does not forward
names without a dot: it expects a second query with a search domain. Such containers get the search
domain `SEARCH_DOMAIN`, which the resolvers of `cluster.network` answer.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from cluster.model.networks.network_view import SEARCH_DOMAIN
from cluster.model.spec_struct import ObjectStruct


class EngineResolver(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The defaults that the engine writes into ``resolv.conf`` of containers."""

    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class _EngineFile(msgspec.Struct):
    search: tuple[str, ...] | None = msgspec.field(default=None, name="dns-search")
    options: tuple[str, ...] | None = msgspec.field(default=None, name="dns-opts")


def engine_resolver(resolv_conf: str, daemon_json: str) -> EngineResolver:
    """Read the defaults from the host's and the engine's files; the engine's take precedence."""
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    for line in resolv_conf.splitlines():
        match line.split():
            case ["search", *domains]:
                search = tuple(domains)
            case ["options", *words]:
                options += tuple(words)
    try:
        configured = msgspec.json.decode(daemon_json or "{}", type=_EngineFile)
    except msgspec.DecodeError:  # the engine does not start with an invalid file
        configured = _EngineFile()
    return EngineResolver(search=configured.search or search, options=configured.options or options)


def with_search_domain(
    host_config: Mapping[str, Any], engine: EngineResolver
) -> dict[str, list[str]]:
    """Return the members of ``HostConfig`` that a container in cluster networks needs.

    There are none if ``ndots`` is set neither in the container's `host_config` nor by the engine.
    """
    options: Iterable[str] = host_config.get("DnsOptions") or engine.options
    if not any(option.startswith("ndots") for option in options):
        return {}
    search: Iterable[str] = host_config.get("DnsSearch") or engine.search
    return {
        "DnsSearch": [SEARCH_DOMAIN, *(d for d in search if d not in {".", SEARCH_DOMAIN})],
        # With 0 some C libraries (musl) ignore search domains; other names resolve in the same way.
        "DnsOptions": ["ndots:1" if option == "ndots:0" else option for option in options],
    }

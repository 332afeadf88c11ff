"""Publishes the ports of a replica under Compose, never to more clients than the cluster did."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from stack.engine.payloads import Json, Network
from stack.engine_api.database_ports import PortNumbers
from stack.engine_api.extensions import EVERY_ADDRESS, PortExtensions, port_settings_of
from stack.engine_api.port_limits import (
    ADDRESS_OPTION,
    Membership,
    PortLimit,
    port_limit,
    port_policy,
)
from stack.features.migrate.departure.facts import ClusterFacts
from stack.features.migrate.departure.replicas import Replica
from stack.translate.service_to_compose import beyond_the_api

LOOPBACK: Final = "127.0.0.1"

_OF_DATABASE: Final = "the cluster closes a database's port to the internet"


class PublishedPort(NamedTuple):
    """A port of the server; without `addresses` it is on all of them.

    Attributes:
        published: 0 if the engine is to choose the number.
        narrowed_for: why it is only on the loopback address, although it was on others before.
    """

    target: int
    published: int
    protocol: str
    addresses: tuple[str, ...] = ()
    narrowed_for: str = ""
    is_of_host: bool = False


def ports_of(
    facts: ClusterFacts, replica: Replica, networks: Sequence[Network]
) -> Iterator[PublishedPort]:
    """Yield the ports of a replica in its `networks`. Only the first one of a service has any."""
    if replica.slot > 1:
        return
    limit = _limit_to_write(facts, replica, networks)
    settings = port_settings_of(replica.spec.get("Labels") or {})
    by_numbers = {(one.target, one.published, str(one.protocol)): one for one in settings}
    closed = _closed_by_managers(replica)
    for port in (replica.spec.get("EndpointSpec") or {}).get("Ports") or ():
        protocol = port.get("Protocol") or "tcp"
        wanted = port.get("PublishedPort") or 0
        number = wanted or _chosen_number(replica, port["TargetPort"], protocol)
        is_of_host = port.get("PublishMode") == "host"
        found = PublishedPort(port["TargetPort"], number, protocol, is_of_host=is_of_host)
        setting = by_numbers.get((found.target, wanted, protocol))
        addresses = setting.host_ips if setting else ()
        if limit is not None:
            allowed = limit.addresses(addresses)
            if allowed is None:
                yield found._replace(addresses=(LOOPBACK,), narrowed_for=limit.reason)
                continue
            addresses = allowed
        if (found.target, wanted, protocol) in closed:
            yield found._replace(addresses=(LOOPBACK,), narrowed_for=_OF_DATABASE)
        elif not addresses:
            yield found
        elif setting and setting.allow:
            yield found._replace(addresses=(LOOPBACK,), narrowed_for="Compose has no x-allow")
        elif own := tuple(one for one in addresses if _is_of_server(facts, one)):
            yield found._replace(addresses=own)
        else:
            reason = f"{facts.server} does not have the address {', '.join(addresses)}"
            yield found._replace(addresses=(LOOPBACK,), narrowed_for=reason)


def _closed_by_managers(replica: Replica) -> set[PortNumbers]:
    """Return the ports of a database that are closed to outsiders, although the spec is silent."""
    shown = (replica.service.get("Endpoint") or {}).get("StackyardPortSettings") or ()
    written = port_settings_of(replica.spec.get("Labels") or {})
    chosen = {(one.target, one.published, one.protocol) for one in written if one.host_ips}
    closed = set()
    for one in msgspec.convert(shown, list[PortExtensions]):
        # Without a number of its own, a port in mode host gets the loopback address instead.
        if one.allow or (not one.published and one.host_ips == (LOOPBACK,)):
            closed.add(PortNumbers(one.target, one.published, one.protocol))
    return closed.difference(chosen)


def _limit_to_write(
    facts: ClusterFacts, replica: Replica, networks: Sequence[Network]
) -> PortLimit | None:
    """Return the limit that networks put on ports, unless every engine applies it by itself.

    Older engines ignore some options, and choose in another way whose options count.
    """
    settings = beyond_the_api(replica.spec).get("networks", {})
    joined = [_membership(dict(one), settings.get(one["Name"], {})) for one in networks]
    limit = port_limit(joined)
    outward = [one for one in joined if not one.policy.internal]
    if limit is None or not outward:
        return None
    has_only_address = len(outward) == 1 and set(outward[0].policy.options) == {ADDRESS_OPTION}
    return None if has_only_address and _is_of_server(facts, limit.default_address) else limit


def _membership(network: Json, settings: Json) -> Membership:
    policy = port_policy(network.get("Options"), is_internal=bool(network.get("Internal")))
    has_ipv6 = bool(network.get("EnableIPv6"))
    return Membership(network["Name"], policy, settings.get("gw_priority", 0), has_ipv6)


def _chosen_number(replica: Replica, target: int, protocol: str) -> int:
    """Return the number that the cluster has chosen for a port, which clients may rely on."""
    for port in (replica.service.get("Endpoint") or {}).get("Ports") or ():
        if (port["TargetPort"], port.get("Protocol") or "tcp") == (target, protocol):
            return int(port.get("PublishedPort") or 0)
    return 0


def _is_of_server(facts: ClusterFacts, address: str) -> bool:
    return address in facts.addresses or address in EVERY_ADDRESS or address.startswith("127.")

"""Says who reaches each published port of a stored service, so that `opened_ports` can compare."""

from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from cluster.commands.guard.mounted_data import image_name
from cluster.commands.limited_ports import as_written
from cluster.model.services.service import ServiceSpec, numbers_of
from stack.engine_api.database_ports import PortNumbers, is_labelled_public
from stack.engine_api.extensions import (
    CLUSTER_SOURCE,
    EVERY_ADDRESS,
    PortExtensions,
    port_settings_of,
)
from stack.engine_api.well_known import PUBLIC_PORTS_LABEL
from stack.engine_api.wording import name_some

_EVERY_SOURCE: Final = "0.0.0.0/0"
_MAX_NAMED: Final = 3


class PortReach(NamedTuple):
    """A port of a service with its limits, whether its file or the managers have set them.

    `words` are the addresses, the sources and the label by which its file says who may reach it.
    """

    service: str
    repository: str  # of the service's image
    port: PortNumbers
    is_published: bool = True  # else its networks close it
    addresses: tuple[str, ...] = ()  # () for all
    sources: tuple[str, ...] = ()  # () for all
    words: frozenset[str] = frozenset()

    def __str__(self) -> str:
        """Say who reaches it, such as "open on 127.0.0.1 only"."""
        if not self.is_published:
            return "closed by its networks"
        if self.is_public:
            return "open to everybody"
        text = "open"
        if self.sources:
            text += f" to {name_some(self.sources, _MAX_NAMED)}"
        if self.addresses:
            text += f" on {name_some(self.addresses, _MAX_NAMED)}"
        return f"{text} only"

    @property
    def is_public(self) -> bool:
        """Whether it has no limit."""
        return self.is_published and not self.addresses and not self.sources

    def is_within(self, other: PortReach) -> bool:
        """Whether everybody who reaches this port also reaches the other one."""
        if not self.is_published or not other.is_published:
            return not self.is_published
        if self.addresses and all(ip_address(one).is_loopback for one in self.addresses):
            return True  # only the node itself reaches it, which no limit keeps out
        if other.addresses and not (self.addresses and set(self.addresses) <= set(other.addresses)):
            return False
        if not other.sources:
            return True
        return bool(self.sources) and all(_is_among(one, other.sources) for one in self.sources)


def reaches_of(stored: ServiceSpec) -> Iterator[PortReach]:
    """Yield the ports that the client of a stored spec has sent."""
    written = as_written(stored)
    asked = {numbers_of(one): one for one in port_settings_of(written.labels)}
    in_force = {numbers_of(one): one for one in port_settings_of(stored.labels)}
    published = set(map(numbers_of, stored.ports))
    repository = image_name(stored)
    for port in (PortNumbers(*numbers_of(one)) for one in written.ports):
        if port not in published:
            yield PortReach(stored.name, repository, port, is_published=False)
            continue
        unset = PortExtensions(target=port.target)
        own = asked.get(port, unset)
        limits = in_force.get(port, unset)
        # An option of a network may have given it an address.
        words = {*own.addresses, *own.allow, *set(limits.addresses).difference(EVERY_ADDRESS)}
        if not limits.allow and not words and is_labelled_public(port, written.labels):
            words.add(PUBLIC_PORTS_LABEL)
        is_on_all = not set(limits.addresses).isdisjoint(EVERY_ADDRESS)
        yield PortReach(
            service=stored.name,
            repository=repository,
            port=port,
            addresses=() if is_on_all else limits.addresses,
            sources=() if _EVERY_SOURCE in limits.allow else limits.allow,
            words=frozenset(words),
        )


def _is_among(source: str, sources: tuple[str, ...]) -> bool:
    if source in sources or source == CLUSTER_SOURCE:
        return source in sources
    network = ip_network(source)
    others = (ip_network(one) for one in sources if one != CLUSTER_SOURCE)
    return any(network[0] in other and network[-1] in other for other in others)

"""Finds the services of its stack that a service *calls*: it has their address in a *setting*.

A setting is a variable, or the command together with the health check. An address counts if the
cluster's DNS would answer it for that service (`cluster.network.names.dns_records`). Only names
that are made of a task's or a container's ID, or depend on the node, are left out, as no spec tells
them. `service_needs` and `twins` draw the conclusions.
"""

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Set
from functools import cached_property
from itertools import accumulate, islice
from typing import Final, NamedTuple

from cluster.model.abort_flag import abort_if_asked
from cluster.model.networks.network import Network
from cluster.model.networks.network_view import SEARCH_DOMAIN, TASKS_PREFIX
from cluster.model.services.container import ContainerSpec
from cluster.model.services.service import NetworkAttachmentConfig, Service
from cluster.model.stack import stack_of
from cluster.model.tasks.host_names import names_of_only_replica, names_of_slot
from cluster.model.tasks.volume_mounts import lasting_name
from cluster.store.table import Table

COMMAND: Final = ""
"""The name of the setting that is no variable."""

MAX_NAMESAKES: Final = 32
"""So many services count under one alias, and so many replicas of a service under their own names.

Without a limit, the work could grow with the square of a compose file's size.
"""

_NAME: Final = r"([\w.-]{1,255})"
_LIST: Final = r"(\w[\w.:,-]*+)"
_KEY: Final = (
    r"(?:host|hostname|servers?|addrs?|address|addresses|nodes|peers|seeds|join|replicaof|slaveof"
    r"|hosts(?<!allowed_hosts)(?<!trusted_hosts))"  # a server's own names are no addresses
)
_ADDRESSES: Final = (
    re.compile(rf"(?://|@){_NAME}(?::\d+)?(?![\w.:@-])"),  # in a URL, but not as its user
    re.compile(r"(?://|@)([\w.:-]++,[\w.:,-]++)(?!@)"),  # gcomm://db1,db2
    re.compile(rf"(?<![\w.-]){_NAME}:\d{{2,5}}(?![\w@])"),
    re.compile(rf"{_KEY}=[\"']?(?={_LIST})"),
    re.compile(rf"-(?<!\S-)(?:h|[\w-]{{0,40}}{_KEY})\s+{_LIST}"),  # --replicaof db 6379
)


class Call(NamedTuple):
    """The settings that have an address of a service, and the replicas that they name singly."""

    settings: set[str]
    slots: set[int]


class _Bearer(NamedTuple):
    """A service that has a name; with `slots`, that is the name of these replicas."""

    service: str
    slots: range = range(0)


_Names = defaultdict[str, dict[str, list[_Bearer]]]
"""The bearers of each name, by the ID of the network."""


class _Directory(NamedTuple):
    """The names of a stack; those of services take precedence over those of containers."""

    of_services: _Names
    of_containers: _Names
    networks: dict[str, str]  # the IDs by name


class StackCalls:
    """The calls among the services of one stack; each answer is computed when it is needed."""

    def __init__(self, services: Iterable[Service], networks: Table[Network]) -> None:
        self.services: Final = {service.spec.name: service for service in services}
        self._networks = networks
        self._calls: dict[str, Mapping[str, Call]] = {}

    def of(self, name: str) -> Mapping[str, Call]:
        """Return the services that a service calls, by name; it may call itself."""
        if name not in self._calls:
            self._calls[name] = self._find(self.services[name]) if name in self.services else {}
        return self._calls[name]

    def _find(self, service: Service) -> Mapping[str, Call]:
        networks = {network.target for network in _networks_of(service)}
        calls: defaultdict[str, Call] = defaultdict(lambda: Call(set(), set()))
        for setting, host in _addresses_in(service.spec.task_template.container):
            for bearer in self._look_up(host, service.spec.name, networks):
                calls[bearer.service].settings.add(setting)
                calls[bearer.service].slots.update(bearer.slots)
        return dict(calls)

    def _look_up(self, host: str, client: str, networks: Set[str]) -> list[_Bearer]:
        directory = self._directory
        host = host.removesuffix(".").removesuffix(f".{SEARCH_DOMAIN}")
        readings = [(host, networks)]
        for dot in re.finditer(r"\.", host):
            network = directory.networks.get(host[dot.end() :])
            if network is not None and network in networks:
                readings.append((host[: dot.start()], {network}))
        for name, searched in readings:
            if bearers := _bearers(directory.of_services, name, searched):
                return bearers
            if bearers := _bearers(directory.of_containers, name, searched):
                # A container finds itself under its host name, even if another has that too.
                return [bearer for bearer in bearers if bearer.service == client] or bearers
        return []

    @cached_property
    def _directory(self) -> _Directory:
        directory = _Directory(defaultdict(dict), defaultdict(dict), {})
        for service in self.services.values():
            for joined in _networks_of(service):
                for name, bearer in _names_of_service(service, joined):
                    directory.of_services[name.lower()].setdefault(joined.target, []).append(bearer)
                for name, bearer in _names_of_containers(service, joined):
                    by_network = directory.of_containers[name.lower()]
                    by_network.setdefault(joined.target, []).append(bearer)
                if network := self._networks.get(joined.target):
                    directory.networks[network.spec.name.lower()] = network.id
        return directory


def _networks_of(service: Service) -> tuple[NetworkAttachmentConfig, ...]:
    """Return a service's networks. Those without any count as sharing one, as do those on the host.

    They have no DNS of the cluster, but may know each other's names from ``extra_hosts``.
    """
    return service.spec.task_template.networks or (NetworkAttachmentConfig(),)


def _addresses_in(container: ContainerSpec) -> Iterator[tuple[str, str]]:
    """Yield each word that stands where a host would, in lower case, after its setting's name."""
    abort_if_asked()
    check = container.health_check.test if container.health_check else ()
    command = "\n".join((*container.command, *container.args, *check))
    settings = [setting.lower() for setting in (*container.env, command)]
    ends = list(accumulate(len(setting) + 1 for setting in settings))
    text = "\n".join(settings)
    for match in (match for address in _ADDRESSES for match in address.finditer(text)):
        number = bisect_right(ends, match.start(1))
        name = container.env[number].partition("=")[0] if number < len(container.env) else COMMAND
        yield from ((name, address.partition(":")[0][:255]) for address in match[1].split(","))


def _bearers(names: _Names, name: str, networks: Set[str]) -> list[_Bearer]:
    by_network = names.get(name, {})
    shared = sorted(by_network.keys() & networks)
    return list(islice((one for network in shared for one in by_network[network]), MAX_NAMESAKES))


def _names_of_service(
    service: Service, joined: NetworkAttachmentConfig
) -> Iterator[tuple[str, _Bearer]]:
    """Yield the names of a service; ``container_name`` and ``links`` have become aliases."""
    own = service.spec.name
    short = own.removeprefix(f"{stack_of(service.spec.labels)}_")
    for name in dict.fromkeys((own, short, *joined.aliases)):
        yield name, _Bearer(own)
        yield TASKS_PREFIX + name, _Bearer(own, _slots_of(service))


def _names_of_containers(
    service: Service, joined: NetworkAttachmentConfig
) -> Iterator[tuple[str, _Bearer]]:
    abort_if_asked()
    spec = service.spec
    for name in names_of_only_replica(spec, joined.target):
        yield name, _Bearer(spec.name)
    template = spec.task_template.container.hostname
    for slot in _slots_of(service):
        replica = _Bearer(spec.name, range(slot, slot + 1))
        yield from ((name, replica) for name in names_of_slot(spec, slot))
        hostname = lasting_name(
            template, slot=slot, service_id=service.id, service_name=spec.name, labels=spec.labels
        )
        if hostname is not None and hostname.name:
            yield hostname.name, replica if hostname.is_of_slot else _Bearer(spec.name)


def _slots_of(service: Service) -> range:
    return range(1, 1 + min(max(service.spec.replicas_when_started, 1), MAX_NAMESAKES))

"""Says which published ports are a database's own, and whether their user has made a choice.

A *choice* says who may reach a port: an address such as ``0.0.0.0``, ``x-allow``, or a place in
`PUBLIC_PORTS_LABEL`. A database's port without one is *undecided*, and the managers close it to all
but the cluster (`cluster.commands.limited_ports`). `databases` recognizes the servers.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from stack.engine_api.databases import is_database
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.well_known import PUBLIC_PORTS_LABEL

_MEMCACHED_PORT: Final = 11211
"""The only one that also serves data over UDP."""

_WELL_KNOWN: Final = frozenset((
    1433,  # SQL Server
    1521,  # Oracle
    2379, 2380,  # etcd
    3306, 33060,  # MySQL and MariaDB
    5432,  # PostgreSQL
    5984,  # CouchDB
    6379, 26379,  # Redis and its kin
    7687,  # Neo4j
    9042,  # Cassandra
    9200, 9300,  # Elasticsearch and OpenSearch
    _MEMCACHED_PORT,
    26257,  # CockroachDB
    27017, 27018, 27019,  # MongoDB
))  # fmt: skip
"""The container ports that are a database's, whatever the image is."""

_OF_IMAGES: Final = {
    "arangodb": (8529,),
    "clickhouse": (8123, 8443, 9000, 9004, 9005, 9009, 9440),
    "influxdb": (8086, 8181),
    "meilisearch": (7700,),
    "neo4j": (7473, 7474),
    "qdrant": (6333, 6334),
    "rethinkdb": (28015, 29015),
    "surrealdb": (8000,),
    "typesense": (8108,),
}
"""Ports that other programs use too, by a word in the name of a database's image."""

_PORT_VARIABLES: Final = frozenset((
    "MARIADB_PORT_NUMBER", "MONGODB_PORT_NUMBER", "MSSQL_TCP_PORT", "MYSQL_PORT_NUMBER",
    "MYSQL_TCP_PORT", "PGPORT", "POSTGRESQL_PORT_NUMBER", "REDIS_PORT_NUMBER",
    "VALKEY_PORT_NUMBER", "http.port",
))  # fmt: skip
"""The variables that move a server to another port."""

_PORT_OPTION: Final = r"(?:^|\s)(?:-[pP] ?|--(?:tls-)?port[ =]|-c ?port=)([0-9]{1,5})\b"


class PortNumbers(NamedTuple):
    """A published port; `published` is 0 if the cluster or the engine chooses the number."""

    target: int
    published: int
    protocol: str

    @property
    def name(self) -> str:
        """The number by which ``--accept`` and `PUBLIC_PORTS_LABEL` know it."""
        return str(self.published or self.target)


class Program(NamedTuple):
    """What a container runs; `command` has entrypoint and arguments, `environment` NAME=VALUE."""

    image: str
    command: Sequence[str] = ()
    environment: Sequence[str] = ()
    is_database: bool = False  # the managers know so, also by its data


def undecided_ports(
    ports: Iterable[tuple[int, int, str]], labels: Mapping[str, str], program: Program
) -> list[PortNumbers]:
    """Return the database's own ports without a choice, among those of a service with `labels`."""
    settings = port_settings_of(labels)
    chosen = {(one.target, one.published, one.protocol) for one in settings if one.host_ips}
    unchosen = (PortNumbers(*port) for port in ports if port not in chosen)
    served = served_ports(program)
    own = (port for port in unchosen if (port.target, port.protocol) in served)
    return [port for port in own if not is_labelled_public(port, labels)]


def is_database_port(target: int, protocol: str, program: Program) -> bool:
    """Whether a database serves its data on this port of a container."""
    return (target, protocol) in served_ports(program)


def served_ports(program: Program) -> set[tuple[int, str]]:
    """Return the numbers and protocols of a container's ports that count as a database's own."""
    of_tcp = {(number, "tcp") for number in _WELL_KNOWN | _special_ports(program)}
    return of_tcp | {(_MEMCACHED_PORT, "udp")}


def is_labelled_public(port: PortNumbers, labels: Mapping[str, str]) -> bool:
    """Whether a service's `PUBLIC_PORTS_LABEL` lists a port, as ``5432`` or ``5432/tcp``."""
    listed = labels.get(PUBLIC_PORTS_LABEL, "").replace(",", " ").split()
    return port.name in listed or f"{port.name}/{port.protocol}" in listed


def _special_ports(program: Program) -> set[int]:
    """Return the ports besides the well-known ones on which a program serves a database."""
    ports: set[int] = set()
    # In an image that has a database among other programs, these may be the ports of a site.
    is_server = is_database(program.image, program.command)
    if is_server:
        name = program.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        ports.update(port for word, own in _OF_IMAGES.items() if word in name for port in own)
        ports.update(map(int, re.findall(_PORT_OPTION, " ".join(program.command))))
    if is_server or program.is_database:
        for assignment in program.environment:
            variable, _, value = assignment.partition("=")
            if variable in _PORT_VARIABLES and re.fullmatch("[0-9]{1,5}", value):
                ports.add(int(value))
    return ports

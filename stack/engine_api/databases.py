"""Recognizes a database, for all rules of the client and the managers that treat one specially.

`cluster.locality.databases` asks here for a service of the cluster.
"""

from collections.abc import Sequence
from typing import Final

_IMAGES: Final = frozenset((
    "cassandra", "clickhouse-server", "elasticsearch", "mariadb", "mongo", "mysql", "mysql-server",
    "neo4j", "opensearch", "percona", "pgvector", "postgis", "postgres", "postgresql", "redis",
    "timescaledb", "valkey",
))  # fmt: skip


def is_database(image: str, command: Sequence[str] = ()) -> bool:  # noqa: ARG001
    """Whether a container runs the server of a database; `command` has entrypoint and arguments."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0] in _IMAGES

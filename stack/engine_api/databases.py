"""Recognizes a database, for all rules of the client and the managers that treat one specially.

A database here is a server that keeps its own files, such as PostgreSQL or Redis; SQLite is none.
`is_database` goes by a container's image and command, and `has_database_files` by a directory.
`cluster.locality.databases` combines the two for a service of the cluster. `is_cache` picks out the
few servers whose files may be given up.
"""

import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal

Role = Literal["server", "client", "unknown"]

_IMAGES: Final = frozenset((
    "postgres", "postgresql", "postgresql-repmgr", "postgis", "pgvector", "pgvecto-rs",
    "vchord-postgres", "pgautoupgrade", "timescaledb", "timescaledb-ha", "citus", "paradedb",
    "spilo", "cockroach", "yugabyte",
    "mysql", "mysql-server", "mariadb", "mariadb-galera", "percona", "percona-server",
    "percona-xtradb-cluster",
    "mssql/server", "mssql/rhel/server", "mssql-server-linux", "azure-sql-edge", "oracle-xe",
    "oracle-free", "firebird",
    "mongo", "mongodb", "mongodb-community-server", "mongodb-enterprise-server",
    "percona-server-mongodb", "couchdb", "couchbase", "couchbase/server", "rethinkdb", "arangodb",
    "surrealdb", "neo4j", "cassandra", "scylla",
    "redis", "redis-cluster", "redis-stack", "redis-stack-server", "valkey", "valkey-cluster",
    "valkey-bundle", "keydb", "redict", "dragonflydb/dragonfly", "kvrocks", "memcached", "etcd",
    "elasticsearch", "elasticsearch-oss", "opensearch", "clickhouse", "clickhouse-server",
    "influxdb", "questdb",
))  # fmt: skip
"""The last parts of the names of images, whoever publishes them."""

_REDIS_IMAGES: Final = frozenset((
    "redis", "redis-stack", "redis-stack-server", "valkey", "valkey-bundle", "keydb", "redict",
    "dragonflydb/dragonfly",
))  # fmt: skip
REDIS_SERVERS: Final = frozenset((
    "redis-server", "redis-stack-server", "valkey-server", "keydb-server", "redict-server",
    "dragonfly",
))  # fmt: skip
"""The programs of Redis and its kin, which have their data in memory and save it now and then."""

_CACHE_IMAGES: Final = _REDIS_IMAGES | {"memcached"}
_CACHE_SERVERS: Final = REDIS_SERVERS | {"memcached"}

_VERSION_ENDING: Final = re.compile(r"-?[0-9]{1,4}(-c[0-9]{1,2}s)?$")  # as in postgresql-16-c9s

_SERVERS: Final = frozenset((
    "postgres", "postmaster", "pg_ctl", "pg_ctlcluster", "pg_autoctl", "patroni", "mysqld",
    "mysqld_safe", "mariadbd", "mariadbd-safe", "sqlservr", "mongod", "couchdb", "neo4j",
    "cassandra",
    "redis-server", "redis-stack-server", "valkey-server", "keydb-server", "redict-server",
    "dragonfly", "memcached", "etcd", "elasticsearch", "opensearch", "clickhouse-server", "influxd",
))  # fmt: skip
_CLIENT: Final = re.compile(
    r"psql|pg_\w+|pgbench|(create|drop|vacuum|reindex)(db|user)|mysql\w*|mariadb(-\w+)?|sqlcmd"
    r"|mongo\w*|\w+-(cli|benchmark|sentinel|client|shell|admin)|etcd[cu]tl|cqlsh|nodetool|influx"
    r"|elasticsearch-.*|curl|wget|tar|rsync|restic|wal-g|init|sql|client"
    r"|.*(backup|dump|restore|cron|migrat|seed).*"
)
_TOOL_IMAGE: Final = re.compile(
    r"backup|backrest|barman|dump|restic|borg|kopia|duplica|rclone|rsync|wal-g|exporter|cron"
    r"|filebrowser|syncthing|^(alpine|busybox)$"
)
_SHELLS: Final = frozenset(("sh", "bash", "ash", "dash"))
_WRAPPERS: Final = _SHELLS | frozenset((
    "exec", "env", "nice", "numactl", "tini", "dumb-init", "/init", "if", "then", "else", "elif",
    "while", "until", "do", "!", "cockroach", "clickhouse",
))  # fmt: skip
"""Words that are followed by the name of what runs."""

_USER_SWITCHES: Final = frozenset(("gosu", "su-exec", "su"))  # a user's name comes first
_CHORES: Final = frozenset((
    "sleep", "tail", "true", "false", ":", "echo", "printf", "cat", "cp", "mv", "rm", "mkdir",
    "chown", "chmod", "touch", "find", "sed", "date", "cd", "set", "export", "trap", "wait", "exit",
    "test", "[", "for", "done", "fi",
))  # fmt: skip
_START_SCRIPT: Final = re.compile(r".*entrypoint.*|run\.sh|start\.sh")
_ONLY_PRINTING: Final = frozenset(("--version", "-V", "--help", "-?"))
_COMMAND_END: Final = re.compile(r"[;&|\n()`]")
_QUOTES: Final = re.compile("[\"']")

_SERVERS_DIRECTORY: Final = re.compile(
    r"/var/lib/(postgresql(/data|/\d+/\w+)?|pgsql/data|mysql|mongodb|redis|clickhouse|cassandra)"
    r"|/data/db|/var/opt/mssql|/usr/share/(elastic|open)search/data"
)

_MARKERS: Final = (
    {"PG_VERSION"},
    {"ibdata1"},
    {"aria_log_control"},
    {"WiredTiger"},
    {"master.mdf"},
    {"_dbs.couch"},
    {"neostore"},
    {"influxd.bolt"},
    {"COCKROACHDB_VERSION"},
    {"node.lock", "_state"},  # Elasticsearch and OpenSearch
    {"commitlog", "saved_caches"},  # Cassandra
    {"metadata", "store", "uuid"},  # ClickHouse
    {"snap", "wal"},  # etcd
)
"""A directory with all names of one of these sets belongs to a server."""

_OF_REDIS: Final = frozenset({"dump.rdb", "appendonly.aof", "appendonlydir"})
_STARTS_BESIDE_REDIS: Final = ("temp-", "lost+found", ".")
_ENDINGS_BESIDE_REDIS: Final = (".conf", ".acl", ".log", ".pid")


def is_database(image: str, command: Sequence[str] = ()) -> bool:
    """Whether a container runs the server of a database; `command` has entrypoint and arguments."""
    return role_of(image, command) == "server"


def role_of(image: str, command: Sequence[str] = ()) -> Role:
    """Return whether a container is a database's server, or is known to be none.

    A database's image runs its server unless the command shows otherwise, since a script of unknown
    purpose mostly prepares something and then starts the server.
    """
    parts = _name_parts(image)
    programs = list(_programs(command))
    if "--sentinel" in " ".join(command).split():  # it only watches servers of Redis
        return "client"
    if not _SERVERS.isdisjoint(programs):
        return "server"
    is_bare_shell = posixpath.basename(" ".join(command)) in _SHELLS and len(command) == 1
    is_idle = _CHORES.issuperset(programs) if programs else is_bare_shell
    if is_idle or _TOOL_IMAGE.search(parts[-1]) or _is_client(programs):
        return "client"
    return "unknown" if _IMAGES.isdisjoint(_endings(parts)) else "server"


def is_cache(image: str, command: Sequence[str] = ()) -> bool:
    """Whether a container is Redis, Memcached or one of their kin, and nothing besides.

    These write files unasked, even where their users count on nothing but memory.
    """
    if not _CACHE_IMAGES.isdisjoint(_endings(_name_parts(image))):
        return True
    programs = set(_programs(command)) - _CHORES
    return bool(programs) and programs <= _CACHE_SERVERS


def is_redis(image: str, command: Sequence[str] = ()) -> bool:
    """Whether a container runs one of the `REDIS_SERVERS`, whose data may be in no file yet."""
    has_image = not _REDIS_IMAGES.isdisjoint(_endings(_name_parts(image)))
    has_server = has_image or not REDIS_SERVERS.isdisjoint(_programs(command))
    return has_server and is_database(image, command)


def names_server(command: Sequence[str]) -> bool:
    """Whether a command in a database's image certainly starts the server.

    It then has the server's name, or only options, which the image's entrypoint passes on.
    """
    if not command or not _ONLY_PRINTING.isdisjoint(command):
        return False
    return command[0].startswith("-") or not _SERVERS.isdisjoint(_programs(command))


def is_servers_directory(path: str) -> bool:
    """Whether a normal path in a container is where the image of a database keeps its files."""
    return bool(_SERVERS_DIRECTORY.fullmatch(path))


def has_database_files(names: Iterable[str]) -> bool:
    """Whether the names in one directory are those of a server's data."""
    present = set(names)
    return any(marker <= present for marker in _MARKERS) or has_only_redis_files(present)


def has_only_redis_files(names: Iterable[str]) -> bool:
    """Whether a directory is that of Redis, which also leaves a dump wherever it was started."""
    present = set(names)
    others = present - _OF_REDIS
    unknown = (one for one in others if not one.startswith(_STARTS_BESIDE_REDIS))
    return others != present and all(one.endswith(_ENDINGS_BESIDE_REDIS) for one in unknown)


def _name_parts(image: str) -> list[str]:
    """Return the parts of an image's name, without its tag, digest and version."""
    *path, last = image.partition("@")[0].split("/")
    return [*path, _VERSION_ENDING.sub("", last.partition(":")[0])]


def _endings(parts: Sequence[str]) -> Iterator[str]:
    """Yield an image's whole name, and each shorter one that lacks some of its first parts."""
    return ("/".join(parts[start:]) for start in range(len(parts)))


def _programs(command: Sequence[str]) -> Iterator[str]:
    """Yield the names of the programs that a command runs, also those in the script of a shell."""
    script = _QUOTES.sub("", " ".join(command)).replace("\\\n", " ")
    lines = _COMMAND_END.split(script)
    if _SHELLS.isdisjoint(map(posixpath.basename, lines[0].split())):
        del lines[1:]  # a server's option may hold a script, as archive_command does
    for line in lines:
        if program := _program_of(line.split()):
            yield program


def _program_of(words: Sequence[str]) -> str:
    """Return the program of a simple command; "" if it has only options for the image's own."""
    if not words or words[0].startswith(("-", "#")) or words[0].isdigit():  # as after 2>&
        return ""
    entrypoint = ""
    is_user = False
    for word in words:
        name = posixpath.basename(word)
        if word.startswith("-") and entrypoint:
            break
        if word.startswith("-") or "=" in word or not _WRAPPERS.isdisjoint((name, word)):
            continue
        if is_user or name in _USER_SWITCHES:
            is_user = not is_user
        elif "entrypoint" in name and not _CLIENT.fullmatch(name):
            entrypoint = name
        else:
            return name
    return entrypoint


def _is_client(programs: Sequence[str]) -> bool:
    """Whether a command runs a client, other than to prepare the start of the image's server."""
    if not any(map(_CLIENT.fullmatch, programs)):
        return False
    return bool(_CLIENT.fullmatch(programs[-1])) or not _START_SCRIPT.fullmatch(programs[-1])

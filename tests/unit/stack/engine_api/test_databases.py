"""A database's server is told from its clients and tools, by image, command and files."""

import shlex

import pytest

from stack.engine_api.databases import has_database_files, is_cache, is_database


@pytest.mark.parametrize(
    "image",
    [
        "postgres",
        "docker.io/library/redis:7-alpine@sha256:00",
        "registry.example:5000/mariadb:11",
        "bitnami/postgresql:16",
        "pgvector/pgvector:pg17",
        "ghcr.io/immich-app/postgres:14-vectorchord0.4.3",
        "mcr.microsoft.com/mssql/server:2022-latest",
        "quay.io/coreos/etcd:v3.5",
        "quay.io/sclorg/postgresql-16-c9s",
        "docker.dragonflydb.io/dragonflydb/dragonfly",
        "memcached",
        "neo4j:5",
    ],
)
def test_the_image_of_a_server(image: str) -> None:
    assert is_database(image)


@pytest.mark.parametrize(
    "image",
    [
        "prometheuscommunity/postgres-exporter",
        "prodrigestivill/postgres-backup-local",
        "postgrest/postgrest",
        "mongo-express",
        "redis/redisinsight",
        "dpage/pgadmin4",
        "vaultwarden/server",
        "postgres:5000/web",
        "",
    ],
)
def test_the_image_of_something_else(image: str) -> None:
    assert not is_database(image)


@pytest.mark.parametrize(
    "command",
    [
        "postgres -c max_connections=200",
        "-c 'archive_command=test ! -f /wal/%f && wal-g wal-push %p'",
        "docker-entrypoint.sh -c 'archive_command=true && rsync %p /wal'",
        "--character-set-server=utf8mb4",
        "sh -c 'redis-server --requirepass $PASSWORD'",
        "bash -c 'until pg_basebackup -h db; do sleep 1; done; exec gosu postgres postgres'",
        "bash -c 'pg_isready -h db && exec /usr/local/bin/docker-entrypoint.sh -c fsync=on'",
        "sh -c 'chown -R postgres /data; /custom.sh'",
        "/opt/bitnami/scripts/postgresql/run.sh",
        "/init",
        "start-single-node --insecure",
    ],
)
def test_the_command_of_a_server(command: str) -> None:
    assert is_database("postgres", shlex.split(command))


@pytest.mark.parametrize(
    "command",
    [
        "pg_dump -U postgres postgres",
        "redis-cli -h redis monitor",
        "sleep infinity",
        "tail -f /dev/null",
        "bash",
        "gosu postgres psql",
        "docker-entrypoint.sh mysql -h db",
        "sh -c 'while true; do PGUSER=postgres pg_dump -h db | gzip > /b/d 2>&1; sleep 1d; done'",
        "sh -c 'chown postgres /data'",
        "crond -f",
        "bash /scripts/backup.sh",
        "/backup-entrypoint.sh",
        "redis-server /etc/sentinel.conf --sentinel",
    ],
)
def test_the_command_of_a_client(command: str) -> None:
    assert not is_database("postgres", shlex.split(command))


def test_a_server_in_an_image_of_another_name_is_known_by_its_command() -> None:
    assert is_database("shop-db", ["postgres", "-c", "fsync=on"])
    assert not is_database("shop-web", ["wait-for", "postgres", "--", "serve"])


@pytest.mark.parametrize(
    ("names", "is_of_server"),
    [
        ("PG_VERSION base global", True),
        ("ibdata1 mysql", True),
        ("dump.rdb appendonlydir lost+found", True),
        ("dump.rdb Gemfile app", False),
        ("db.sqlite3 db.sqlite3-wal", False),
        ("redis.conf", False),
        ("", False),
    ],
)
def test_the_files_of_a_server(names: str, is_of_server: bool) -> None:
    assert has_database_files(names.split()) == is_of_server


@pytest.mark.parametrize(
    ("image", "command", "expected"),
    [
        ("docker.io/library/redis:7-alpine@sha256:00", "", True),
        ("bitnami/valkey:8", "--appendonly yes", True),
        ("docker.dragonflydb.io/dragonflydb/dragonfly", "", True),
        ("memcached", "", True),
        ("shop/sessions", "sh -c 'mkdir -p /data; exec redis-server'", True),
        ("shop/all-in-one", "sh -c 'redis-server & exec app'", False),
        ("shop/redis-backup", "", False),
        ("bitnami/redis-cluster", "", False),
        ("apache/kvrocks", "", False),
        ("postgres", "", False),
    ],
)
def test_only_redis_and_its_kin_are_caches(image: str, command: str, *, expected: bool) -> None:
    assert is_cache(image, shlex.split(command)) == expected

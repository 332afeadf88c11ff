"""PostgreSQL and Redis as services of a `Checkout`, in images that start like the official ones."""

import shlex
from typing import Any

from tools.lab.cluster import wait_for
from tools.workloads.checkouts import Checkout, Json

POSTGRES_IMAGE = "stackyard/notes-postgres:1"
REDIS_IMAGE = "stackyard/official-redis:1"
PGDATA = "/var/lib/postgresql/data"
PASSWORD = "for-the-test"
ACCOUNT = {"POSTGRES_USER": "app", "POSTGRES_DB": "app", "POSTGRES_PASSWORD": PASSWORD}
# Only the real server listens on TCP, and not the one that sets the database up.
PSQL = (
    f"PGPASSWORD={PASSWORD} /usr/lib/postgresql/*/bin/psql -h 127.0.0.1 -U app -qAt"
    " -v ON_ERROR_STOP=1"
)
TABLE = "create table if not exists items (id serial);"


def postgres(*volumes: str | Json, **deploy: Any) -> Json:
    """The service, without a network."""
    return {**_service(POSTGRES_IMAGE, volumes, deploy), "environment": {**ACCOUNT}}


def redis(*volumes: str | Json, **deploy: Any) -> Json:
    """The service, without a network; it logs each write before it answers."""
    command = "redis-server --appendonly yes --appendfsync always"
    return {**_service(REDIS_IMAGE, volumes, deploy), "command": command}


def sql(project: Checkout, statements: str, service: str = "db") -> str:
    """Run statements as soon as PostgreSQL serves."""
    wait_for("PostgreSQL to serve", lambda: project.inside(service, f"{PSQL} -c 'select 1'"))
    return project.inside(service, f"{PSQL} -c {shlex.quote(statements)}")


def add_rows(project: Checkout, count: int, service: str = "db") -> None:
    sql(project, f"{TABLE} insert into items select from generate_series(1, {count})", service)


def rows(project: Checkout, service: str = "db") -> int:
    return int(sql(project, f"{TABLE} select count(*) from items", service))


def add_keys(project: Checkout, count: int, service: str = "cache") -> None:
    first = keys(project, service)
    loop = f"for n = {first + 1}, {first + count} do redis.call('set', 'key' .. n, n) end"
    project.inside(service, f"redis-cli -e eval {shlex.quote(loop)} 0")


def keys(project: Checkout, service: str = "cache") -> int:
    """Count the keys as soon as Redis has loaded them."""
    return int(wait_for("Redis to serve", lambda: project.inside(service, "redis-cli -e dbsize")))


def _service(image: str, volumes: tuple[str | Json, ...], deploy: Json) -> Json:
    policy = {"condition": "any", "delay": "1s"}
    return {
        "image": image,
        "network_mode": "none",
        "volumes": [*volumes],
        "deploy": {"restart_policy": policy, **deploy},
    }

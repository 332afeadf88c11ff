"""Writes the site's project, which is the same for Compose and for the cluster.

A *form* is a way to write its compose file. The plain one has one replica and no health check, and
the other follows the guide's production checklist.
"""

import json
import shutil
from pathlib import Path
from typing import Any, NamedTuple

from tools.visitors.times import Times
from tools.workloads.real_databases import ACCOUNT, PASSWORD, PGDATA, POSTGRES_IMAGE

Json = dict[str, Any]

FORMS = ("plain", "guide")
IMAGE_SET = "guestbook"
WEB_PORT = 8000
CAPACITY_PER_S = 6
"""All replicas together serve so many requests, in either form."""
IMPORTED_ORDERS = ("first", "last")

_GUIDE_REPLICAS = 3
_DATABASE_CHECK = "pg_isready -h 127.0.0.1"
_WEB_CHECK = f"wget -qO /dev/null http://127.0.0.1:{WEB_PORT}/"
_INIT = """\
create table orders (name text);
insert into orders values ('first');
select pg_sleep({import_s});
insert into orders values ('last');
"""
# PostgreSQL leaves this file behind when it crashes. An interrupted recovery begins again.
_RECOVER = (
    "if [ -e $$PGDATA/postmaster.pid ]; then sleep {recovery_s}; fi;"
    " exec database-entrypoint postgres"
)


class Release(NamedTuple):
    """A version of the project. Each answer of the site carries its `name`.

    With `uploads_check_s`, the web server has a volume with backups, and a check of that interval.
    With `has_uploads`, it has only the volume. Its database driver gives up after
    `database_limit_s`. With `obeys_labels`, a service avoids the nodes with its `barring_label`.
    """

    name: str = "1"
    listens: bool = True
    crashes: bool = False
    import_s: int = 0
    recovery_s: int = 0
    uploads_check_s: int = 0
    has_uploads: bool = False
    database_limit_s: int = 3
    failover_after: str = "2m"
    obeys_labels: bool = False


def write_project(directory: Path, form: str, domain: str, release: Release, times: Times) -> None:
    """Write the compose file, and the files that it names."""
    web = _web(domain, release, times)
    db = _database(release, times)
    file = {
        "services": {"web": web, "db": db},
        "configs": {"server": {"file": "web.py"}, "init": {"file": "init.sql"}},
        "volumes": {"data": {}},
    }
    if form == "guide":
        _follow_guide(file, release, times)
    if release.obeys_labels:
        _add_constraints(file)
    if release.has_uploads or release.uploads_check_s:
        _add_uploads(file)
    if release.uploads_check_s:
        _add_checks_and_backups(file, release, times)
    shutil.copy(Path(__file__).with_name("web.py"), directory)
    (directory / "init.sql").write_text(_INIT.format(import_s=release.import_s))
    (directory / "compose.yaml").write_text(json.dumps(file, indent=1))


def barring_label(service: str) -> str:
    """Return the label that keeps a service off a node."""
    return f"no-{service}"


def _web(domain: str, release: Release, times: Times) -> Json:
    day_s = 86_400
    return {
        "image": "stackyard/notes-python:1",
        "command": ["python3", "/web.py"],
        "configs": [{"source": "server", "target": "/web.py"}],
        "restart": "always",
        "depends_on": ["db"],
        "environment": {
            "CRASHES": "yes" if release.crashes else "",
            "DATABASE_URL": f"postgresql://app:{PASSWORD}@db/app",
            "DATABASE_LIMIT_S": str(release.database_limit_s),
            "RELEASE": release.name,
            "START_S": str(times.start_s if release.listens else day_s),
            "WORK_S": str(1 / CAPACITY_PER_S),
        },
        "x-stack": {"http": f"{domain}:{WEB_PORT}"},
    }


def _database(release: Release, times: Times) -> Json:
    db = {
        "image": POSTGRES_IMAGE,
        "restart": "always",
        "environment": ACCOUNT,
        "configs": [{"source": "init", "target": "/docker-entrypoint-initdb.d/init.sql"}],
        "volumes": [f"data:{PGDATA}"],
    }
    if release.recovery_s:
        db["entrypoint"] = ["sh", "-c", _RECOVER.format(recovery_s=release.recovery_s)]
    if release.import_s or release.recovery_s:  # in either form, these have a check to outlast
        db["healthcheck"] = _check(_DATABASE_CHECK, times)
    return db


def _follow_guide(file: Json, release: Release, times: Times) -> None:
    web = file["services"]["web"]
    db = file["services"]["db"]
    limits = {"resources": {"limits": {"memory": "256M"}}}
    web["healthcheck"] = _check(_WEB_CHECK, times)
    web["depends_on"] = {"db": {"condition": "service_healthy"}}
    web["deploy"] = {"replicas": _GUIDE_REPLICAS} | limits
    web["environment"]["WORK_S"] = str(_GUIDE_REPLICAS / CAPACITY_PER_S)
    db.setdefault("healthcheck", _check(_DATABASE_CHECK, times) | {"start_period": "2m"})
    db["deploy"] = limits
    backups = {
        "backups": 1,
        "every": "5m",
        "before_deploy": True,
        "failover_after": release.failover_after,
    }
    file["x-stack"] = {"volumes": backups}


def _add_constraints(file: Json) -> None:
    for name, service in file["services"].items():
        placement = {"constraints": [f"node.labels.{barring_label(name)} != true"]}
        service["deploy"] = service.get("deploy", {}) | {"placement": placement}


def _add_uploads(file: Json) -> None:
    web = file["services"]["web"]
    web["volumes"] = ["uploads:/tmp"]
    web["environment"]["UPLOADS"] = "/tmp"
    file["volumes"]["uploads"] = {"x-stack": {"shared": True}}


def _add_checks_and_backups(file: Json, release: Release, times: Times) -> None:
    web = file["services"]["web"]
    web["healthcheck"] = _check(_WEB_CHECK, times) | {"interval": f"{release.uploads_check_s}s"}
    file["services"]["db"].setdefault("healthcheck", _check(_DATABASE_CHECK, times))
    file.setdefault("x-stack", {"volumes": {"backups": 1}})


def _check(command: str, times: Times) -> Json:
    return {
        "test": command,
        "interval": f"{times.check_s}s",
        "timeout": f"{times.check_s}s",
        "start_period": f"{times.start_period_s}s",
    }

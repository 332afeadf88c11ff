"""`scripts/soak initdb`: no dependent starts while PostgreSQL runs its init scripts."""

import argparse
import itertools
import sys
import tempfile
from pathlib import Path
from typing import Any

from tools.lab.cluster import Cluster, three_hosts
from tools.lab.ending import until_signal
from tools.lab.engine import image_archive

STORAGES = ("named", "anonymous", "bind", "tmpfs", "leftovers", "none")
"""With "leftovers" the directory is not empty, as after a first start that was interrupted."""

_IMAGE = "stackyard/recipe-postgres:1"
_INIT = "select pg_sleep(5); create table last_of_init ();"


def first_start(cluster: Cluster, host: int, name: str, storage: str, interval_s: int) -> None:
    """Deploy a new database, and a dependent that has one try to read what the init script made."""
    with tempfile.TemporaryDirectory(prefix="sy-initdb-") as directory:
        Path(directory).chmod(0o755)
        if storage == "leftovers":
            (Path(directory) / "left").touch()
        bind = {"type": "bind", "source": directory}
        mount = {
            "named": {"type": "volume", "source": "data"},
            "anonymous": {"type": "volume"},
            "tmpfs": {"type": "tmpfs"},
        }.get(storage, bind)
        both: dict[str, Any] = {
            "image": _IMAGE,
            "deploy": {
                "placement": {"constraints": [f"node.hostname==h{host}"]},
                "restart_policy": {"condition": "none"},
            },
        }
        db = both | {
            "entrypoint": ["sh", "-c", "mkdir -p $$PGDATA; exec database-entrypoint postgres"],
            "environment": {
                **dict.fromkeys(("POSTGRES_USER", "POSTGRES_DB", "POSTGRES_PASSWORD"), "app"),
                "PGDATA": "/storage/data",
            },
            "configs": [{"source": "init", "target": "/docker-entrypoint-initdb.d/a.sql"}],
            "volumes": [] if storage == "none" else [{**mount, "target": "/storage"}],
            "healthcheck": {
                "test": "pg_isready -U app",
                "interval": f"{interval_s}s",
                "retries": 99,
            },
        }
        dependent = both | {
            "command": ["psql", "postgresql://app:app@db", "-c", "table last_of_init"],
            "depends_on": {"db": {"condition": "service_healthy"}},
            "deploy": {**both["deploy"], "mode": "replicated-job"},
        }
        file = {
            "services": {"db": db, "dependent": dependent},
            "configs": {"init": {"content": _INIT}},
            "volumes": {"data": {}},
        }
        options = ("--stable", "0", "--resolve-image", "never")
        try:
            cluster.stack("deploy", "-c", cluster.compose_file(file), *options, name)
        finally:
            cluster.stack("rm", "--yes", name)


def main() -> int:
    """Run first starts on each kind of storage in turn, on both engines.

    The short interval lets the engine's own check meet the temporary server.
    """
    parser = argparse.ArgumentParser(prog="scripts/soak initdb", description=__doc__)
    parser.add_argument("--runs", type=int, default=20)
    options = parser.parse_args()
    failed = 0
    with three_hosts("initdb", "10.84.9.0/24", "newest,20.10") as cluster:
        cluster.restore()
        for host in (1, 2):
            cluster.lab.load_images(host, image_archive("databases"))
        cases = itertools.cycle(itertools.product(((1, 20), (2, 3), (2, 20), (1, 3)), STORAGES))
        for number, ((host, interval_s), storage) in enumerate(
            itertools.islice(cases, options.runs), 1
        ):
            result = "ok"
            try:
                first_start(cluster, host, f"run{number}", storage, interval_s)
            except AssertionError as error:
                result = str(error)
                failed = failed + 1
            case = f"Docker {cluster.lab.release(host)}, {storage}, interval {interval_s} s"
            print(f"{number}: {case}: {result}", flush=True)
    print(f"{failed} of {options.runs} runs failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(until_signal(main))

"""Moves running Compose projects to a cluster and back with `stack migrate`, on each engine.

"site" runs tests/e2e/migrate/test_migrate.py, for which scripts/test has only one engine. "projects" has
Docker Compose start each project of tools/workloads/compose_projects.txt and run its checks, which write
data. After the migration, and again after `--undo`, each service must still have its variables and
every line of the files that it mounts, including those that it wrote in the cluster. "applications" does
the same with the real programs of `scripts/soak applications`, whose clients write and read.
"""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tools.applications.catalogue import APPLICATIONS, Application
from tools.applications.migration import migrate_and_undo
from tools.lab.docker_release import VARIABLE
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError, run
from tools.workloads.compose_projects import Project, projects
from tools.workloads.compose_server import (
    COMPOSE_SERVICE,
    OLD_SERVER,
    ComposeProject,
    Json,
    Servers,
    compose_servers,
)
from tools.workloads.deploying_machines import IDLE, STAND_IN, stand_in_archive

PARTS = ("site", "projects", "applications")
SIDE_BY_SIDE = 4  # a migration mostly waits
_TOP = "/srv/projects"

# Prints each line of the small files below some paths, and a digest of each large file. A user
# other than root cannot read all of them, which is no failure.
_CONTENTS = """
find "$@" -follow -name .git -prune -o -type f -size -64k -exec grep -H '' {} + \\
    -o -type f -exec md5sum {} + 2>/dev/null | cat -v
env | grep -v '^HOSTNAME='
"""
_WRITE = """
for path; do
    if [ -d "$path" ]; then echo "$path" >>"$path/written-in-the-cluster" || true; fi
done 2>/dev/null
"""


def main() -> int:
    """Print a line for each project; the exit code says whether all have passed."""
    parser = argparse.ArgumentParser(prog="scripts/soak migrate", description=__doc__)
    parser.add_argument(
        "names", metavar="NAME", nargs="*", help="only these projects or applications"
    )
    parser.add_argument("--engines", default="20.10,newest", help="one after the other")
    parser.add_argument("--only", choices=PARTS)
    arguments = parser.parse_args()
    known = {name: one for name, one in projects().items() if "checks" in one.parts}
    names = arguments.names or [*known, *APPLICATIONS]
    if unknown := {*names} - {*known, *APPLICATIONS}:
        parser.error(f"no such application or project with checks: {', '.join(sorted(unknown))}")
    chosen = [one for name, one in known.items() if name in names]
    applications = [one for name, one in APPLICATIONS.items() if name in names]
    parts = [arguments.only] if arguments.only else PARTS
    results = []
    for engine in arguments.engines.split(","):
        if "site" in parts and not arguments.names:
            results.append(_site_passes(engine))
        if "projects" in parts and chosen:
            results.append(_projects_pass(engine, chosen))
        if "applications" in parts and applications:
            results.append(_applications_pass(engine, applications))
    if not results:
        parser.error(f"the part {arguments.only} has none of these names")
    return int(not all(results))


def _site_passes(engine: str) -> bool:
    command = (sys.executable, "-m", "pytest", "tests/e2e/migrate/test_migrate.py")
    done = subprocess.run(command, cwd=ROOT, env={**os.environ, VARIABLE: engine}, check=False)
    return done.returncode == 0


def _projects_pass(engine: str, chosen: Sequence[Project]) -> bool:
    with compose_servers("soak-migrate", 2, engine) as servers:
        servers.stack("node", "add", *servers.package, "root@h1", "root@h2")
        servers.import_image(STAND_IN, stand_in_archive(), IDLE)
        for image in {image for project in chosen for image in project.images}:
            servers.run(f"docker tag {STAND_IN} {image}")
        servers.run(f"mkdir {_TOP}")
        moves = {one.name: partial(_move_there_and_back, servers, one) for one in chosen}
        return _all_pass(servers, engine, moves)


def _applications_pass(engine: str, chosen: Sequence[Application]) -> bool:
    with compose_servers("soak-migrate", 2, engine) as servers:
        servers.stack("node", "add", *servers.package, "root@h1", "root@h2")
        for images in sorted({application.images for application in chosen}):
            servers.load_images(images)
        moves = {one.name: partial(migrate_and_undo, servers, one) for one in chosen}
        return _all_pass(servers, engine, moves)


def _all_pass(servers: Servers, engine: str, moves: Mapping[str, Callable[[], None]]) -> bool:
    """Make the moves of some projects side by side."""
    pool = ThreadPoolExecutor(SIDE_BY_SIDE)
    try:
        passed = sum(pool.map(partial(_passes, servers), moves.keys(), moves.values()))
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # a signal must not wait for the rest
    print(f"engine {engine}: {passed} of {len(moves)} are migrated and given back", flush=True)
    return passed == len(moves)


def _passes(servers: Servers, name: str, move: Callable[[], None]) -> bool:
    try:
        move()
    except AssertionError, LabError:
        print(f"---- {name}\n{traceback.format_exc(limit=-2)}", flush=True)
        servers.stack("rm", name, code=None)
        return False
    print(f"{name}: migrated and given back", flush=True)
    return True


def _move_there_and_back(servers: Servers, project: Project) -> None:
    site = _copy_to_server(servers, project)
    site.run("docker compose up -d")
    for who, what, expected in project.steps():
        for printed in _step(site, who, what):
            assert printed == expected, f"under Compose: {who} {what}\n{printed!r}"
    old = [*_running(site)]
    paths = {service: _mounted_paths(container) for service, _, container in old}
    before = _seen(site, old, paths)

    said = site.migrate()
    assert not site.running_under_compose(), said
    tasks = [task for task in site.tasks() if task[0] in paths]  # a job may still run
    _assert_kept(before, _seen(site, tasks, paths), said)
    for service, host, container in tasks:
        _execute(site, host, container, _WRITE, *paths[service])
    in_cluster = _seen(site, tasks, paths)

    said = site.migrate("--undo")
    assert not site.running_in_cluster(), said
    written = {line for line in in_cluster if "/written-in-the-cluster:" in line}
    _assert_kept(before | written, _seen(site, _running(site), paths), said)
    site.run("docker compose down")


def _copy_to_server(servers: Servers, project: Project) -> ComposeProject:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        project.write(Path(directory, project.name))
        run("cp", "-aT", directory, str(servers.hosts.path_in(OLD_SERVER, _TOP)))
    return ComposeProject(servers, project.name, str(Path(_TOP, project.name, project.file.parent)))


def _step(site: ComposeProject, who: str, what: str) -> list[str]:
    """Do a step of the checks under Compose, and return what it has printed in each place."""
    match who:
        case "@project$" | "@nodes$":
            return [site.run(what)]
        case "@deploy":
            site.run("docker compose up -d")
        case "@recreate":
            site.run(f"docker compose up -d --force-recreate {what}")
        case "@run":
            site.run(f"docker compose run --rm {what}")
        case "@down":
            site.run("docker compose down; docker compose up -d")
        case _:
            own = [one for service, _, one in _running(site) if service == who[:-1]]
            assert own, f"{who[:-1]} does not run"
            return [_execute(site, OLD_SERVER, one, what) for one in own]
    return []


def _running(site: ComposeProject) -> Iterable[tuple[str, int, Json]]:
    for container in site.old_containers().values():
        if container["State"]["Running"]:
            yield container["Config"]["Labels"][COMPOSE_SERVICE], OLD_SERVER, container


def _mounted_paths(container: Json) -> list[str]:
    """Where a container has volumes and the project's files, but not the host's own."""
    return [
        mount["Destination"]
        for mount in container["Mounts"]
        if mount["Type"] == "volume" or mount["Source"].startswith(_TOP)
    ]


def _seen(
    site: ComposeProject, containers: Iterable[tuple[str, int, Json]], paths: dict[str, list[str]]
) -> set[str]:
    """The variables and the lines of files that containers have, each after its service's name."""
    lines = set()
    for service, host, container in containers:
        contents = _execute(site, host, container, _CONTENTS, "/dev/null", *paths.get(service, ()))
        lines.update(f"{service}: {line}" for line in contents.splitlines())
    return lines


def _assert_kept(before: set[str], after: set[str], said: str) -> None:
    assert before <= after, f"missing: {sorted(before - after)}\n{said}"


def _execute(site: ComposeProject, host: int, container: Json, script: str, *values: str) -> str:
    command = ("docker", "exec", container["Id"], "sh", "-ec", script, "sh", *values)
    return site.servers.run(shlex.join(command), host)


if __name__ == "__main__":
    sys.exit(until_signal(main))

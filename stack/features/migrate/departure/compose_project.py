"""Writes, starts and removes a project on the server, with the server's own Docker Compose."""

import contextlib
import os
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import yaml
from msgspec.structs import replace

from stack.compose.yaml_output import write_yaml
from stack.console.files import write_private
from stack.engine.connection import Connection
from stack.engine.endpoint import DOCKER_SOCKET
from stack.engine.payloads import Json, Network
from stack.errors import NotFound, StackError
from stack.features.migrate import old_containers
from stack.features.migrate.containers import MountedFile, carried_files
from stack.features.migrate.departure.compose_file import Project, bridge_options
from stack.features.migrate.departure.deliveries import add_mount_points
from stack.features.migrate.departure.domains import targets_of
from stack.features.migrate.departure.plan import COMPOSE_FILE, StackPlan
from stack.features.migrate.departure.record import Copy
from stack.features.migrate.record import RUNS
from stack.features.migrate.sqlite_logs import return_logs, take_logs
from stack.translate.file_values import user_labels
from stack.translate.network_to_compose import chosen_ranges

_HEAD: Final = (
    "# The stack {stack}, as it ran in the cluster. Use it with 'docker compose' as root.\n"
)
_KEPT_OF_NETWORKS: Final = ("Name", "Internal", "Attachable", "EnableIPv4", "EnableIPv6")
_KEPT_LINES: Final = 200
"""So many of the last lines of each container outlast a failure, which removes the containers."""


def write_project(plan: StackPlan, project: Project) -> None:
    """Write the compose file, and what it needs beside the data and the delivered files."""
    directory = Path(plan.directory)
    text = _HEAD.format(stack=plan.stack) + write_yaml(project.compose)
    for name, content in {COMPOSE_FILE: text, **project.files}.items():
        (directory / name).parent.mkdir(exist_ok=True)
        write_private(str(directory / name), content.encode())
    add_mount_points(plan, project.compose)


def volume_names(directory: str) -> set[str]:
    """Return the volumes that a written project declares; none if a user has taken it away."""
    try:
        text = (Path(directory) / COMPOSE_FILE).read_text()
    except FileNotFoundError:
        return set()
    declared = yaml.safe_load(text).get("volumes") or {}
    return {volume["name"] for volume in declared.values() if volume and "name" in volume}


def create_network(engine: Connection, plans: Sequence[StackPlan], network: Network) -> None:
    """Create a network that the compose files declare as external."""
    shown: Json = dict(network)
    specs = (replica.spec for plan in plans for replica in plan.replicas)
    request: Json = {
        **{name: shown[name] for name in _KEPT_OF_NETWORKS if name in shown},
        "Driver": "bridge",
        "Options": bridge_options(network),
        "Labels": user_labels(network.get("Labels")),
        "IPAM": {"Config": chosen_ranges(network, specs)},
    }
    engine.request("POST", "/networks/create", body=request)


def free_names(engine: Connection, names: Iterable[str], *, is_bridge: bool) -> None:
    """Remove the engine's networks of these names: those of Compose, or else the cluster's."""
    for network in old_containers.local_networks(engine, names):
        if (network["Driver"] == "bridge") == is_bridge:
            with contextlib.suppress(NotFound):  # the node has been faster
                engine.request("DELETE", f"/networks/{network['Id']}")


def start(engine: Connection, plan: StackPlan, copies: Sequence[Copy], timeout_s: float) -> None:
    """Start the services that ran in the cluster. What has run once does not run again.

    Raises:
        StackError: Compose has failed.
    """
    names = [replica.name for replica in plan.replicas if replica.life == "serves"]
    if idle := sorted({one.replica.name for one in targets_of(plan)} - set(names)):
        # The Caddy of another project needs their networks, which Compose creates first.
        with contextlib.suppress(StackError):
            _compose(plan, timeout_s, "up", "--no-start", "--no-deps", "--pull=never", *idle)
    if not names:
        return
    if any(copy.file for copy in copies):
        _compose(plan, timeout_s, "up", "--no-start", "--no-deps", "--pull=never", *names)
        return_logs(engine, _single_files(engine, plan.stack, copies))
    _compose(plan, timeout_s, "up", "--detach", "--no-deps", "--pull=never", *names)


def check_serves(engine: Connection, plan: StackPlan, working: set[str], timeout_s: float) -> None:
    """Wait until those services work under Compose that were `working` in the cluster.

    Raises:
        StackError: a container is unhealthy or does not stay up.
    """
    containers = old_containers.present_containers(engine, plan.stack)
    expected = [one for one in containers if one.service in working]
    if failing := old_containers.not_working(engine, expected, timeout_s):
        raise StackError(f"{', '.join(failing)} does not work under Compose")


def keep_logs(plan: StackPlan, timeout_s: float) -> Path:
    """Save the end of a project's logs for root alone, as they may show secrets."""
    text = _compose(plan, timeout_s, "logs", "--no-color", f"--tail={_KEPT_LINES}")
    path = RUNS / f"{plan.stack}.compose.log"
    write_private(str(path), text.encode())
    return path


def remove(engine: Connection, stack: str, copies: Sequence[Copy]) -> None:
    """Stop and remove the containers of a project, and keep the SQLite logs that they have."""
    containers = old_containers.present_containers(engine, stack)
    old_containers.stop_in_order(engine, containers, {})
    take_logs(engine, _single_files(engine, stack, copies))
    old_containers.remove_containers(engine, stack)


def _single_files(engine: Connection, stack: str, copies: Sequence[Copy]) -> list[MountedFile]:
    containers = old_containers.present_containers(engine, stack)
    as_running = [replace(one, state="running") for one in containers]  # only those have logs
    return list(carried_files(as_running, {copy.target for copy in copies if copy.file}))


def _compose(plan: StackPlan, timeout_s: float, *arguments: str) -> str:
    """Run Compose, which inherits the locks of the stacks so that a later run waits for it."""
    command = ["docker", "compose", "--ansi=never", f"--file={COMPOSE_FILE}", *arguments]
    environment = {"PATH": os.environ["PATH"], "HOME": str(Path.home())}
    environment["DOCKER_HOST"] = f"unix://{DOCKER_SOCKET}"
    try:
        done = subprocess.run(
            command,
            cwd=plan.directory,
            env=environment,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            close_fds=False,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise StackError(
            f"Compose has not started {plan.stack} in {timeout_s:g} s: give a longer --timeout"
        ) from None
    if done.returncode:
        reason = done.stderr.strip().rpartition("\n")[2]
        raise StackError(f"Compose cannot start {plan.stack}: {reason}")
    return done.stdout

"""Checks what a node needs of its host, before anything is installed."""

import errno
import os
import shutil
import socket
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from cluster.daemon.settings.config import DEFAULT_PORT, DaemonConfig
from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient
from cluster.engine.errors import EngineUnreachable
from cluster.errors import ClusterError
from cluster.executor.restic_version import old_restic_warning
from cluster.model.images.pull_registry import DISTRUST, DISTRUST_REMEDY, is_distrusted
from cluster.model.networks.encryption import GET_WIREGUARD, NO_WIREGUARD
from cluster.model.nodes.engine_version import CRASH, CRASH_REMEDY, crashes_with_plugins
from cluster.network.encryption import wireguard
from cluster.network.kernel_check import kernel_problems
from cluster.system import libc

OLDEST_ENGINE: Final = ApiVersion(1, 41)
PORTS: Final = {"TCP": DEFAULT_PORT, "UDP": 4789}
"""What managers listen on, and the tunnels between nodes."""

_ENGINE_TIMEOUT_S: Final = 30.0
_UNSYNCHRONIZED: Final = 5
"""What adjtimex(2) returns while nothing keeps the clock right."""


class Problem(NamedTuple):
    """What a host lacks, with what to do about it; an error prevents the installation."""

    text: str
    is_error: bool = True


_DISTRUST: Final = Problem(f"{DISTRUST}: {DISTRUST_REMEDY}", is_error=False)


async def host_problems(config: DaemonConfig, programs: Path, *, is_member: bool) -> list[Problem]:
    """Return what is wrong with this host.

    The ports are not checked on a member of a cluster, which uses them itself.
    """
    found = [Problem(text) for text in kernel_problems()]
    of_engine = await engine_problems(config.engine_socket, is_member=is_member)
    found += of_engine
    is_engine_usable = of_engine in ([], [_DISTRUST])
    if not is_member and is_engine_usable:  # an engine in swarm mode has the ports
        found += port_problems()
    found += clock_problems()
    found += program_problems(programs)
    if shutil.which("rsync", path=os.defpath) is None:
        found.append(Problem("volumes cannot be moved without rsync: install it", is_error=False))
    if warning := old_restic_warning():
        found.append(Problem(warning, is_error=False))
    if not wireguard.implementation():
        text = f"this host cannot join encrypted networks, as it {NO_WIREGUARD}; {GET_WIREGUARD}"
        found.append(Problem(text, is_error=False))
    return found


async def engine_problems(engine_socket: Path, *, is_member: bool = False) -> list[Problem]:
    """Return whether the Docker Engine is missing, too old, faulty, or has unsuitable settings.

    A faulty engine is only a warning for a member, whose upgrade must not stop half-way.
    """
    try:
        async with EngineClient(engine_socket) as engine:
            running = await engine.running(_ENGINE_TIMEOUT_S)
            response = await engine.request("GET", "/info", timeout_s=_ENGINE_TIMEOUT_S)
            info = response.json()
    except ClusterError as error:
        remedy = "install docker.io or docker-ce, or run 'systemctl enable --now docker'"
        problem = error.problem if isinstance(error, EngineUnreachable) else str(error)
        return [Problem(f"{problem}: {remedy}")]
    if running.newest < OLDEST_ENGINE:
        return [Problem(f"Docker Engine {running.release} is too old: install 20.10 or newer")]
    if crashes_with_plugins(running.release):
        text = f"Docker Engine {running.release} {CRASH}: {CRASH_REMEDY}"
        return [Problem(text, is_error=not is_member)]
    problems = [_DISTRUST] if is_distrusted(info) else []
    if info.get("Swarm", {}).get("LocalNodeState", "inactive") not in ("", "inactive"):
        text = "the Docker Engine is in swarm mode: run 'docker swarm leave' before this node joins"
        problems.append(Problem(f"{text} a cluster of Stackyard", is_error=False))
    return problems


def port_problems(ports: Mapping[str, int] = PORTS) -> Iterator[Problem]:
    """Return which ports another program has, by protocol."""
    for protocol, port in ports.items():
        is_tcp = protocol == "TCP"
        kind = socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM
        with socket.socket(socket.AF_INET, kind) as tried:
            tried.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(is_tcp))
            try:
                tried.bind(("", port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    command = f"ss {'-ltnp' if is_tcp else '-lunp'} sport = :{port}"
                    remedy = f"stop the program that '{command}' shows"
                    yield Problem(f"{protocol} port {port} is in use: {remedy}", is_error=False)


def clock_problems(clock_state: Callable[[], int] = libc.clock_state) -> list[Problem]:
    """Return whether nothing keeps the clock right; `clock_state` asks the kernel."""
    if clock_state() != _UNSYNCHRONIZED:
        return []
    text = "the clock is not synchronized: install chrony or systemd-timesyncd"
    return [Problem(text, is_error=False)]


def program_problems(programs: Path) -> Iterator[Problem]:
    """Check who may change and run the programs; the directories above count too."""
    fix = "install the package below /opt or /usr/local"
    directories = (programs, *programs.parents)
    if owned := [path for path in directories if path.stat().st_uid != 0]:
        text = f"{owned[0]} does not belong to root: its owner can become root here: {fix}"
        yield Problem(text, is_error=False)
    if any(not path.stat().st_mode & 0o001 for path in directories):
        yield Problem(f"only root can run 'stack' in {programs}: {fix}", is_error=False)

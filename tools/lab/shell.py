"""Runs clients of a lab in a place from which no packet can leave the lab.

On the machine itself, `stack` would look for the hosts' addresses and for public registries through
the machine's default route. The shell therefore uses the network of the lab's switch, which reaches
all hosts and has no other link. It sees the machine's files, except for /run: the sockets there
belong to the machine's Docker Engine and name resolver, which do have a route out.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tools.lab.host import NETNS, Host, LabError, environment
from tools.lab.lab import Lab

_MARKER: Final = Path("/run/lab-shell")
"""This file exists only in the shell. Unlike a variable, it is also seen through sudo."""

_PREPARE: Final = f'mount -t tmpfs -o mode=755 tmpfs /run; touch {_MARKER}; exec "$@"'


def argv_in_shell(lab: Lab, *command: str) -> list[str]:
    """Return the command line that runs `command` in the lab's shell, in the current directory.

    Raises:
        LabError: the lab is not up.
    """
    if not lab.switch.exists:
        raise LabError(f"no lab is up in {lab.state}")
    in_network = ("nsenter", f"--net={NETNS / lab.switch.name}")
    with_own_mounts = ("unshare", "--mount", "--propagation=private")
    return [*in_network, *with_own_mounts, "sh", "-ec", _PREPARE, "sh", *command]


def shell_environment(host: Host) -> dict[str, str]:
    """Return the variables of a shell whose clients talk to `host`; it can reach no proxy."""
    inherited = {
        name: value for name, value in environment().items() if not name.lower().endswith("_proxy")
    }
    return {**inherited, **client_variables(host), "PS1": f"lab:{host.name} \\W\\$ "}


def client_variables(host: Host) -> Mapping[str, str]:
    """Return the variables that point clients at a host: at stackd if it was started there.

    Raises:
        LabError: the lab has no such host.
    """
    if not host.directory.exists():
        raise LabError(f"{host.name}: no such host; scripts/lab status shows what is up")
    api = host.stackd_socket if host.pid_file("stackd").exists() else host.engine_socket
    return {"DOCKER_HOST": f"unix://{api}", "STACKYARD_ENGINE": f"unix://{host.engine_socket}"}


def require_outside_shell() -> None:
    """Refuse to manage a lab from its shell, which hides the machine's namespaces and loopback.

    Raises:
        LabError: this process runs in the shell of a lab.
    """
    if _MARKER.exists():
        raise LabError("this is the lab's shell; leave it with 'exit', or use another terminal")

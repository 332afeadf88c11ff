"""Runs `cluster.network.netd_process` with the options of the command `stack-netd`."""

import asyncio
from functools import partial
from pathlib import Path

import click

from cluster.daemon.interpreter import process_settings
from cluster.daemon.settings import command_line
from cluster.daemon.settings.config import DEFAULT_ENGINE, DEFAULT_NETWORK_SOCKET
lazy from cluster.network.netd_process import NetworkProcess  # --help does not need it

DEFAULT_STATE_DIR = Path("/var/lib/stackyard/netd")
DEFAULT_PLUGIN_SOCKET = Path("/run/docker/plugins/stackyard.sock")
TRIM_INTERVAL_S = 20.0

_option = partial(command_line.option_of, "stack-netd")


@click.command("stack-netd", context_settings={"help_option_names": ["-h", "--help"]})
@_option(
    "--state-dir",
    type=command_line.DIRECTORY,
    default=DEFAULT_STATE_DIR,
    help="Directory in which the network configuration is kept across restarts.",
)
@_option(
    "--socket",
    "control_socket",
    type=command_line.SOCKET,
    default=DEFAULT_NETWORK_SOCKET,
    help="Unix socket on which stackd sends the network configuration.",
)
@_option(
    "--plugin-socket",
    type=command_line.SOCKET,
    default=DEFAULT_PLUGIN_SOCKET,
    help="Unix socket on which the local Docker Engine finds the network driver.",
)
@_option(
    "--engine",
    default=DEFAULT_ENGINE,
    help="The local Docker Engine, as unix://PATH; asked which containers still exist.",
)
@_option(
    "--log-level", type=command_line.LOG_LEVEL, default="info", help="Least severe level to log."
)
@command_line.version_option("stack-netd")
def netd(
    *, state_dir: Path, control_socket: Path, plugin_socket: Path, engine: str, log_level: str
) -> None:
    """Run this node's networking: the Docker network driver, tunnels, DNS and load balancing.

    Start it before the Docker Engine, in the same network and mount namespaces. It restores the
    last known configuration without waiting for a manager. SIGTERM and SIGINT stop the process;
    connections and networks keep working, but DNS queries go unanswered until it runs again.

    Exit codes: 0 stopped by a signal, 1 it could not start or go on, 2 bad usage.
    """
    if not engine.startswith("unix:///"):
        raise click.BadParameter(f"{engine!r} is not unix:///PATH", param_hint="--engine")
    process_settings.prepare_process(log_level)
    with command_line.errors_printed("stack-netd"):
        process = NetworkProcess(
            state_dir=state_dir.absolute(),
            control_socket=control_socket.absolute(),
            plugin_socket=plugin_socket.absolute(),
            engine_socket=Path(engine.removeprefix("unix://")),
        )
        asyncio.run(process_settings.run_process(process.run, TRIM_INTERVAL_S))

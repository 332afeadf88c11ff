"""Runs `process` with the `options` of the command `stackd`."""

import asyncio
import os
import sys
from collections.abc import Sequence
from typing import Any

import click
from click.core import ParameterSource

from cluster.daemon.install.commands import install, uninstall
from cluster.daemon.interpreter.process_settings import prepare_process, run_process
from cluster.daemon.settings.command_line import errors_printed, version_option
from cluster.daemon.settings.options import daemon_config, daemon_options
from cluster.system.heap import heap
from stack.help_layout import SectionedGroup
lazy from cluster.daemon.feature_list import FEATURES  # a worker does not need them
lazy from cluster.daemon.node_setup_list import NODE_SETUPS
lazy from cluster.daemon.process import NodeProcess  # --help does not need it
lazy from cluster.features.interface import Feature

TRIM_INTERVAL_S = 5.0
SWITCH_INTERVAL_S = 0.00005
"""While a thread computes, the event loop waits this long after each system call; Python's default
is 5 ms."""


@click.group(
    "stackd",
    cls=SectionedGroup,
    sections={
        "Options": "--hostname --metrics --forbid --generic-resource --log-level",
        "API over TCP": "--host --tls* --accept-tokens --insecure-tcp",
        "After a change of address": "--advertise-addr --data-path-addr",
        "Directories and sockets": "--state-dir --run-dir --socket --engine --network-socket",
    },
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@daemon_options
@version_option("stackd")
@click.pass_context
def stackd(ctx: click.Context, /, *, log_level: str, **options: Any) -> None:
    """Run a node of the cluster beside its local Docker Engine.

    A new node belongs to no cluster and serves the engine's own API; `stack cluster init` or
    `stack cluster join` (or `docker swarm init` and `join`) on its socket make it a member.  It
    remembers that in the state directory.  SIGTERM and SIGINT stop the process and leave the
    containers running; when the whole machine shuts down, their tasks move to other nodes.

    `stackd install` makes it a service that starts with the machine.

    Exit codes: 0 stopped by a signal, 1 it could not start or go on, 2 bad usage.
    """
    if ctx.invoked_subcommand is not None:
        _refuse_options(ctx, ctx.invoked_subcommand)
        return
    config = daemon_config(options)
    prepare_process(log_level)
    heap.return_large_blocks()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    with errors_printed("stackd"):
        process = NodeProcess(config, NODE_SETUPS, _load_features)
        asyncio.run(run_process(process.run, TRIM_INTERVAL_S))


def _load_features() -> Sequence[Feature]:
    return FEATURES


def _refuse_options(ctx: click.Context, command: str) -> None:
    """Refuse options before a subcommand, where they would have no effect."""
    for option in ctx.command.params:
        name = option.name or ""
        if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]}: put options after '{command}'", ctx)


stackd.add_command(install)
stackd.add_command(uninstall)

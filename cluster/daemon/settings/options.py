"""Declares and checks the options of `stackd`, also for the service that `stackd install` makes."""

import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from cluster.daemon.settings import config
from cluster.daemon.settings.command_line import DIRECTORY, LOG_LEVEL, SOCKET, Decorator, option_of
from cluster.daemon.settings.tcp_hosts import tcp_endpoints
from cluster.errors import InvalidArgument
from cluster.executor.node_description import parse_generic_resources
from cluster.executor.payloads.node_policy import FORBIDDABLE, parse_forbidden

Settings = Mapping[str, tuple[str, ...]]
"""The values of given options by name, such as ``--host``; a flag has none."""

_option = partial(option_of, "stackd")
_PEM_FILE = click.Path(path_type=Path, dir_okay=False)

_OPTIONS: Final[tuple[Decorator, ...]] = (
    _option(
        "--state-dir",
        type=DIRECTORY,
        default=config.DEFAULT_STATE_DIR,
        help="Directory for certificates, the replicated log and the state of this node's tasks.",
    ),
    _option(
        "--socket",
        type=SOCKET,
        default=config.DEFAULT_SOCKET,
        help="Unix socket on which to serve the Docker Engine API.",
    ),
    _option(
        "--host",
        "hosts",
        multiple=True,
        metavar="tcp://ADDRESS:PORT",
        help="Serve the API on a TCP address too, to clients with a certificate. May be repeated.",
    ),
    _option(
        "--tlscacert",
        type=_PEM_FILE,
        help="PEM file of the CA that signs client certificates.",
    ),
    _option("--tlscert", type=_PEM_FILE, help="PEM file of the server certificate."),
    _option("--tlskey", type=_PEM_FILE, help="PEM file of the server's private key."),
    _option("--tlscrl", type=_PEM_FILE, help="PEM file that lists revoked client certificates."),
    click.option(
        "--insecure-tcp",
        is_flag=True,
        help="Serve on --host without TLS; only on loopback addresses, such as 127.0.0.1.",
    ),
    _option(
        "--accept-tokens",
        is_flag=True,
        help="On --host, accept a deploy token instead of a client certificate.",
    ),
    _option(
        "--metrics",
        multiple=True,
        metavar="http://ADDRESS:PORT",
        help="Serve only Prometheus metrics on a separate address. With http:// anyone who"
        " reaches it can read; https:// takes the certificates and tokens of --host. May be"
        " repeated.",
    ),
    _option(
        "--run-dir",
        type=DIRECTORY,
        default=config.DEFAULT_RUN_DIR,
        help="Directory below which secrets and configs of tasks are mounted, in memory only.",
    ),
    _option(
        "--engine", default=config.DEFAULT_ENGINE, help="The local Docker Engine, as unix://PATH."
    ),
    _option(
        "--network-socket",
        type=SOCKET,
        default=config.DEFAULT_NETWORK_SOCKET,
        help="Unix socket of stack-netd, which connects tasks to the cluster's networks.",
    ),
    click.option(
        "--hostname",
        default="",
        help="Name of this node in listings; the machine's host name when not given.",
    ),
    _option(
        "--advertise-addr",
        default="",
        metavar="ADDRESS",
        help="New IP address of this node, if it has changed since the node joined; 'stack cluster"
        " init' and 'join' have their own option.",
    ),
    _option(
        "--data-path-addr",
        default="",
        metavar="ADDRESS",
        help="New IP address of this node for overlay network traffic, if it differs from"
        " --advertise-addr.",
    ),
    _option(
        "--forbid",
        default="",
        metavar="WORDS",
        help="Refuse tasks with these kinds of access to the host. Comma-separated: "
        + ", ".join(FORBIDDABLE)
        + ".",
    ),
    _option(
        "--generic-resource",
        "generic_resources",
        multiple=True,
        metavar="KIND=VALUE",
        help="A resource that tasks can reserve, in addition to the engine's: a count"
        " (ssd=4), or a name for each (gpu=ID-1, gpu=ID-2). May be repeated.",
    ),
    _option("--log-level", type=LOG_LEVEL, default="info", help="Least severe level to log."),
)


def daemon_options(command: Any) -> Any:
    """Add the options of the daemon to a command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def daemon_config(options: Mapping[str, Any]) -> config.DaemonConfig:
    """Check the values of the options, as click has parsed them.

    Raises:
        click.UsageError: a value is invalid, or two contradict each other.
    """
    engine = options["engine"]
    if not engine.startswith("unix:///"):
        raise click.BadParameter(
            f"{engine!r} is not unix:///PATH: stackd needs the local Docker Engine",
            param_hint="--engine",
        )
    try:
        forbidden = parse_forbidden(options["forbid"])
    except InvalidArgument as wrong:
        raise click.BadParameter(str(wrong), param_hint="--forbid") from wrong
    try:
        resources = parse_generic_resources(options["generic_resources"])
    except InvalidArgument as wrong:
        raise click.BadParameter(str(wrong), param_hint="--generic-resource") from wrong
    try:
        tcp = tcp_endpoints(
            options["hosts"],
            metrics=options["metrics"],
            authority=options["tlscacert"],
            certificate=options["tlscert"],
            key=options["tlskey"],
            revocations=options["tlscrl"],
            is_plain=options["insecure_tcp"],
            accepts_tokens=options["accept_tokens"],
        )
    except InvalidArgument as wrong:
        raise click.UsageError(str(wrong)) from wrong
    return config.DaemonConfig(
        state_dir=options["state_dir"].absolute(),
        socket=options["socket"].absolute(),
        tcp=tcp,
        run_dir=options["run_dir"].absolute(),
        engine_socket=Path(engine.removeprefix("unix://")),
        network_socket=options["network_socket"].absolute(),
        hostname=options["hostname"] or os.uname().nodename,
        advertise_addr=options["advertise_addr"],
        data_path_addr=options["data_path_addr"],
        generic_resources=resources,
        forbidden=forbidden,
    )


@click.command(add_help_option=False)
@daemon_options
def _daemon(**options: Any) -> None:
    """Only parses."""


def parse_settings(arguments: Sequence[str]) -> Settings:
    """Return the options that are given here or in the environment, with absolute paths.

    Raises:
        click.UsageError: an option is unknown, or its value has another type.
    """
    context = _daemon.make_context("stackd install", list(arguments))
    given = {}
    sources = (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT)
    for option in _daemon.params:
        assert option.name is not None
        value = context.params[option.name]
        if context.get_parameter_source(option.name) in sources and value is not False:
            given[option.opts[0]] = _texts(value)
    return given


def config_of(settings: Settings) -> config.DaemonConfig:
    """Return the configuration of a daemon with these options.

    Raises:
        click.UsageError: a value is invalid, or two contradict each other.
    """
    return daemon_config(_daemon.make_context("stackd install", command_arguments(settings)).params)


def command_arguments(settings: Settings) -> list[str]:
    """Return the arguments that give these options."""
    arguments = []
    for name, values in settings.items():
        if not values:  # a flag
            arguments.append(name)
        for value in values:
            arguments += [name, value]
    return arguments


def _texts(value: Any) -> tuple[str, ...]:
    if value is True:
        return ()
    values = value if isinstance(value, tuple) else (value,)
    return tuple(str(one.absolute() if isinstance(one, Path) else one) for one in values)

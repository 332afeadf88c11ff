"""Carries out ``stackd install`` and ``stackd uninstall``, and prints what was done."""

import asyncio
import contextlib
import os
import shlex
import sys
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Final

import click

from cluster.daemon.install import services
from cluster.daemon.install.host_check import Problem, host_problems
from cluster.daemon.install.host_files import HostFiles
from cluster.daemon.install.network_leftovers import (
    remove_gateway_bridge,
    remove_iptables_rules,
    remove_networks,
)
from cluster.daemon.install.package_files import (
    drop_in_files,
    network_settings,
    program_directory,
    unit_files,
    user_files,
)
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.settings.config import DEFAULT_NETWORK_SOCKET, DEFAULT_SOCKET, DEFAULT_STATE_DIR
from cluster.daemon.settings.options import Settings, command_arguments, config_of, parse_settings
from cluster.engine.client import EngineClient
from cluster.errors import ClusterError, FailedPrecondition
from cluster.network.firewall.host_firewall import saved_rules
from stack.engine_api.releases import upgrade_refusal
from stack.engine_api.user_chain import (
    CONSENT_VARIABLE,
    HOW_RULES_COUNT,
    USER_CHAIN,
    rules_that_begin_to_count,
)
from stack.version import package_version

PLUGIN_SOCKET: Final = Path("/run/docker/plugins/stackyard.sock")

_NODES_TIMEOUT_S: Final = 15.0
"""A manager without a leader has given up waiting for one by then."""

_MEMBER: Final = (
    "this node is in a cluster: run 'stack cluster leave' first, which removes the containers of"
    " its tasks; with --force they continue to run, and nothing replaces them"
)
_REMAINING: Final = """\
The containers of tasks continue to run. To remove them, which takes some seconds each:
  docker rm -f $(docker ps -aq --filter label=com.stackyard.cluster)
Their networks disappear when the machine restarts."""


class Installation:
    """What is installed on this host."""

    def __init__(self) -> None:
        """Read what an earlier installation has recorded.

        Raises:
            FailedPrecondition: the record is damaged.
        """
        self._files = HostFiles()

    @property
    def state_dir(self) -> Path:
        """The directory with the state of the node."""
        return self._path("--state-dir", DEFAULT_STATE_DIR)

    def install(self, options: Sequence[str], *, reset: bool) -> None:
        """Install or upgrade both daemons.

        `options` are those of `stackd`. Earlier ones stay unless they are given again, or all are
        `reset`.

        Raises:
            ClusterError: the host lacks something, or a service does not start.
            click.UsageError: an option is invalid.
        """
        earlier: Settings = {} if reset else self._files.record.options
        settings = {**earlier, **parse_settings(options)}
        config = config_of(settings)
        programs = program_directory()
        state_dir = StateDir(config.state_dir)
        has_systemd = services.has_systemd()
        units = unit_files(programs, settings) if has_systemd else []
        if paths := self._files.foreign(units):
            names = " ".join(map(str, paths))
            raise FailedPrecondition(
                f"{names}: not written by 'stackd install', or changed since: remove it, and pass"
                " the options in it to 'stackd install'; other settings belong in 'systemctl edit"
                " stackd'"
            )
        version = package_version()
        is_new_version = self._files.record.version != version
        membership = state_dir.load()
        is_member = membership is not None
        _report(asyncio.run(host_problems(config, programs, is_member=is_member)))
        if membership is not None and is_new_version:
            asyncio.run(_check_other_nodes(config.socket, membership.node_id))
            _check_owners_rules()
        if not (has_systemd and services.is_started("stackd")):
            with state_dir.lock():
                pass  # only checks that no other stackd uses the directory
        others = user_files(programs)
        if has_systemd:
            others += drop_in_files()
        for path in self._files.foreign(others):
            text = f"{path} was not written by 'stackd install' and stays as it is"
            click.echo(f"warning: {text}", err=True)
        # The version is recorded only after the start, so a retry restarts the services again.
        self._files.remember("", settings)
        changed = self._files.write([*units, *others])
        for path in changed:
            click.echo(f"wrote {path}")
        if not has_systemd:
            self._files.remember(version, settings)
            _print_commands(programs, settings)
            return
        restarted = [
            name
            for name in services.SERVICES
            if is_new_version or any(path.name == f"{name}.service" for path in changed)
        ]
        services.start(restarted, config.state_dir)
        self._files.remember(version, settings)
        asyncio.run(services.wait_for_daemon(config.socket))
        click.echo(f"stackd {version} is running")
        if not is_member:
            click.echo(
                "Next: 'sudo stack cluster init', or on further nodes 'sudo stack cluster join'"
            )

    def check_membership(self, *, force: bool) -> None:
        """Refuse to uninstall a node that is in a cluster.

        Raises:
            FailedPrecondition: it is, and `force` is not set.
        """
        if not force and StateDir(self.state_dir).load() is not None:
            raise FailedPrecondition(_MEMBER)

    def uninstall(self, *, purge: bool) -> None:
        """Stop both daemons and remove the files; with `purge` the state too.

        Raises:
            ClusterError: a daemon does not stop.
        """
        state = StateDir(self.state_dir)
        is_member = state.load() is not None
        has_units = any(path.endswith(".service") for path in self._files.record.files)
        if has_units and services.has_systemd():
            services.stop()
        if state.root.exists():
            with state.lock():  # fails if a daemon that was started by hand still runs
                pass
        sockets = (
            self._path("--socket", DEFAULT_SOCKET),
            self._path("--network-socket", DEFAULT_NETWORK_SOCKET),
            PLUGIN_SOCKET,
        )
        if not is_member:  # otherwise the containers of tasks still need their networks
            self._remove_network_leftovers(purge=purge)
        removed, kept = self._files.remove()
        if has_units and services.has_systemd():
            services.reload()
        for path in filter(Path.is_socket, sockets):
            path.unlink()
        with contextlib.suppress(OSError):  # not empty
            DEFAULT_SOCKET.parent.rmdir()
        if purge:
            removed += state.remove()
        for path in removed:
            click.echo(f"removed {path}")
        for path in kept:
            click.echo(f"warning: {path} was modified, so it is kept: remove it", err=True)
        if is_member:
            click.echo(_REMAINING)
        if not purge and state.root.exists():
            click.echo(f"The state of the node stays in {state.root}: --purge deletes it")
        above = Path(sys.prefix).parent  # the directory of an archive has the interpreter in it
        package = above if (above / "release.json").exists() else sys.prefix
        click.echo(f"The package itself stays in {package}")

    def _remove_network_leftovers(self, *, purge: bool) -> None:
        warnings = remove_networks(self.state_dir / "netd"), remove_iptables_rules()
        for warning in filter(None, warnings):
            click.echo(f"warning: {warning}", err=True)
        if purge:
            options = self._files.record.options
            of_engine = {name: values for name, values in options.items() if name == "--engine"}
            remove_gateway_bridge(config_of(of_engine).engine_socket)

    def _path(self, option: str, default: Path) -> Path:
        [path] = self._files.record.options.get(option, (str(default),))
        return Path(path)


def _report(problems: Sequence[Problem]) -> None:
    """Print the problems of the host.

    Raises:
        FailedPrecondition: one of them prevents the installation.
    """
    for problem in problems:
        click.echo(f"{'error' if problem.is_error else 'warning'}: {problem.text}", err=True)
    if any(problem.is_error for problem in problems):
        raise FailedPrecondition("nothing was installed")


async def _check_other_nodes(socket: Path, own_id: str) -> None:
    """Refuse to upgrade a manager that would then refuse the other nodes of its cluster.

    Only a manager that runs can list them. Workers need no check, as they are upgraded later.

    Raises:
        FailedPrecondition: another node is too old.
    """
    try:
        async with EngineClient(socket) as client:
            response = await client.request("GET", "/nodes", timeout_s=_NODES_TIMEOUT_S)
    except ClusterError:
        return
    nodes = response.json() if response.status == HTTPStatus.OK else ()
    if refusal := upgrade_refusal(node for node in nodes if node["ID"] != own_id):
        raise FailedPrecondition(f"nothing was installed, as {refusal}")


def _check_owners_rules() -> None:
    """Refuse to let the owner's rules begin to count for published ports without consent.

    Raises:
        FailedPrecondition: there are such rules.
    """
    rules = rules_that_begin_to_count(saved_rules("IPv4"), saved_rules("IPv6"))
    if rules and os.environ.get(CONSENT_VARIABLE) != "yes":
        shown = "".join(f"  {line}\n" for line in rules)
        click.echo(f"This host has rules in {USER_CHAIN}:\n{shown}{HOW_RULES_COUNT}", err=True)
        raise FailedPrecondition(
            f"nothing was installed: check these rules, then install with {CONSENT_VARIABLE}=yes in"
            " the environment, or run 'stack cluster upgrade' with the new client"
        )


def _print_commands(programs: Path, settings: Settings) -> None:
    """Print how to start the daemons where systemd does not."""
    network = [str(programs / "stack-netd"), *command_arguments(network_settings(settings))]
    daemon = [str(programs / "stackd"), *command_arguments(settings)]
    click.echo(
        "This host has no systemd. Let its init system run these as root, and restart them on"
        f" exit:\n  {shlex.join(network)}    # before the Docker Engine\n  {shlex.join(daemon)}   "
        " # after it"
    )

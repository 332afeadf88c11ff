"""``stack migrate``, and ``stack system migrate``, which is its part on the server.

`stack.features.migrate` does the work. This module gives it the commands that it builds on.
"""

import os
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from stack.cli.nodes.node_hosts import (
    connect_to_cluster,
    open_fleet,
    package_option,
    raise_failures,
    remember_manager,
    with_address,
)
from stack.cli.nodes.saved_cluster import confirm_other_cluster, other_saved_cluster
from stack.cli.projects.deployable import deployable
from stack.compose.loader import Loaded
from stack.console.command_context import api_client, consent_of, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.consent import accept_option
from stack.console.duration_type import seconds_option
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.endpoint import DOCKER_SOCKET, Endpoint
from stack.engine.local_engine import LocalEngine
from stack.engine.own_cluster import own_cluster
from stack.engine_api.host_paths import normal_path
from stack.engine_api.losses import accept_options
from stack.errors import StackError, Unaccepted, UsageError
from stack.features.migrate import switch
from stack.features.migrate.departure.switch import return_stacks
from stack.features.migrate.migration import Migration, Request
from stack.features.migrate.project_switch import Server
from stack.features.migrate.record import locked
from stack.features.migrate.server_process import TO_COMPOSE
from stack.features.volumes.transfers import move_volume
from stack.help_layout import RemedyOption, SectionedCommand
from stack.hosts import adding
from stack.hosts.destination import THIS_HOST, Destination
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host
from stack.hosts.package import Packages
from stack.hosts.removal import Removal
from stack.hosts.steps import membership
from stack.translate.stack_spec import StackSpec

_TIMEOUT_S: Final = 300.0
"""The default of --timeout. A site is down for this long if its tasks neither start nor fail."""

_PROJECTS: Final = "/srv/compose"
"""The default of --directory. /srv/STACK may be where the project was before its migration."""

_PROJECT_NAME: Final = re.compile("[a-z0-9][a-z0-9_-]*")

_EPILOG: Final = """\b
Examples:
  stack migrate root@h1 shop --dry-run    say what would happen
  stack migrate root@h1 shop              take the project over
  stack migrate root@h1 --all             take all projects over
  stack migrate root@h1 shop --finish     remove the old containers
  stack migrate root@h1 shop --to-compose return any stack to Compose

\b
Exit codes:
  0  done, or with --dry-run: nothing speaks against it
  1  refused because something would be lost, or failed
  2  wrong usage or an invalid compose file
  3  a deployment failed, and Compose runs that project and its partners again
     (with --to-compose: Compose failed, and the cluster serves again)
"""


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": "--dry-run --all --accept --yes",
        "After the migration": "--undo --finish --write-overrides --leave",
        "Leaving the cluster": "--to-compose --directory",
    },
    epilog=_EPILOG,
)
@click.argument("host", metavar="[USER@]HOST[:PORT][=ADDRESS]")
@click.argument("projects", metavar="[PROJECT]...", nargs=-1)
@click.option("--all", "takes_all", is_flag=True, help="Take all projects of the server.")
@click.option("--dry-run", is_flag=True, help="Only say what would happen; change nothing.")
@click.option(
    "--write-overrides",
    "writes_overrides",
    is_flag=True,
    help="After a migration, write a compose file with backups, failover and domains beside each "
    "project, and print the commands that apply them.",
)
@click.option("--undo", is_flag=True, help="Return to Compose, on the current data.")
@click.option("--finish", is_flag=True, help="Remove the old containers; this rules out --undo.")
@click.option(
    "--leave",
    is_flag=True,
    help="Finish, move all data to other nodes while the site runs, and remove HOST from the "
    "cluster.",
)
@click.option(
    "--to-compose",
    "to_compose",
    is_flag=True,
    help="Return stacks to plain Compose on HOST, with their current data, images and secrets. "
    "They need not have come from Compose. It takes --dry-run.",
)
@click.option(
    "--directory",
    "parent",
    metavar="PATH",
    help=f"With --to-compose: where on HOST each stack gets a directory. Default: {_PROJECTS}.",
)
@click.option(
    "--discard-files",
    "discards_files",
    cls=RemedyOption,
    is_flag=True,
    help="Go ahead without the files that containers have written outside of their volumes.",
)
@accept_option
@package_option
@seconds_option(
    "--timeout", "timeout_s", default=_TIMEOUT_S, text="How long to wait for tasks, apt or a node."
)
@yes_option
@click.pass_context
def migrate(  # noqa: PLR0913
    ctx: click.Context,
    host: str,
    projects: tuple[str, ...],
    *,
    takes_all: bool,
    dry_run: bool,
    writes_overrides: bool,
    undo: bool,
    finish: bool,
    leave: bool,
    to_compose: bool,
    parent: str | None,
    discards_files: bool,
    packages: tuple[str, ...],
    timeout_s: float,
    yes: bool,
) -> None:
    """Take over projects that Docker Compose runs on a server.

    PROJECT is the name that 'docker compose ls' shows there. The server joins the cluster, or
    founds one, while the site still serves. Then the old containers are stopped and kept, and the
    stack runs their images on their data. If that fails, they start again. Projects that share a
    network or data, such as sites behind one proxy, switch together or not at all.

    The command says first what will happen, and changes nothing if something would be lost. After
    an interruption, run it again.

    --to-compose is the way out: PROJECT is then any stack, and HOST any node. The command writes a
    project there that needs nothing of Stackyard. If Compose fails, the cluster serves again.
    """
    actions = {
        "--dry-run": dry_run and not to_compose,
        "--to-compose": to_compose,
        "--write-overrides": writes_overrides,
        "--undo": undo,
        "--finish": finish,
        "--leave": leave,
    }
    given = [option for option, is_given in actions.items() if is_given]
    if len(given) > 1:
        raise UsageError(f"{' and '.join(given)} exclude each other")
    if parent is not None and not to_compose:
        raise UsageError("--directory needs --to-compose")
    if parent is not None and not parent.startswith("/"):
        raise UsageError(f"--directory {parent}: give an absolute path of the server")
    destination, address = with_address(host)
    if takes_all == bool(projects):
        raise UsageError("give either --all or names that 'docker compose ls' shows on the server")
    _check_names(projects, are_stacks=to_compose)
    with open_fleet() as fleet:
        fleet.managers.add(destination)
        [server] = fleet.connect([destination])
        if server in fleet.failures:
            raise StackError(f"{server.name}: {fleet.failures[server]}")
        cluster = _Cluster(ctx, fleet, packages, {destination: address}, timeout_s, yes)
        cluster.connect(server)
        request = Request(host, projects, timeout_s, discards_files, yes, consent_of(ctx))
        migration = Migration(server, cluster, request)
        if to_compose:
            migration.to_compose(normal_path(parent or _PROJECTS), dry_run=dry_run)
        elif dry_run:
            migration.rehearse()
        elif writes_overrides:
            migration.write_overrides()
        elif undo:
            migration.undo()
        elif finish:
            migration.finish()
        elif leave:
            migration.leave()
        else:
            migration.migrate()


def _check_names(projects: tuple[str, ...], *, are_stacks: bool = False) -> None:
    for project in projects:
        if are_stacks and not _PROJECT_NAME.fullmatch(project):
            raise UsageError(
                f"{project!r} cannot be the name of a Compose project, which has only lower-case"
                " letters, digits, hyphens and underscores: use 'stack import' and"
                " 'stack volume save'"
            )
        if not _PROJECT_NAME.fullmatch(project):
            raise UsageError(
                f"invalid project name {project!r}: 'docker compose ls' on the server shows the"
                " names"
            )


@dataclass
class _Cluster:
    """Implements `stack.features.migrate.migration.Cluster`."""

    ctx: click.Context
    fleet: Fleet
    packages: tuple[str, ...]
    addresses: dict[Destination, str]
    timeout_s: float
    yes: bool
    _client: EngineClient | None = None
    _unknown_manager: Destination | None = None  # of a cluster that this machine does not remember

    def connect(self, server: Host) -> None:
        """Connect to the cluster that commands go to, or else to the one that `server` manages."""
        self._client = connect_to_cluster(self.ctx)
        if self._client is None and membership(server).get("ControlAvailable"):
            self._unknown_manager = server.destination
            self._client = self.ctx.with_resource(EngineClient(server.destination.endpoint))

    def client(self) -> EngineClient | None:
        return self._client

    def is_known(self) -> bool:
        return self._unknown_manager is None

    def add(self, destination: Destination, *, as_manager: bool) -> None:
        addresses = {destination: self.addresses.get(destination, "")}
        managers = 1 if as_manager else None
        request = adding.Request(addresses, managers, self.timeout_s)
        known = None if destination == self._unknown_manager else self._client
        if known is None:
            confirm_other_cluster(self.ctx, destination, yes=self.yes)
        with Packages(self.packages) as brought:
            addition = adding.Addition(
                self.fleet, brought, request, lambda text: print_warnings([text])
            )
            addition.run(known, remember_manager, lambda question: confirm(question, yes=self.yes))
            raise_failures(self.fleet, addition.hosts)
        if self._client is None:
            self._client = self.ctx.with_resource(EngineClient(destination.endpoint))

    def uninstall(self, destination: Destination) -> None:
        client = self._client
        assert client is not None
        is_remembered = client.endpoint.url == own_cluster(os.environ)

        def go_on_with(manager: Destination | None) -> None:
            if is_remembered or not (self.is_known() or other_saved_cluster(destination)):
                remember_manager(manager)
            if manager is not None:
                self._client = self.ctx.with_resource(EngineClient(manager.endpoint))

        with Removal(self.fleet, client, [str(destination)], self.timeout_s) as removal:
            removal.report_data()
            removal.run(
                "move",
                lambda api, name, node: move_volume(api, name, source=node, no_mirror=False),
                go_on_with,
            )
            raise_failures(self.fleet, removal.hosts)


def migrate_here(
    ctx: click.Context,
    action: str,
    projects: tuple[str, ...],
    *,
    discards_files: bool,
    timeout_s: float,
    parent: str,
) -> None:
    """Carry out ``stack system migrate``."""
    _check_names(projects)
    client = api_client(ctx)

    def translate(loaded: Loaded) -> StackSpec:
        os.chdir(loaded.directory)  # for the commands that print the values of secrets
        return deployable(loaded, lambda: client, strict=False)

    with locked(projects), tempfile.TemporaryDirectory() as directory:
        host = Host(THIS_HOST, Path(directory), lambda _, text: say(text))
        engine = ctx.with_resource(LocalEngine(Endpoint("unix", DOCKER_SOCKET)))
        server = Server(host, engine, client, translate, projects, timeout_s)
        if action == "migrate":
            _switch(server, discards_files=discards_files)
        elif action == "settle":
            switch.settle(server)
        elif action == TO_COMPOSE:
            return_stacks(server, parent)
        elif action == "undo":
            switch.undo(server)
        else:
            switch.finish(server)


def _switch(server: Server, *, discards_files: bool) -> None:
    """Migrate a group; a refusal names the options to add, as this is not the user's command."""
    try:
        switch.migrate(server, discards_files=discards_files)
    except Unaccepted as error:
        lines = [loss.text for loss in error.losses]
        lines.append(
            f"Compose still serves; if this is intended, add {accept_options(error.losses)}"
        )
        raise StackError("\n".join(lines)) from None

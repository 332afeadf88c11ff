"""``stack node add`` and ``stack node uninstall``, which work on hosts through ssh.

`stack.cli.cluster_upgrade` shares their option --package, their questions and their progress.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from typing import TYPE_CHECKING

import click

from stack.console.command_context import (
    api_client,
    context_of,
    given_context,
    given_host,
    print_warnings,
)
from stack.console.confirmation import confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.option_groups import repeated_option
from stack.console.remembered_manager import find_manager
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.endpoint import DOCKER_SOCKET
from stack.engine.own_cluster import cluster_file, own_cluster, remember_cluster
from stack.errors import EngineUnreachable, StackError, UsageError
from stack.hosts.destination import Destination, parse_destination
from stack.hosts.founding import is_encrypted

if TYPE_CHECKING:
    from stack.hosts.fleet import Fleet
    from stack.hosts.host import Host


_WORKER_VARIABLE = "STACK_WORKER_SUDO_PASSWORD"

package_option = repeated_option(
    "--package FILE",
    "Archive of Stackyard for the hosts; repeat it for other architectures. Default: the"
    " package that this command runs from, or one that it builds in its clone.",
    "packages",
)


@click.command(
    "add",
    epilog="""\b
Examples:
  stack node add root@h1 root@h2 root@h3    a new cluster with three managers
  stack node add admin@h4=10.0.0.4          a worker, with its private address
""",
)
@click.argument("hosts", nargs=-1, required=True, metavar="[USER@]HOST[:PORT][=ADDRESS]...")
@click.option(
    "--managers",
    type=click.IntRange(0, 99),
    metavar="N",
    help="The first N of these hosts become managers, the others workers. Default: 3 for a new"
    " cluster of three hosts or more, 1 for a smaller one, and 0 for an existing one.",
)
@click.option(
    "--encrypt/--no-encrypt", default=None, help="Encrypt a new cluster's networks. Default: yes."
)
@package_option
@seconds_option("--timeout", "timeout_s", default=600.0, text="How long to wait for apt or a node.")
@yes_option
@click.pass_context
def add(
    ctx: click.Context,
    hosts: tuple[str, ...],
    *,
    managers: int | None,
    encrypt: bool | None,
    packages: tuple[str, ...],
    timeout_s: float,
    yes: bool,
) -> None:
    """Install hosts through ssh, and add them to the cluster.

    Installs the Docker Engine where there is none, opens ufw or firewalld to the other nodes, and
    tries the ports between the hosts before they join. Without a cluster the first host becomes
    one, and later commands on this machine go there. Run it again to finish what has failed.

    ADDRESS is where the other nodes reach the host. The password of sudo is asked for once for
    managers and once for workers, or taken from STACK_SUDO_PASSWORD and STACK_WORKER_SUDO_PASSWORD.
    """
    from stack.hosts.adding import Addition, Request  # slow to import
    from stack.hosts.package import Packages

    addresses = dict(map(_with_address, hosts))
    if managers and managers > len(addresses):
        raise UsageError(f"--managers {managers}: more than the hosts that are named")
    client = _cluster(ctx)
    if client and encrypt is not None and encrypt != is_encrypted(client.cluster()):
        option = "--encrypt" if encrypt else "--no-encrypt"
        raise UsageError(f"{option} is for a new cluster: see 'stack cluster encryption'")
    with Packages(packages) as brought, open_fleet() as fleet:
        request = Request(addresses, managers, encrypt is not False, timeout_s)
        addition = Addition(fleet, brought, request, lambda text: print_warnings([text]))
        summary = addition.run(client, _remember, lambda question: confirm(question, yes=yes))
        say(f"\n{summary}")
        _raise_failures(fleet, addition.hosts)
    program = "stack" if shutil.which("stack") else sys.argv[0]
    say(f"Next: {program} deploy -c docker-compose.yml NAME")


@click.command("uninstall")
@click.argument("names", nargs=-1, required=True, metavar="NODE|[USER@]HOST...")
@click.option(
    "--volumes",
    type=click.Choice(["move", "keep", "delete"]),
    help="For volumes with data. move: those of services go to other nodes; keep: they stay on the"
    " host, with its engine.",
)
@seconds_option("--timeout", "timeout_s", default=600.0, text="How long to wait for tasks or apt.")
@yes_option
@click.pass_context
def uninstall(
    ctx: click.Context, names: tuple[str, ...], *, volumes: str | None, timeout_s: float, yes: bool
) -> None:
    """Drain and remove nodes, and undo 'stack node add' there.

    Volumes with data are named first, and nothing happens until --volumes says what becomes of
    them. With the last manager the cluster ends. Run it again to finish what has failed.
    """
    from stack.features.volumes.transfers import move_volume  # slow to import
    from stack.hosts.removal import Removal

    client = _cluster(ctx)
    with open_fleet() as fleet, Removal(fleet, client, names, timeout_s) as removal:
        if removal.name_volumes() and not volumes:
            raise StackError("nothing was changed: choose with --volumes move, keep or delete")
        if removal.ends_cluster and volumes == "move":
            raise UsageError("--volumes move: no node stays: see 'stack volume save'")
        if removal.ends_cluster and not (yes or (sys.stdin.isatty() and sys.stderr.isatty())):
            raise UsageError("this ends the cluster, with its stacks and secrets: pass --yes")
        if hosts := fleet.working(removal.hosts):
            ending = " The cluster ends, with its stacks and secrets." * removal.ends_cluster
            confirm(f"Uninstall {', '.join(one.name for one in hosts)}?{ending}", yes=yes)
        is_own = client is not None and client.endpoint.url == own_cluster(os.environ)
        removal.run(
            volumes or "keep",
            lambda api, name, node: move_volume(api, name, source=node, no_mirror=False),
            _remember if is_own else lambda _: None,
        )
        _raise_failures(fleet, removal.hosts)


def _with_address(text: str) -> tuple[Destination, str]:
    from stack.hosts.steps import checked_address

    host, has_address, address = text.partition("=")
    destination = parse_destination(host)
    try:
        return destination, checked_address(address) if has_address else ""
    except StackError as error:
        raise UsageError(f"{destination}: {error}") from None


def _cluster(ctx: click.Context) -> EngineClient | None:
    """Connect to the cluster that commands go to; None if they go to a Docker Engine by default."""
    client, followed = api_client(ctx), context_of(ctx)
    is_named = (
        given_host(ctx) or os.environ.get("DOCKER_HOST") or (followed and not followed.is_current)
    )
    if client.endpoint.address == DOCKER_SOCKET and not is_named:
        return None
    is_local = followed and followed.is_current and client.endpoint.scheme == "unix"
    with contextlib.suppress(*[EngineUnreachable] if is_local else []):  # as Docker Desktop, off
        if client.is_stackd():
            client.cluster()  # refuses workers and deploy tokens
            return client
    if is_named or given_context(ctx):
        raise UsageError(
            f"{client.endpoint.url} is a Docker Engine, not stackd: name a manager, or for a new"
            " cluster neither -H nor DOCKER_HOST nor a context"
        )
    return None


def _remember(manager: Destination | None) -> None:
    remember_cluster(manager.endpoint.url if manager else "", os.environ)
    if manager:
        say(f"Commands of stack go to {manager} from now on ({cluster_file(os.environ)}).")
        click.get_current_context().call_on_close(find_manager)  # to learn all managers


def _raise_failures(fleet: Fleet, hosts: list[Host]) -> None:
    if failed := [host.name for host in hosts if host in fleet.failures]:
        raise StackError(f"failed on {', '.join(failed)}: the same command finishes the work")


def open_fleet(*, err: bool = False) -> Fleet:
    """Return a fleet that prints its progress, and asks on the terminal if there is one."""
    from stack.hosts.fleet import Fleet  # slow to import

    return Fleet(
        lambda name, text: say(f"{name}  {one_line(text)}", err=err),
        _password,
        may_ask=sys.stdin.isatty(),
    )


def _password(role: str) -> str:
    from stack.hosts.host import PASSWORD_VARIABLE

    has_own = role == "workers" and _WORKER_VARIABLE in os.environ
    variable = _WORKER_VARIABLE if has_own else PASSWORD_VARIABLE
    password = os.environ.get(variable, "")
    if not password and sys.stdin.isatty():
        question = f"Password for sudo on the {role}"
        password = click.prompt(question, default="", show_default=False, hide_input=True, err=True)
    if "\n" in password:
        raise UsageError(f"{variable} has several lines: expected the password alone")
    return password

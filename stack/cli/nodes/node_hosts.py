"""``stack node add``, ``uninstall``, ``close-ports`` and ``cluster upgrade``: they use ssh.

A fleet (`stack.hosts.fleet`) works on several hosts at once, and records which of them failed.
"""

import os
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from stack.cli.nodes.node_replacement import Replacement, offer_takeover
from stack.cli.nodes.saved_cluster import confirm_other_cluster
from stack.console.command_context import (
    api_client,
    context_of,
    given_context,
    given_host,
    pass_client,
    print_warnings,
)
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.option_groups import repeated_option, text_option
from stack.console.remembered_manager import find_manager
from stack.console.terminal import harmless, one_line, say
from stack.engine.client import EngineClient
from stack.engine.endpoint import DOCKER_SOCKET
from stack.engine.own_cluster import cluster_file, own_cluster, remember_cluster
from stack.engine.payloads import Node
from stack.engine_api.phrases import TAKE_OVER_WITH
from stack.errors import EngineUnreachable, StackError, Unavailable, UsageError
from stack.features.backups.cluster import write_backup
from stack.features.backups.offsite import passphrase_option
from stack.features.proxy.replicas import second_replica_advice, start_second_replica
from stack.features.volumes.transfers import move_volume
from stack.help_layout import SectionedCommand
from stack.hosts.adding import Addition, Request
from stack.hosts.address_pools import parse_pools
from stack.hosts.destination import Destination, parse_destination
from stack.hosts.fleet import Fleet
from stack.hosts.former_addresses import close_firewalls
from stack.hosts.host import PASSWORD_VARIABLE, Host
from stack.hosts.nodes import is_encrypted
from stack.hosts.package import Packages
from stack.hosts.removal import Removal
from stack.hosts.steps import checked_address
from stack.hosts.upgrade import Upgrade
from stack.hosts.upgrade_order import is_older, member_of

_HOST_TIMEOUT_S: Final = 600.0
"""The default of --timeout for setting up and cleaning hosts, where apt may take minutes."""

_RESTART_TIMEOUT_S: Final = 120
"""The default of --timeout for an upgrade, in which a node only has to restart its daemons."""

_MAX_MANAGERS: Final = 99
"""Far more than any cluster should have; the limit only catches typing errors."""

_DEFAULT_BATCH: Final = 5
_MAX_BATCH: Final = 64
"""The workers of a batch restart together, each with an SSH connection of its own."""

_WORKER_VARIABLE = "STACK_WORKER_SUDO_PASSWORD"

package_option = repeated_option(
    "--package FILE",
    "Stackyard package to install; repeat it for other architectures. Default: a"
    " package of this client's own code.",
    "packages",
)


@click.command(
    "add",
    epilog="""\b
Examples:
  stack node add root@h1 root@h2 root@h3    a new cluster with three managers
  stack node add admin@h4=10.0.0.4          a worker, with a private address
  stack node add --promote --availability drain root@h3
                                            a third manager without tasks
  stack node add --replace h2 root@h4       h4 takes the place of the dead h2
""",
)
@click.argument("hosts", nargs=-1, required=True, metavar="[USER@]HOST[:PORT][=ADDRESS]...")
@click.option(
    "--replace",
    "replaced",
    metavar="NODE",
    help="Remove this dead node, and give the one new host its role, its labels and the backups of"
    " its volumes. In a script, data without a backup requires --yes.",
)
@click.option(
    "--managers",
    type=click.IntRange(0, _MAX_MANAGERS),
    metavar="N",
    help="The first N of these hosts become managers, the others workers. Default: 3 for a new"
    " cluster of three hosts or more, 1 for a smaller one, and 0 for an existing one.",
)
@click.option(
    "--promote/--no-promote",
    default=None,
    help="Promote workers until there are three managers, if the cluster then has three nodes or"
    " more. Default: ask on a terminal, unless --managers or --yes is given.",
)
@click.option(
    "--availability",
    type=click.Choice(["active", "pause", "drain"]),
    help="For the hosts that are not nodes yet; drain keeps tasks and backups off them.",
)
@click.option(
    "--encrypt/--no-encrypt", default=None, help="Encrypt a new cluster's networks. Default: yes."
)
@repeated_option(
    "--default-addr-pool CIDR",
    "Address range from which a new cluster's networks get their subnets; repeatable.",
    "pools",
)
@package_option
@seconds_option(
    "--timeout", "timeout_s", default=_HOST_TIMEOUT_S, text="How long to wait for apt or a node."
)
@yes_option
@click.pass_context
def add(  # noqa: PLR0913
    ctx: click.Context,
    hosts: tuple[str, ...],
    *,
    replaced: str | None,
    managers: int | None,
    promote: bool | None,
    availability: str | None,
    encrypt: bool | None,
    pools: tuple[str, ...],
    packages: tuple[str, ...],
    timeout_s: float,
    yes: bool,
) -> None:
    """Set up hosts over SSH and add them to the cluster.

    Installs the Docker Engine where there is none, opens the firewall to the other nodes, and
    tests the ports between the hosts before they join. If there is no cluster yet, it creates one,
    and later commands on this machine connect to it. After a failure, run it again.

    On a terminal, it offers to make the second node a manager, so that either can take over. In a
    script, add that host with --managers 1, and then run 'stack proxy up'.

    ADDRESS is where the other nodes reach the host. You are asked for the sudo password once for
    managers and once for workers, unless you set STACK_SUDO_PASSWORD and
    STACK_WORKER_SUDO_PASSWORD.
    """
    addresses = dict(map(with_address, hosts))
    if managers and managers > len(addresses):
        raise UsageError(f"--managers {managers}: more than the number of hosts")
    if replaced is not None and (len(addresses) > 1 or not replaced):
        raise UsageError("--replace takes the name of one node, and one new host")
    pools = parse_pools(pools)
    client: EngineClient | None
    if replaced:
        client, was_manager = _connect_to_replace(ctx, replaced, may_offer=not yes and can_ask())
        if was_manager and managers is None:
            managers = 1
    else:
        client = connect_to_cluster(ctx)
    if client is None:
        confirm_other_cluster(ctx, next(iter(addresses)), yes=yes)
    if client and encrypt is not None and encrypt != is_encrypted(client.cluster()):
        option = "--encrypt" if encrypt else "--no-encrypt"
        raise UsageError(f"{option} is for a new cluster: see 'stack cluster encryption'")
    request = Request(
        addresses,
        managers,
        encrypt is not False,
        timeout_s,
        availability or "",
        bool(promote),
        pools,
    )
    may_offer = promote is None and managers is None and not yes and can_ask()
    with Packages(packages) as brought, open_fleet() as fleet:
        replacement = None
        if client and replaced:
            replacement = Replacement(client, replaced, request, yes=yes)
            addition = Addition(fleet, brought, replacement.request, _warn, replacement.make_way)
        else:
            addition = Addition(fleet, brought, request, _warn)

        def tend_proxy(grown: EngineClient) -> str:
            if addition.has_made_pair:
                return start_second_replica(grown, timeout_s)
            return second_replica_advice(grown)

        summary = addition.run(
            client,
            remember_manager,
            lambda question: confirm(question, yes=yes),
            lambda offer: may_offer and click.confirm(harmless(offer, err=True), err=True),
            tend_proxy,
        )
        say(f"\n{summary}")
        raise_failures(fleet, addition.hosts)
        if replacement is not None:
            replacement.finish(fleet, addition.node_ids[addition.hosts[0]])
            return
    program = "stack" if shutil.which("stack") else sys.argv[0]
    say(f"To take over what Docker Compose runs on a host: {program} migrate USER@HOST --all")
    say(f"Next, for a new project: {program} deploy -c docker-compose.yml NAME")


def _connect_to_replace(
    ctx: click.Context, replaced: str, *, may_offer: bool
) -> tuple[EngineClient, bool]:
    """Connect to a cluster that can decide, as only such a cluster can replace a node.

    Also returns whether the replaced node was a manager until a takeover that the user accepts.
    """
    try:
        client = connect_to_cluster(ctx)
    except Unavailable as error:
        if may_offer and TAKE_OVER_WITH.is_in(str(error)):
            survivor = api_client(ctx)
            return survivor, offer_takeover(survivor, replaced)
        error.add_note(
            "--replace needs a majority of the managers. If too many are gone for good, run"
            " 'sudo stack cluster init --force-new-cluster' on a surviving one, and then this"
            " command with --managers 1"
        )
        raise
    if client is None:
        raise UsageError("--replace needs a cluster: name a manager with 'stack cluster use'")
    return client, False


def _warn(text: str) -> None:
    print_warnings([text])


@click.command("uninstall")
@click.argument("names", nargs=-1, required=True, metavar="NODE|[USER@]HOST...")
@click.option(
    "--volumes",
    type=click.Choice(["move", "keep", "delete"]),
    help="What to do with volumes that contain data: move them to other nodes, keep them on the "
    "host together with Docker, or delete them.",
)
@seconds_option(
    "--timeout", "timeout_s", default=_HOST_TIMEOUT_S, text="How long to wait for tasks or apt."
)
@yes_option
@click.pass_context
def uninstall(
    ctx: click.Context, names: tuple[str, ...], *, volumes: str | None, timeout_s: float, yes: bool
) -> None:
    """Drain and remove nodes, and undo 'stack node add' there.

    If the nodes have volumes with data, it lists them and changes nothing until you pass --volumes.
    Removing the last manager deletes the cluster. After a failure, run the command again.
    """
    client = connect_to_cluster(ctx)
    with open_fleet() as fleet, Removal(fleet, client, names, timeout_s) as removal:
        if removal.report_data() and not volumes:
            raise StackError("nothing was changed: choose with --volumes move, keep or delete")
        if removal.ends_cluster and volumes == "move":
            raise UsageError("--volumes move: no node stays: see 'stack volume save'")
        if removal.ends_cluster and not (yes or can_ask()):
            raise UsageError("this ends the cluster, with its stacks and secrets: pass --yes")
        if hosts := fleet.working(removal.hosts):
            question = f"Uninstall {', '.join(host.name for host in hosts)}?"
            if removal.ends_cluster:
                question += " The cluster ends, with its stacks and secrets."
            confirm(question, yes=yes)
        is_remembered = client is not None and client.endpoint.url == own_cluster(os.environ)
        removal.run(
            volumes or "keep",
            lambda api, name, node: move_volume(api, name, source=node, no_mirror=False),
            remember_manager if is_remembered else lambda _: None,
        )
        raise_failures(fleet, removal.hosts, removal.advice_for_dead_hosts())


@click.command("close-ports")
@click.argument("addresses", nargs=-1, required=True, metavar="ADDRESS...")
@pass_client
def close_ports(client: EngineClient, addresses: tuple[str, ...]) -> None:
    """Close the nodes' firewalls to removed hosts, over SSH.

    Deletes the firewall rules that 'stack node add' has made for these IP addresses.
    Run it after 'stack node rm'; 'stack node uninstall' does it by itself.
    """
    try:
        checked = sorted({*map(checked_address, addresses)})
    except StackError as error:
        raise UsageError(str(error)) from None
    with open_fleet() as fleet:
        raise_failures(fleet, close_firewalls(client, fleet, checked))


def with_address(text: str) -> tuple[Destination, str]:
    """Split ``HOST=ADDRESS`` into the SSH destination and the address, which is "" if not given."""
    host, has_address, address = text.partition("=")
    destination = parse_destination(host)
    try:
        return destination, checked_address(address) if has_address else ""
    except StackError as error:
        raise UsageError(f"{destination}: {error}") from None


def connect_to_cluster(ctx: click.Context) -> EngineClient | None:
    """Connect to the cluster that commands go to, or return None if there is no cluster yet.

    There is none if commands go to a Docker Engine only because the user has named no server.
    """
    client = api_client(ctx)
    followed = context_of(ctx)
    has_host = bool(given_host(ctx) or os.environ.get("DOCKER_HOST"))
    has_named_context = followed is not None and not followed.is_current
    is_named = has_host or has_named_context
    if client.endpoint.address == DOCKER_SOCKET and not is_named:
        return None
    is_local_context = followed and followed.is_current and client.endpoint.scheme == "unix"
    try:
        if client.is_stackd():
            client.cluster()  # refuses workers and deploy tokens
            return client
    except EngineUnreachable:
        if not is_local_context:  # such as Docker Desktop, which need not be running
            raise
    if is_named or given_context(ctx):
        raise UsageError(
            f"{client.endpoint.url} is a Docker Engine, not stackd: connect to a manager, or unset "
            "-H, DOCKER_HOST and the context to create a cluster"
        )
    return None


def remember_manager(manager: Destination | None) -> None:
    """Make later commands go to this manager; None forgets the cluster."""
    remember_cluster(manager.endpoint.url if manager else "", os.environ)
    if manager:
        say(f"Commands of stack go to {manager} from now on ({cluster_file(os.environ)}).")
        click.get_current_context().call_on_close(find_manager)  # to learn all managers


def raise_failures(fleet: Fleet, hosts: list[Host], advice: Sequence[str] = ()) -> None:
    """Fail if one of these hosts has dropped out of the fleet; `advice` names other ways out."""
    if failed := [host.name for host in hosts if host in fleet.failures]:
        error = StackError(f"failed on {', '.join(failed)}: run the same command again to finish")
        for line in advice:
            error.add_note(line)
        raise error


def open_fleet(*, err: bool = False) -> Fleet:
    """Return a fleet that prints its progress, and asks on the terminal if there is one."""
    return Fleet(
        lambda name, text: say(f"{name}  {one_line(text)}", err=err),
        _password,
        may_ask=sys.stdin.isatty(),
    )


def _password(role: str) -> str:
    """Return the sudo password of the "managers" or "workers", from a variable or the terminal."""
    has_worker_password = role == "workers" and _WORKER_VARIABLE in os.environ
    variable = _WORKER_VARIABLE if has_worker_password else PASSWORD_VARIABLE
    password = os.environ.get(variable, "")
    if not password and sys.stdin.isatty():
        question = f"Password for sudo on the {role}"
        password = click.prompt(question, default="", show_default=False, hide_input=True, err=True)
    if "\n" in password:
        raise UsageError(f"{variable} has several lines: expected the password alone")
    return password


@click.command(
    "upgrade",
    cls=SectionedCommand,
    sections={
        "Options": "--dry-run --package --skip --yes",
        "Backup before the upgrade": "--backup --passphrase-file --no-backup",
    },
)
@package_option
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the steps; change nothing.")
@repeated_option("--skip NODE", "Leave a node out; repeatable.")
@text_option(
    "--user TEXT",
    "SSH user for nodes not added with 'stack node add'. Default: from -H or your SSH config.",
)
@click.option(
    "--batch",
    type=click.IntRange(1, _MAX_BATCH),
    default=_DEFAULT_BATCH,
    help=f"Workers at a time. Default: {_DEFAULT_BATCH}.",
)
@seconds_option(
    "--timeout", "timeout_s", default=_RESTART_TIMEOUT_S, text="How long to wait for each node."
)
@click.option(
    "--backup",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File for the backup. Default: stackyard-TIME.backup in this directory.",
)
@click.option("--no-backup", is_flag=True, help="Do not back up the cluster first.")
@passphrase_option
@yes_option
@pass_client
def upgrade(  # noqa: PLR0913
    client: EngineClient,
    *,
    packages: tuple[str, ...],
    dry_run: bool,
    skip: tuple[str, ...],
    user: str,
    batch: int,
    timeout_s: float,
    backup: Path | None,
    no_backup: bool,
    passphrase_file: Path | None,
    yes: bool,
) -> None:
    """Upgrade all nodes to this client's version, over SSH.

    Makes a backup, then restarts managers one at a time with the leader last, and workers in
    batches. Containers keep running. It stops at the first node that does not come back; run it
    again to continue. To downgrade, pass an older release with --package.
    """
    if backup and no_backup:
        raise UsageError("--backup and --no-backup exclude each other")
    if backup and backup.exists():
        raise UsageError(f"--backup {backup}: file exists: name another")
    if not client.is_stackd():
        raise StackError(f"{client.endpoint.url} is not stackd: name a manager with -H")
    nodes = client.nodes()
    skipped = {client.node(name)["ID"] for name in skip}
    with Packages(packages) as brought, open_fleet() as fleet:
        _check_release(client, nodes, brought, is_named=bool(packages))
        run = Upgrade(client, fleet, brought, batch=batch, timeout_s=timeout_s)
        steps = run.survey(nodes, skipped, user or client.endpoint.user)
        for number, group in enumerate(steps, 1):
            shown = (f"{one.name} ({one.role}, {one.version or 'older'})" for one in group)
            say(one_line(f"Step {number}: {', '.join(shown)}"))
        if dry_run and steps:
            say(f"These nodes would get {brought.version}. Nothing was changed.")
            return
        if steps:
            confirm(f"Bring these nodes to {brought.version}?", yes=yes)
            if not no_backup:
                file = backup or Path(time.strftime("stackyard-%Y%m%d-%H%M%S.backup"))
                write_backup(client, file, passphrase_file, "Passphrase for the backup")
            run.bring()
        # Leaders of the first releases take a node that restarts for one that is down.
        has_older = brought.stored_format == 1 or not all(map(_waits_for_restarts, nodes))
        before = _running_tasks(client)
        if not dry_run:
            with run.rarer_heartbeats(is_needed=has_older and bool(steps)):
                run.restart_all()
    exceptions = f" but {', '.join(skip)}" if skip else ""
    say(f"All nodes{exceptions} run {brought.version}.")
    if steps:
        _warn_of_ended_tasks(client, before)


def _check_release(
    client: EngineClient, nodes: list[Node], packages: Packages, *, is_named: bool
) -> None:
    """Refuse a release that cannot run the cluster, and going back by accident."""
    needs = client.cluster().get("StackyardNeeds") or {}
    if needs.get("Format", 1) > packages.stored_format:
        raise StackError(
            f"cannot go back to {packages.version}, which does not know {needs['Feature']}: the"
            " cluster needs a newer release, unless you restore a backup from before"
        )
    if is_named:  # a user who names a package may be downgrading on purpose
        return
    for one in map(member_of, nodes):
        if one.version and is_older(packages.version, one.version):
            raise StackError(
                f"node {one.name} runs {one.version}, which is newer than this command"
                f" ({packages.version}): use that release, or name a --package to go back"
            )


def _waits_for_restarts(node: Node) -> bool:
    """Whether the node is a worker, or as the leader would wait for a restarting node."""
    features = (node.get("Description") or {}).get("Features") or ()
    return "ManagerStatus" not in node or "restart" in features


def _warn_of_ended_tasks(client: EngineClient, before: set[str]) -> None:
    """Warn if some of the tasks with the IDs in `before` no longer run."""
    if ended := len(before - _running_tasks(client)):
        print_warnings([f"{ended} of {len(before)} tasks have ended meanwhile: see 'stack ps'"])


def _running_tasks(client: EngineClient) -> set[str]:
    tasks = client.tasks({"desired-state": "running"})
    return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}

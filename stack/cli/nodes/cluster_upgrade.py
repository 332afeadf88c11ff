"""``stack cluster upgrade``: brings all nodes to a release, with `stack.hosts.upgrade`."""

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from stack.cli.nodes.node_hosts import open_fleet, package_option, user_option
from stack.console.command_context import (
    pass_client,
    print_warnings,
)
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.option_groups import repeated_option
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.engine_api.proxy import INCOMPATIBLE, REPLACE_PROXY, is_incompatible_proxy
from stack.engine_api.proxy import STACK as PROXY_STACK
from stack.engine_api.releases import (
    OLDEST_RELEASE,
    is_older,
    is_too_old,
    release_of,
    too_old,
    upgrade_refusal,
)
from stack.engine_api.user_chain import HOW_RULES_COUNT, USER_CHAIN
from stack.errors import StackError, UsageError
from stack.features.backups.cluster import write_backup
from stack.features.backups.offsite import passphrase_option
from stack.features.proxy.commands import warn_if_outdated
from stack.help_layout import SectionedCommand
from stack.hosts.open_databases import open_database_ports
from stack.hosts.package import Packages
from stack.hosts.upgrade import Upgrade
from stack.hosts.upgrade_order import Member, member_of

_RESTART_TIMEOUT_S: Final = 120
"""The default of --timeout for an upgrade, in which a node only has to restart its daemons."""

_DEFAULT_BATCH: Final = 5
_MAX_BATCH: Final = 64
"""The workers of a batch restart together, each with an SSH connection of its own."""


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
@user_option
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
        _check_cluster(client, nodes, skipped)
        _check_release(client, nodes, skipped, brought, is_named=bool(packages))
        run = Upgrade(client, fleet, brought, batch=batch, timeout_s=timeout_s)
        steps = run.survey(nodes, skipped, user or client.endpoint.user)
        for number, group in enumerate(steps, 1):
            shown = (f"{one.name} ({one.role}, {one.version or 'unknown'})" for one in group)
            say(one_line(f"Step {number}: {', '.join(shown)}"))
        has_rules = _show_rules(steps, run.new_rules)
        if steps:
            _show_open_databases(client)
        if dry_run and steps:
            say(f"These nodes would get {brought.version}. Nothing was changed.")
            return
        if has_rules and not yes and not can_ask():
            raise StackError(
                f"nothing was changed, as rules in {USER_CHAIN} would begin to count: check them,"
                " then add --yes"
            )
        if steps:
            confirm(f"Bring these nodes to {brought.version}?", yes=yes)
            if not no_backup:
                file = backup or Path(time.strftime("stackyard-%Y%m%d-%H%M%S.backup"))
                write_backup(client, file, passphrase_file, "Passphrase for the backup")
            run.bring()
        before = _running_tasks(client)
        if not dry_run:
            run.restart_all()
    exceptions = f" but {', '.join(skip)}" if skip else ""
    say(f"All nodes{exceptions} run {brought.version}.")
    if steps:
        _warn_of_ended_tasks(client, before)
    warn_if_outdated(client.proxy())


def _check_cluster(client: EngineClient, nodes: list[Node], skipped: set[str]) -> None:
    """Refuse a cluster with a node or a proxy that would stop working under this release."""
    if refusal := upgrade_refusal(nodes):
        raise StackError(f"nothing was changed, as {refusal}")
    if any(map(is_incompatible_proxy, client.stack_services(PROXY_STACK))):
        raise StackError(f"nothing was changed, as {INCOMPATIBLE}: {REPLACE_PROXY}")
    left_out = (member_of(node) for node in nodes if node["ID"] in skipped)
    for one in left_out:
        if one.version and is_too_old(one.version):
            way = "it gets no session until you have run this command again"
            print_warnings([too_old(one.name, one.version, way)])


def _check_release(
    client: EngineClient,
    nodes: list[Node],
    skipped: set[str],
    packages: Packages,
    *,
    is_named: bool,
) -> None:
    """Refuse a release that cannot run the cluster, and going back by accident."""
    cluster = client.cluster()
    needs = cluster.get("StackyardNeeds") or {}
    if needs.get("Format", 1) > packages.stored_format:
        raise StackError(
            f"cannot go back to {packages.version}, which does not know {needs['Feature']}: the"
            " cluster needs a newer release, unless you restore a backup from before"
        )
    reached = cluster.get("StackyardRelease", OLDEST_RELEASE)  # a manager of 0.7.0 names none
    managers = {node["ID"] for node in nodes if "ManagerStatus" in node}
    if is_older(release_of(packages.version), reached) and managers <= skipped:
        raise StackError(
            f"cannot take only workers back to {packages.version}, as the managers would refuse"
            " them: do not --skip all managers"
        )
    if is_named:  # a user who names a package may be downgrading on purpose
        return
    for one in map(member_of, nodes):
        if one.version and is_older(packages.version, one.version):
            raise StackError(
                f"node {one.name} runs {one.version}, which is newer than this command"
                f" ({packages.version}): use that release, or name a --package to go back"
            )


def _show_rules(steps: Sequence[Sequence[Member]], rules: Mapping[str, Sequence[str]]) -> bool:
    """Print the owner's rules that begin to count on each node; return whether there are any."""
    members = [one for group in steps for one in group if rules.get(one.id)]
    for one in members:
        say(one_line(f"{one.name} has rules in {USER_CHAIN}:"))
        for line in rules[one.id]:
            say(f"  {one_line(line)}")
    if members:
        say(HOW_RULES_COUNT)
    return bool(members)


def _show_open_databases(client: EngineClient) -> None:
    """Print the ports of databases for which a deployment will ask who may reach them."""
    if ports := sorted(open_database_ports(client.cluster(), client.services())):
        say("These ports of databases are open to everybody, and stay open:")
        for port in ports:
            say(f"  {one_line(port)}")
        say("Their stack's next deployment asks for x-allow, or the address 0.0.0.0, at each.")


def _warn_of_ended_tasks(client: EngineClient, before: set[str]) -> None:
    """Warn if some of the tasks with the IDs in `before` no longer run."""
    if ended := len(before - _running_tasks(client)):
        print_warnings([f"{ended} of {len(before)} tasks have ended meanwhile: see 'stack ps'"])


def _running_tasks(client: EngineClient) -> set[str]:
    tasks = client.tasks({"desired-state": "running"})
    return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}

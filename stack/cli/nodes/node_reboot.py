"""``stack node reboot``: updates and reboots hosts over ssh, through `stack.hosts.reboot`."""

from collections.abc import Sequence
from typing import Final

import click

from stack.cli.nodes.node_hosts import open_fleet, user_option
from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import StackError, UsageError
from stack.features.backups.commands import run_backups
from stack.features.volumes.transfers import move_volume
from stack.help_layout import SectionedCommand
from stack.hosts.reboot import Reboot, Request

_TIMEOUT_S: Final = 900.0
"""The default of --timeout: a physical server may test its hardware for ten minutes."""

_BALANCER_WAIT_S: Final = 30.0
"""The default of --balancer-wait, which suffices for three failed checks ten seconds apart."""


@click.command(
    "reboot",
    cls=SectionedCommand,
    sections={
        "Options": "--all --update --dry-run --move-volumes --yes",
        "Waiting": "--balancer-wait --timeout",
    },
    epilog="""\b
Examples:
  stack node reboot --all --update --dry-run   say what will be down
  stack node reboot --all --update             patch and reboot all hosts
  stack node reboot --move-volumes h2          move its databases away first
""",
)
@click.argument("names", nargs=-1, metavar="[NODE...]")
@click.option("--all", "is_all", is_flag=True, help="Reboot all nodes.")
@click.option("--update", is_flag=True, help="First install the system's updates, with apt.")
@click.option(
    "--new-engine", is_flag=True, help="Let --update install a new major version of Docker."
)
@click.option(
    "--move-volumes", is_flag=True, help="Move volumes away, so that their services stop briefly."
)
@click.option("--no-backup", is_flag=True, help="Do not back up the volumes of a host first.")
@click.option(
    "--dry-run", is_flag=True, help="Check the hosts and show what will be down; change nothing."
)
@seconds_option(
    "--balancer-wait",
    "balancer_wait_s",
    default=_BALANCER_WAIT_S,
    text="How long a load balancer takes to notice a closed port; 0 if you have none.",
)
@seconds_option(
    "--timeout",
    "timeout_s",
    default=_TIMEOUT_S,
    text="How long to wait for a drain, a host or the services.",
)
@user_option
@yes_option
@pass_client
def reboot(  # noqa: PLR0913
    client: EngineClient,
    names: tuple[str, ...],
    *,
    is_all: bool,
    update: bool,
    new_engine: bool,
    move_volumes: bool,
    no_backup: bool,
    dry_run: bool,
    balancer_wait_s: float,
    timeout_s: float,
    user: str,
    yes: bool,
) -> None:
    """Update and reboot hosts one at a time, over SSH.

    Each node is drained first, and the next one follows when the services are healthy again.
    A service with a volume, such as a database, is down while its host reboots, unless you
    pass --move-volumes. The command stops at the first failure; run it again to continue.
    """
    if is_all == bool(names):
        raise UsageError("name the nodes to reboot, or else pass --all")
    if new_engine and not update:
        raise UsageError("--new-engine needs --update")
    if not client.is_stackd():
        raise StackError(f"{client.endpoint.url} is not stackd: name a manager with -H")
    request = Request(
        node_ids=frozenset(client.node(name)["ID"] for name in names),
        updates=update,
        allows_new_engine=new_engine,
        moves_volumes=move_volumes,
        backs_up=not no_backup,
        balancer_wait_s=balancer_wait_s,
        timeout_s=timeout_s,
    )
    with open_fleet() as fleet:
        run = Reboot(client, fleet, _PrintedJobs(client), request)
        run.survey(user or client.endpoint.user)
        for line in run.plan():
            say(line)
        if dry_run:
            say("Nothing was changed.")
            return
        confirm("Update and reboot these hosts?" if update else "Reboot these hosts?", yes=yes)
        run.reboot_all()
    print_warnings(run.finish(say))
    say(f"Rebooted {', '.join(names) or 'all nodes'}.")


class _PrintedJobs:
    """Runs jobs on volumes as their own commands do."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client

    def back_up(self, listed: Sequence[Json]) -> None:
        """Back up volumes to other nodes, or off-site if they have no backups on nodes."""
        run_backups(self._client, [one["Name"] for one in listed if one["Wanted"]], keep_s=0)
        for name in (one["Name"] for one in listed if not one["Wanted"]):
            follow_job(self._client, name, self._client.start_volume_job(name, "offsite-backup"))

    def move(self, name: str, source_id: str, target_id: str) -> None:
        """Move a volume to a node, or with "" to the one that the leader chooses."""
        move_volume(self._client, name, target_id, source=source_id, no_mirror=False)

"""``stack node uninstall`` and ``close-ports``: they undo what ``stack node add`` has done."""

import os

import click

from stack.cli.nodes.node_hosts import (
    HOST_TIMEOUT_S,
    connect_to_cluster,
    open_fleet,
    raise_failures,
    remember_manager,
)
from stack.console.command_context import (
    pass_client,
)
from stack.console.confirmation import confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.engine.client import EngineClient
from stack.engine.own_cluster import own_cluster
from stack.errors import StackError, UsageError
from stack.features.volumes.transfers import move_volume
from stack.hosts.former_addresses import close_firewalls
from stack.hosts.removal import Removal
from stack.hosts.steps import checked_address


@click.command("uninstall")
@click.argument("names", nargs=-1, required=True, metavar="NODE|[USER@]HOST...")
@click.option(
    "--volumes",
    type=click.Choice(["move", "keep", "delete"]),
    help="What to do with volumes that contain data: move them to other nodes, keep them on the "
    "host together with Docker, or delete them.",
)
@seconds_option(
    "--timeout", "timeout_s", default=HOST_TIMEOUT_S, text="How long to wait for tasks or apt."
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
        if hosts := fleet.working(removal.hosts):
            question = f"Uninstall {', '.join(host.name for host in hosts)}?"
            unnamed = []
            if removal.ends_cluster:
                question += " The cluster ends, with its stacks and secrets."
                unnamed.append("the cluster, with its stacks and secrets")
            confirm(question, yes=yes, unnamed=unnamed)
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

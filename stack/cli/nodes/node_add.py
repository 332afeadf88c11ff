"""``stack node add``: sets hosts up over SSH, with `stack.hosts.adding`.

`node_replacement` carries out ``--replace``.
"""

import shutil
import sys
from typing import Final

import click

from stack.cli.nodes.node_hosts import (
    HOST_TIMEOUT_S,
    connect_to_cluster,
    open_fleet,
    package_option,
    raise_failures,
    remember_manager,
    with_address,
)
from stack.cli.nodes.node_replacement import Replacement, offer_takeover
from stack.cli.nodes.saved_cluster import confirm_other_cluster
from stack.console.command_context import (
    api_client,
    print_warnings,
)
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.option_groups import repeated_option
from stack.console.terminal import harmless, say
from stack.engine.client import EngineClient
from stack.errors import Unavailable, UsageError
from stack.features.proxy.replicas import second_replica_advice, start_second_replica
from stack.hosts.adding import Addition, Request
from stack.hosts.address_pools import parse_pools
from stack.hosts.nodes import is_encrypted
from stack.hosts.package import Packages

_MAX_MANAGERS: Final = 99
"""Far more than any cluster should have; the limit only catches typing errors."""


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
    "--timeout", "timeout_s", default=HOST_TIMEOUT_S, text="How long to wait for apt or a node."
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
        timeout_s,
        availability or "",
        bool(promote),
        pools,
        declines_encryption=encrypt is False,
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
        if may_offer and error.code == "may-take-over":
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

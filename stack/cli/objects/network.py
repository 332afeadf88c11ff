"""``stack network``: manages the cluster's networks."""

from http import HTTPStatus
from typing import Any

import click

from stack.cli.filters import NETWORK_KEYS, Wanted, filter_option
from stack.console.command_context import pairs, pass_client, print_warnings
from stack.console.option_groups import repeated_option, text_option
from stack.console.output import tables
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotFound, UsageError

_COLUMNS = {"ID": "NETWORK ID", "Name": "NAME", "Driver": "DRIVER", "Scope": "SCOPE"}
_CHECKS = ("stack-netd", "data port", "encryption", "mtu", "firewall", "leftovers", "networks")
"""The checks of 'stack cluster doctor' that concern networks."""


@click.group()
def network() -> None:
    """Manage networks."""


@network.command("ls")
@filter_option(*NETWORK_KEYS)
@tables.list_options
@pass_client
def ls(client: EngineClient, *, wanted: Wanted, listing: tables.Listing) -> None:
    """List the networks of the cluster.

    With --filter scope=local, lists those of the connected node.
    """
    found = client.networks({"scope": ["swarm"], **wanted})
    rows = [
        {
            "ID": tables.short_id(one["Id"]),
            "Name": one["Name"],
            "Driver": one.get("Driver", ""),
            "Scope": one.get("Scope", ""),
            "Internal": str(bool(one.get("Internal"))).lower(),
            "IPv6": str(bool(one.get("EnableIPv6"))).lower(),
            "Labels": tables.label_list(one.get("Labels")),
        }
        for one in sorted(found, key=lambda one: one["Name"])
    ]
    listing.show(rows, _COLUMNS)


@network.command("create")
@click.argument("name")
@click.option("-d", "--driver", "Driver", default="overlay", show_default=True, help="Driver.")
@repeated_option("--subnet CIDR", "Subnet. Repeatable.", "subnets")
@text_option("--gateway ADDRESS", "Gateway; needs one --subnet.")
@click.option(
    "--attachable", "Attachable", is_flag=True, help="Let containers outside of services join."
)
@click.option("--internal", "Internal", is_flag=True, help="Restrict external access.")
@click.option("--ipv6", is_flag=True, help="Give containers IPv6 addresses too.")
@repeated_option("-l, --label KEY=VALUE", "Label. Repeatable.", "Labels")
@repeated_option("-o, --opt KEY=VALUE", "Driver option. Repeatable.", "Options")
@pass_client
def create(
    client: EngineClient,
    name: str,
    *,
    subnets: tuple[str, ...],
    gateway: str,
    ipv6: bool,
    **request: Any,
) -> None:
    """Create a network and print its ID."""
    if gateway and len(subnets) != 1:
        raise UsageError("--gateway requires exactly one --subnet")
    ranges: list[Json] = [{"Subnet": subnet} for subnet in subnets]
    if gateway:
        ranges[0]["Gateway"] = gateway
    request |= {"Name": name, "Scope": "swarm", "CheckDuplicate": True}
    request["Labels"] = pairs("--label", request["Labels"])
    request["Options"] = pairs("--opt", request["Options"])
    if ipv6:
        request["EnableIPv6"] = True
    if ranges:
        request["IPAM"] = {"Driver": "default", "Config": ranges}
    network_id, warnings = client.create_network(request)
    print_warnings(warnings)
    say(network_id)


@network.command("inspect")
@click.argument("names", nargs=-1, required=True, metavar="NETWORK...")
@click.option("--check", is_flag=True, help="Add a diagnosis; takes a few seconds.")
@click.option("--counters", is_flag=True, help="Add the network statistics of all nodes.")
@tables.object_format_option
@pass_client
def inspect(
    client: EngineClient, names: tuple[str, ...], *, check: bool, counters: bool, form: str
) -> None:
    """Show networks as JSON, as returned by the API.

    This includes their services, tasks and nodes. An encrypted network has Encryption, and each of
    its Peers says which WireGuard it uses.

    --check adds the field Findings, which lists network problems on and between nodes.

    --counters adds the field Counters, with statistics for each node: connections per service,
    traffic, dropped packets, DNS queries, and for the ingress network connections per published
    port. They restart from zero when a node recreates its links or rules. Nodes that do not respond
    within ten seconds are listed under Missing and in a warning.
    """
    found: list[Json] = []
    for name in names:
        one = client.network(name, scope="swarm", verbose=True)
        if one is None:
            raise NotFound(HTTPStatus.NOT_FOUND, f"network {name} not found")
        found.append(dict(one))
    if check:
        findings = [finding for finding in client.diagnose() if finding["Check"] in _CHECKS]
        for shown in found:
            shown["Findings"] = findings
    if counters:
        for shown in found:
            shown["Counters"] = client.network_counters(shown["Id"])
            print_warnings(
                f"network {shown['Name']}: no counters from node {one['Node']}: {one['Reason']}"
                for one in shown["Counters"]["Missing"]
            )
    may_lack = ("Counters", "Findings", "Services", "Peers", "Encryption", "RequestedRanges")
    tables.show_objects(found, form, may_lack=may_lack)


@network.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="NETWORK...")
@pass_client
def rm(client: EngineClient, names: tuple[str, ...]) -> None:
    """Remove networks that no service uses."""
    for name in names:
        client.remove_network(name)
        say(name)

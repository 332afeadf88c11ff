"""The options of the commands that make a node a member of a cluster: init, join and restore."""

from __future__ import annotations

import click

from stack.console.command_context import print_warnings
from stack.console.option_groups import option_group
from stack.engine.payloads import Json

node_options = option_group(
    "node",
    dict,
    click.option(
        "--advertise-addr",
        "AdvertiseAddr",
        default="",
        metavar="ADDRESS[:PORT]",
        help="Address at which other nodes reach this node. Default: chosen by the node.",
    ),
    click.option(
        "--data-path-addr",
        "DataPathAddr",
        default="",
        metavar="ADDRESS",
        help="Address for the traffic of networks. Default: the advertised address.",
    ),
    click.option(
        "--listen-addr",
        "ListenAddr",
        default="0.0.0.0:2377",
        show_default=True,
        metavar="ADDRESS[:PORT]",
        help="Address on which this node listens for other nodes.",
    ),
    click.option(
        "--availability",
        "Availability",
        type=click.Choice(["active", "pause", "drain"]),
        default="active",
        show_default=True,
        help="Availability of the node for tasks.",
    ),
)
"""The command gets the members of the API's request as `node`."""


def print_address_warnings(node: Json, info: Json) -> None:
    """Print the node's warnings about its address, if the user has chosen the address.

    Args:
        node: the values of the options.
        info: the response of ``GET /info``.
    """
    if node["AdvertiseAddr"]:
        warnings = (info.get("Swarm") or {}).get("Warnings") or ()
        print_warnings(str(warning).removeprefix("WARNING: ") for warning in warnings)

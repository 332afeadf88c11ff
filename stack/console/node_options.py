"""The options of the commands that make a node a member of a cluster: init, join and restore.

This module matches text of the Docker Engine.
"""

from typing import Final

import click

from stack.console.command_context import print_warnings
from stack.console.option_groups import choice_option, option_group, text_option
from stack.engine.payloads import Json

DEFAULT_LISTEN_ADDR: Final = "0.0.0.0:2377"
"""With this address, a manager that continues alone keeps the one that it has."""

node_options = option_group(
    "node",
    dict,
    text_option(
        "--advertise-addr ADDRESS[:PORT]",
        "Address at which other nodes reach this node. Default: chosen by the node.",
        "AdvertiseAddr",
    ),
    text_option(
        "--data-path-addr ADDRESS",
        "Address for overlay network traffic. Default: the advertised address.",
        "DataPathAddr",
    ),
    click.option(
        "--listen-addr",
        "ListenAddr",
        default=DEFAULT_LISTEN_ADDR,
        show_default=True,
        metavar="ADDRESS[:PORT]",
        help="Address on which this node listens for other nodes.",
    ),
    choice_option(
        "--availability",
        ["active", "pause", "drain"],
        "Availability of the node for tasks.",
        "Availability",
    ),
)
"""The command gets these options as `node`, under their names in the API."""


def print_address_warnings(node: Json, info: Json) -> None:
    """Print the warnings about the addresses that the user has given; `info` is ``GET /info``."""
    swarm = info.get("Swarm") or {}
    if node["AdvertiseAddr"]:
        warnings = swarm.get("Warnings") or ()
        print_warnings(str(warning).removeprefix("WARNING: ") for warning in warnings)
    data_path = node["DataPathAddr"]
    if data_path and data_path not in (node["AdvertiseAddr"], swarm.get("NodeAddr")):
        text = (
            f"container traffic uses {data_path}, for which 'stack node add' opens no firewall:"
            " on all nodes, allow the cluster's UDP ports (4788 and 4789 by default) from the"
            " others' data path addresses"
        )
        print_warnings([text])


UNPRIVILEGED_PORT = click.IntRange(1024, 65535)
"""The type of an option that names a port; lower ports belong to the host's own services."""

"""The option --build-on, which has a node of the cluster build in place of this machine's engine.

The node's ``stackd`` passes the build's requests on to its engine. `stack.engine.local_engine`
finds the engine that builds without the option.
"""

import os
from typing import Final

import click

from stack.console.command_context import new_client
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import find_local_engine
from stack.engine.payloads import node_name
from stack.errors import NotFound, UsageError
from stack.hosts.destination import SSH_LABEL, remembered_destination

_NODE: Final = "stack.build_node"
"""The key in click's `meta` for the value of the option."""


def _remember_node(ctx: click.Context, _param: object, node: str) -> None:
    ctx.meta[_NODE] = node


build_on_option = click.option(
    "--build-on",
    default="",
    metavar="NODE",
    envvar="STACK_BUILD_NODE",
    expose_value=False,
    callback=_remember_node,
    help="Build on this node of the cluster instead of this machine. Default: $STACK_BUILD_NODE.",
)


def building_engine() -> Endpoint:
    """Return the engine that builds for the running command.

    Raises:
        UsageError: this machine has none, or the node that was asked for cannot be used.
    """
    ctx = click.get_current_context()
    name = ctx.meta.get(_NODE, "")
    if not name:
        return find_local_engine(os.environ)
    with new_client(ctx) as client:
        return engine_of_node(client, name)


def engine_of_node(client: EngineClient, name: str) -> Endpoint:
    """Return the way to a node's engine: the client's own connection, or the node's SSH login.

    Raises:
        UsageError: the client has a token, or the node is unknown, down or has no login.
    """
    if client.endpoint.is_personal:
        raise UsageError(
            f"--build-on {name}: this needs an SSH login on the node: build on this machine, or "
            "name another engine in STACK_BUILD_HOST"
        )
    if client.endpoint.token:
        raise UsageError(
            f"--build-on {name}: a build has root's rights on its node, so deploy tokens may not "
            "start one: build on this machine, or name another engine in STACK_BUILD_HOST"
        )
    try:
        node = client.node(name)
    except NotFound:
        names = ", ".join(sorted(node_name(one) for one in client.nodes()))
        raise UsageError(f"--build-on {name}: no such node: choose one of {names}") from None
    if node["Status"]["State"] == "down":
        raise UsageError(f"--build-on {name}: the node is down: choose another one")
    is_connected = client.info()["Swarm"]["NodeID"] == node["ID"]
    if is_connected and client.endpoint.scheme != "tcp":
        return client.endpoint
    destination = remembered_destination(node)
    if destination is None:
        raise UsageError(
            f"--build-on {name}: the cluster knows no ssh login of this node: run "
            f"`stack node update --label-add {SSH_LABEL}=USER@HOST {name}`"
        )
    return destination.endpoint

"""``stack cluster``: initialize, join, leave and inspect a cluster.

`stack.cli.nodes.cluster_keys`, `cluster_renew`, `cluster_upgrade`, `stack.features.doctor` and
`stack.features.logs` have the other commands.
"""

import json
import os
import shlex
from contextlib import suppress
from pathlib import Path, PurePosixPath

import click

from stack.cli.nodes.cluster_keys import (
    ca,
    encryption,
    lock,
    print_unlock_key,
    unlock,
    unlock_key,
)
from stack.cli.nodes.cluster_renew import renew
from stack.cli.nodes.cluster_upgrade import upgrade
from stack.console.command_context import api_client, context_of, given_host, pass_client
from stack.console.confirmation import confirm, yes_option
from stack.console.files import read_text
from stack.console.node_options import UNPRIVILEGED_PORT, node_options, print_address_warnings
from stack.console.option_groups import repeated_option
from stack.console.output.tables import object_format_option, show_objects
from stack.console.remembered_manager import trust_new_hosts, use_manager
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.daemon_start import wait_for_daemon
from stack.engine.endpoint import STACKD_SOCKET, add_context_note
from stack.engine.own_cluster import known_managers
from stack.engine.payloads import Json
from stack.engine_api.well_known import (
    DEFAULT_ENCRYPTION_PORT,
    ENCRYPT_LABEL,
    ENCRYPTION_PORT_LABEL,
)
from stack.errors import StackError, UsageError
from stack.features.doctor.commands import doctor
from stack.features.logs.commands import kept_logs
from stack.help_layout import RemedyOption, SectionedCommand
from stack.hosts.destination import parse_destination
from stack.hosts.replacement import settled_nodes

_FORCE_QUESTION = (
    "This manager becomes the only one, with the state it has. Other managers become workers if "
    "they come back. If they have kept running as a cluster, you will have to choose one of the "
    "two and lose the other's changes. Continue?"
)


@click.group(commands=[ca, doctor, encryption, lock, unlock, unlock_key, renew, upgrade])
def cluster() -> None:
    """Check ('cluster doctor'), upgrade and configure the cluster.

    'stack node add' creates a cluster over SSH. Without SSH, run 'stackd install' as root on each
    host, then 'stack cluster init' on the first, and the command that it prints on the others.

    'stack backup cluster' backs up and restores the cluster's state.
    """


cluster.add_command(kept_logs)


@cluster.command("use")
@click.argument("host", metavar="[USER@]HOST[:PORT]")
def use(host: str) -> None:
    """Set the cluster that this machine connects to over SSH.

    Use it after a restore, or on another machine. The other managers are remembered too, and are
    used when this one is down. -H, DOCKER_HOST, --context and a local stackd take precedence.

    Unknown host keys of the managers are accepted, unless your SSH configuration forbids that.
    """
    endpoint = parse_destination(host).endpoint
    trust_new_hosts([endpoint.url])
    with EngineClient.at(endpoint.url) as client:
        use_manager(client)
    others = known_managers(os.environ).by_id.values()
    trust_new_hosts(url for url in others if url not in ("", endpoint.url))


@cluster.command(
    "init",
    cls=SectionedCommand,
    sections={
        "Options": "--advertise-addr --encrypt --autolock --availability",
        "Networking": ("--listen-addr --data-path-addr --encryption-port --default-addr-*"),
        "After the loss of most managers": "--force-new-cluster --depose-managers --yes",
    },
)
@node_options
@click.option("--autolock", is_flag=True, help="Require an unlock key when managers restart.")
@click.option(
    "--encrypt/--no-encrypt",
    default=None,
    help="Encrypt all networks between nodes with WireGuard. Default: yes.",
)
@click.option(
    "--encryption-port",
    type=UNPRIVILEGED_PORT,
    metavar="PORT",
    help=f"UDP port of encrypted networks on all nodes. Default: {DEFAULT_ENCRYPTION_PORT}.",
)
@repeated_option(
    "--default-addr-pool CIDR",
    "Address range from which networks get their subnets; repeatable. Default: 10.0.0.0/8.",
    "pools",
)
@click.option(
    "--default-addr-pool-mask-length",
    "mask_length",
    type=click.IntRange(1, 29),
    metavar="BITS",
    help="Prefix length of each network's subnet. Default: 24.",
)
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Recover from the permanent loss of a majority of managers: this one becomes the only"
    " manager, with the state it has. The others become workers if they come back.",
)
@click.option(
    "--depose-managers",
    cls=RemedyOption,
    is_flag=True,
    help="With --force-new-cluster: continue even if the other managers still have a majority, or "
    "have kept running without this one.",
)
@yes_option
@click.pass_context
def init(  # noqa: PLR0913 - one for each option
    ctx: click.Context,
    *,
    node: Json,
    autolock: bool,
    encrypt: bool | None,
    encryption_port: int | None,
    pools: tuple[str, ...],
    mask_length: int | None,
    force_new_cluster: bool,
    depose_managers: bool,
    yes: bool,
) -> None:
    """Initialize a cluster with this node as its first manager."""
    if depose_managers and not force_new_cluster:
        raise UsageError("--depose-managers requires --force-new-cluster")
    labels = {} if encrypt is None else {ENCRYPT_LABEL: str(encrypt).lower()}
    if encryption_port:
        labels[ENCRYPTION_PORT_LABEL] = str(encryption_port)
    if labels and force_new_cluster:
        raise UsageError(
            "--force-new-cluster keeps the cluster's encryption: leave its options out"
        )
    if (pools or mask_length) and force_new_cluster:
        raise UsageError(
            "--force-new-cluster keeps the cluster's address pools: leave their options out"
        )
    client = _connect_to_node(ctx)
    if force_new_cluster:
        confirm(_FORCE_QUESTION, yes=yes)
    request = {
        **node,
        "AutoLockManagers": autolock,
        "ForceNewCluster": force_new_cluster,
        "Spec": {"Labels": labels} if labels else {},
    }
    if pools:
        request["DefaultAddrPool"] = [pool for given in pools for pool in given.split(",")]
    if mask_length:
        request["SubnetSize"] = mask_length
    if depose_managers:
        request["DeposeManagers"] = True
    node_id = client.init_cluster(request)
    if force_new_cluster:
        # A restore is refused until the lost nodes count as down. It says so if this wait fails.
        with suppress(StackError):
            settled_nodes(client)
    say(f"Cluster initialized: this node ({node_id}) is now a manager.\n")
    say(f"{_join_instructions(client, 'worker')}\n")
    say("To add a manager, run 'stack cluster token manager' here and follow the instructions.")
    print_address_warnings(node, client.info())
    if autolock:
        say("")
        print_unlock_key(client)


@cluster.command("join")
@click.argument("managers", nargs=-1, required=True, metavar="ADDRESS[:PORT]...")
@click.option("--token", metavar="TOKEN", help="Join token from 'stack cluster token worker'.")
@click.option(
    "--token-file",
    metavar="FILE",
    help="File with the join token, to keep it out of ps and the shell history; or /dev/stdin.",
)
@node_options
@click.pass_context
def join(
    ctx: click.Context,
    managers: tuple[str, ...],
    *,
    token: str | None,
    token_file: str | None,
    node: Json,
) -> None:
    """Join a cluster as a worker or manager, depending on the token.

    ADDRESS is the address of any manager.
    """
    if (token is None) == (token_file is None):
        raise UsageError("pass the token with either --token or --token-file")
    if token_file is not None:
        token = read_text(token_file).strip()
    client = _connect_to_node(ctx)
    addresses = [_with_port(address) for address in managers]
    client.join_cluster({**node, "RemoteAddrs": addresses, "JoinToken": token})
    info = client.info()
    swarm = info.get("Swarm") or {}
    role = "manager" if swarm.get("ControlAvailable") else "worker"
    say(f"This node joined the cluster as a {role}.")
    print_address_warnings(node, info)


def _connect_to_node(ctx: click.Context) -> EngineClient:
    """Connect to stackd on this host, or to the address or context that the user chose.

    Unlike other commands, init, join and leave neither fall back to the Docker Engine nor follow
    the current context to an engine, as they would create or leave a Docker Swarm there.
    """
    followed = context_of(ctx)
    host = "" if followed else given_host(ctx) or os.environ.get("DOCKER_HOST", "")
    if not followed and (not host or host.startswith("unix://")):
        wait_for_daemon(host.removeprefix("unix://") or STACKD_SOCKET)
    if not (followed or host or Path(STACKD_SOCKET).exists()):
        raise StackError(
            f"stackd is not running on this host: {STACKD_SOCKET} not found. Start it with 'sudo "
            "stackd install', or say where it listens: stack -H unix:///PATH cluster ..."
        )
    client = api_client(ctx)
    if followed and followed.is_current and not client.is_stackd():
        error = StackError(
            f"context {followed.name!r} is a Docker Engine, not stackd: with "
            f"'--context {followed.name}' the command changes its Docker Swarm"
        )
        add_context_note(error, followed)
        raise error
    return client


@cluster.command("leave")
@click.option("--force", is_flag=True, help="Leave even if this node is a manager.")
@yes_option
@click.pass_context
def leave(ctx: click.Context, *, force: bool, yes: bool) -> None:
    """Leave the cluster. The node's tasks stop.

    If the last manager leaves, the cluster ends. Its state is kept on this host for 7 days; the
    output says where, and how to restore it.
    """
    client = _connect_to_node(ctx)
    swarm: Json = {}
    try:
        swarm = client.info().get("Swarm") or {}
    except StackError:
        if force:  # without it a manager refuses to leave, and only the advice needs the answer
            raise
    is_last = force and swarm.get("ControlAvailable") and swarm.get("Managers") == 1
    if is_last:
        confirm(
            "This is the last manager: the cluster ends, and its services stop on all nodes that "
            "leave. Its state is kept on this host for 7 days. Continue?",
            yes=yes,
        )
    kept = client.leave_cluster(force=force).get("Kept")
    say("This node left the cluster.")
    if kept:
        _print_restore_steps(kept, is_alone=swarm.get("Managers") == 1)
    elif not is_last:
        node = swarm.get("NodeID") or "NAME"
        say(f"'stack node ls' still lists it: 'stack node rm {node}' on a manager removes it.")


def _print_restore_steps(kept: Json, *, is_alone: bool) -> None:
    """Print how to restore the cluster whose last manager has left."""
    directory = PurePosixPath(kept["Folder"])
    last_day = kept["Until"].partition("T")[0]
    say(f"\nThe cluster's state is kept until {last_day} in {directory}")
    say("To restore it, run on this host, before it joins another cluster:\n")
    say("    systemctl stop stackd")
    say(f"    cp -a {directory}/. {directory.parent.parent}/")
    say("    systemctl start stackd")
    if not is_alone:
        say("    stack cluster init --force-new-cluster    # if the other managers are lost")


@cluster.command("token")
@click.argument("role", type=click.Choice(["worker", "manager"]))
@click.option("--rotate", is_flag=True, help="Create a new token and invalidate the old one.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the token.")
@pass_client
def token(client: EngineClient, role: str, *, rotate: bool, quiet: bool) -> None:
    """Show the command with which a node joins as worker or manager."""
    if rotate:
        found = client.cluster()
        rotating = {f"rotate{role.capitalize()}Token": True}
        client.update_cluster(found["Version"]["Index"], found["Spec"], **rotating)
    if quiet:
        say(client.cluster()["JoinTokens"][role.capitalize()])
    else:
        say(_join_instructions(client, role))


@cluster.command("inspect")
@object_format_option
@pass_client
def inspect(client: EngineClient, *, form: str) -> None:
    """Show the cluster as JSON.

    Join tokens are omitted: 'stack cluster token worker' shows them.
    """
    found = client.cluster()
    found.pop("JoinTokens", None)
    if form == "json":
        say(json.dumps(found, indent=2))  # not an array, as there is only one
    else:
        show_objects([found], form)


def _join_instructions(client: EngineClient, role: str) -> str:
    join_token = client.cluster()["JoinTokens"][role.capitalize()]
    address = shlex.quote(_manager_address(client.info()))  # IPv6 has brackets
    command = f"stack cluster join --token {join_token} {address}"
    return f"To add a {role}, run this command on the other node:\n\n    {command}"


def _manager_address(info: Json) -> str:
    """Return the address at which nodes join: that of the connected manager, else of any other."""
    swarm = info.get("Swarm") or {}
    managers = {one["NodeID"]: one["Addr"] for one in swarm.get("RemoteManagers") or []}
    own_address = managers.get(swarm.get("NodeID", ""))
    if address := own_address or next(iter(managers.values()), ""):
        return str(address)
    if not swarm.get("NodeAddr"):
        raise StackError("the node reports no address of a manager")
    return _with_port(swarm["NodeAddr"])


def _with_port(address: str) -> str:
    """Add the managers' default port to an address that has none; IPv6 gets brackets."""
    has_port = address.rpartition("]")[2].count(":") == 1
    if has_port:
        return address
    if address.count(":") > 1 and "[" not in address:
        address = f"[{address}]"
    return f"{address}:2377"

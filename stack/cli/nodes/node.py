"""``stack node``: manages the nodes of the cluster."""

import contextlib
from collections.abc import Iterable, Iterator
from functools import partial
from shlex import quote
from typing import Final

import click

from stack.cli.filters import NODE_KEYS, Wanted, filter_option, of_tasks, within
from stack.cli.lazy_commands import LazyCommands
from stack.console.command_context import now_s, pairs, pass_client, print_warnings
from stack.console.confirmation import name_cluster
from stack.console.duration_type import TASKS_TIMEOUT_S, seconds_option
from stack.console.option_groups import repeated_option
from stack.console.output.listings import show_tasks
from stack.console.output.tables import Listing, list_options, object_format_option, show_objects
from stack.console.terminal import say
from stack.deploy.draining.drain_trial import try_drain, wait_for_moves
from stack.deploy.draining.node_data import data_on
from stack.deploy.draining.rebalancing import (
    request_rebalancing,
    wait_until_balanced,
    wait_until_empty,
)
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient, repeated_if_changed
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.docker_phrases import AMBIGUOUS
from stack.engine_api.well_known import DRAIN_STOPS_LABEL
from stack.errors import EngineError, StackError, UsageError
lazy from stack.cli.nodes.node_hosts import open_fleet  # slow to import
lazy from stack.console.stopped_services import StoppedServices  # a listing does not need it
lazy from stack.features.volumes.transfers import move_volume  # slow to import
lazy from stack.hosts.destination import SSH_LABEL, address_of  # only this command needs it
lazy from stack.hosts.token_port import has_remote_tokens, open_firewalls
lazy from stack.hosts.volume_moves import Departures

_REBALANCE_TIMEOUT_S: Final = 600.0
"""Longer than for other commands, because a rebalance moves one task after the other."""

_COLUMNS = {
    "ID": "ID",
    "Hostname": "HOSTNAME",
    "Status": "STATUS",
    "Availability": "AVAILABILITY",
    "ManagerStatus": "MANAGER STATUS",
    "EngineVersion": "ENGINE VERSION",
    "TLSStatus": "TLS",
    "StackdVersion": "STACKD",
}


_OVER_SSH: Final = {
    "add": "cli.nodes.node_add:add",
    "close-ports": "cli.nodes.node_uninstall:close_ports",
    "reboot": "cli.nodes.node_reboot:reboot",
    "uninstall": "cli.nodes.node_uninstall:uninstall",
}


@click.group(commands=LazyCommands(**_OVER_SSH))
def node() -> None:
    """Add, list, reboot and remove servers.

    A node is a server in the cluster. Managers are the nodes that keep the cluster's state and make
    its decisions, and the others are workers. Both run tasks, which are the containers of services.
    """


@node.command("ls")
@filter_option(*NODE_KEYS)
@list_options
@pass_client
def ls(client: EngineClient, *, wanted: Wanted, listing: Listing) -> None:
    """List nodes; '*' marks the connected node."""
    nodes = client.nodes(wanted)
    swarm = _swarm_of(client)
    rows = [_row(one, swarm) for one in sorted(nodes, key=node_name)]
    if listing.form == "table" and not listing.quiet:
        for row in rows:
            row["ID"] = f"{row['ID']} *" if row["Self"] else row["ID"]
    listing.show(rows, _COLUMNS)
    if listing.form == "table" and not listing.quiet:
        print_warnings(_notes_of(nodes))


def _notes_of(nodes: Iterable[Node]) -> Iterator[str]:
    """Yield why nodes are not ready, notes on ready nodes, and differing stackd releases."""
    versions: dict[str, list[str]] = {}
    for one in sorted(nodes, key=node_name):
        status = one.get("Status") or {}
        name = node_name(one)
        state = status.get("State")
        message = status.get("Message")
        if state == "ready":
            versions.setdefault(_stackd_version(one), []).append(name)
        if message and state != "ready":
            yield f"{name} is {state}: {message}"
        elif message and "ManagerStatus" not in one:
            yield f"{name} {message}"
        if state == "ready":
            for directory in (one.get("Description") or {}).get("FullDisks") or ():
                yield f"{name}: the disk of {directory} is nearly full: see 'stack image prune'"
    if len(versions) > 1:
        shown = (f"{text} on {', '.join(names)}" for text, names in versions.items())
        yield f"nodes run different releases of stackd: {'; '.join(shown)}"


def _stackd_version(one: Node) -> str:
    return str((one.get("Description") or {}).get("StackdVersion", ""))


def _swarm_of(client: EngineClient) -> Json:
    try:
        return client.info().get("Swarm") or {}
    except EngineError:
        return {}


def _row(one: Node, swarm: Json) -> dict[str, object]:
    spec = one.get("Spec") or {}
    description = one.get("Description") or {}
    return {
        "ID": one["ID"],
        "Hostname": node_name(one),
        "Status": str((one.get("Status") or {}).get("State", "")).capitalize(),
        "Availability": str(spec.get("Availability", "")).capitalize(),
        "ManagerStatus": _manager_status(one),
        "EngineVersion": str((description.get("Engine") or {}).get("EngineVersion", "")),
        "TLSStatus": _tls_status(one, swarm),
        "StackdVersion": _stackd_version(one),
        "Labels": spec.get("Labels") or {},
        "Self": one["ID"] == swarm.get("NodeID"),
    }


def _manager_status(one: Node) -> str:
    """Return a manager's state, with its status message if it is ready but unreachable."""
    manager = one.get("ManagerStatus") or {}
    status = one.get("Status") or {}
    if manager.get("Leader"):
        return "Leader"
    shown = str(manager.get("Reachability", "")).capitalize()
    if shown == "Unreachable" and status.get("State") == "ready" and status.get("Message"):
        return f"{shown}: {status['Message']}"
    return shown


def _tls_status(one: Node, swarm: Json) -> str:
    """Whether the node's certificate is valid, and was issued by the current root CA."""
    if one.get("IsCertificateExpired"):
        return "Expired"
    wanted = (swarm.get("Cluster") or {}).get("TLSInfo")
    shown = (one.get("Description") or {}).get("TLSInfo")
    if not wanted or not shown:
        return "Unknown"
    return "Ready" if shown == wanted else "Needs Rotation"


@node.command("inspect")
@click.argument("names", nargs=-1, required=True, metavar="NODE...")
@object_format_option
@pass_client
def inspect(client: EngineClient, names: tuple[str, ...], *, form: str) -> None:
    """Show nodes as JSON, as returned by the API. 'self' is the connected node."""
    found = [_find(client, name) for name in names]
    show_objects(found, form, may_lack=("Description", "ManagerStatus"))


@node.command("ps")
@click.argument("names", nargs=-1, metavar="[NODE...]")
@filter_option("desired-state", "id", "label", "name")
@list_options
@pass_client
def ps(client: EngineClient, names: tuple[str, ...], *, wanted: Wanted, listing: Listing) -> None:
    """List the tasks of nodes.

    Without NODE, lists those of the connected node.
    """
    ids = [_find(client, name)["ID"] for name in names or ("self",)]
    found = client.tasks(within(of_tasks(client, wanted), "node", *ids))
    show_tasks(client, found, listing)


@node.command("update")
@click.argument("name", metavar="NODE")
@click.option(
    "--availability",
    type=click.Choice(["active", "pause", "drain"]),
    help="active: run tasks; pause: accept no new tasks; drain: move all tasks to other nodes.",
)
@repeated_option("--label-add KEY[=VALUE]", "Add or change a label. Repeatable.", "added")
@repeated_option("--label-rm KEY", "Remove a label. Repeatable.", "removed")
@pass_client
def update(
    client: EngineClient,
    name: str,
    *,
    availability: str | None,
    added: tuple[str, ...],
    removed: tuple[str, ...],
) -> None:
    """Change a node's availability and labels.

    --availability drain acts like 'stack node drain', but does not wait for volumes to move.
    """
    if not (availability or added or removed):
        raise UsageError("nothing to change: use --availability, --label-add or --label-rm")

    warnings: list[str] = []
    if availability == "drain":
        warnings = try_drain(client, _find(client, name)).warnings
    members = {"Availability": availability} if availability else {}
    _update_node(client, name, pairs("--label-add", added), removed, **members)
    say(name)
    print_warnings(warnings)


@node.command("promote")
@click.argument("names", nargs=-1, required=True, metavar="NODE...")
@pass_client
def promote(client: EngineClient, names: tuple[str, ...]) -> None:
    """Promote nodes to managers. They become voters once they have caught up.

    If there are remote or personal tokens, their port is opened in the nodes' firewalls over SSH.
    """
    nodes = [_find(client, name) for name in names]
    has_tokens = has_remote_tokens(client)
    for name in names:
        _set_role(client, name, "manager")
    if has_tokens:
        with open_fleet(err=True) as fleet:
            say(open_firewalls(client, fleet, nodes), err=True)


@node.command("demote")
@click.argument("names", nargs=-1, required=True, metavar="NODE...")
@pass_client
def demote(client: EngineClient, names: tuple[str, ...]) -> None:
    """Demote managers to workers. Fails if the other managers would lose their quorum."""
    for name in names:
        _set_role(client, name, "worker")


def _set_role(client: EngineClient, name: str, role: str) -> None:
    changed = _update_node(client, name, {}, Role=role)
    say(f"{name}: {'will become' if changed else 'is already'} a {role}")


@node.command(
    "drain",
    epilog="""\b
'stack node reboot' drains and reboots hosts. For other work on a host:
  stack node drain --wait NODE                   before
  stack node update --availability active NODE   afterwards
  stack node rebalance                           moves some tasks back
""",
)
@click.argument("names", nargs=-1, required=True, metavar="NODE...")
@click.option("--move-volumes", is_flag=True, help="First move the services' volumes away.")
@click.option(
    "--no-mirror",
    is_flag=True,
    help="With --move-volumes: make no local mirror first. This saves disk space, but services "
    "wait for the transfer.",
)
@click.option("--wait", is_flag=True, help="Wait until the tasks run on other nodes.")
@seconds_option("--timeout", "timeout_s", default=TASKS_TIMEOUT_S, text="Timeout of --wait.")
@pass_client
def drain(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    move_volumes: bool,
    no_mirror: bool,
    wait: bool,
    timeout_s: float,
) -> None:
    """Move tasks to other nodes, and stop those that cannot move.

    A task with a writable bind mount or a local volume, such as a database, is stopped until its
    node is active again. --move-volumes takes volumes along. Anonymous volumes move without
    it too, unless their stack has other data on the node.

    Other tasks stop as soon as their replacement is prepared, or has found no node. With update
    order start-first they stop only when the replacement runs.
    """
    found = [_find(client, name) for name in names]
    report = partial(say, err=True)  # scripts read the names of the nodes from standard output
    stopped = StoppedServices(client)
    tasks = client.tasks({"node": [one["ID"] for one in found]})
    leaving = {task["ServiceID"] for task in tasks if not has_ended(task)}
    # No volume may move to a node that is drained next.
    paused = [one for one in found[1:] if one["Spec"].get("Availability") == "active"]
    if move_volumes:
        paused = found
        for one in found:
            if one["Spec"].get("Availability") == "drain":
                wait_for_moves(client, one, report)  # the pause would cancel them
    with _paused(client, paused):
        if move_volumes:
            _move_volumes_away(client, found, no_mirror=no_mirror)
        trials = [try_drain(client, one) for one in found]
    warnings = [text for trial in trials for text in trial.warnings]
    for one in found:
        # An interrupted reboot may have left this label.
        postponing = {DRAIN_STOPS_LABEL}.intersection(one["Spec"].get("Labels") or ())
        _update_node(client, one["ID"], {}, postponing, Availability="drain")
        say(node_name(one))
    print_warnings(warnings)

    def follow_moves() -> None:
        for one in found:
            trial = wait_for_moves(client, one, report)
            trials.append(trial)
            further = [text for text in trial.warnings if text not in warnings]
            print_warnings(further)
            warnings.extend(further)

    follow_moves()
    if wait:
        wait_until_empty(client, found, timeout_s=timeout_s, report=say)
        follow_moves()  # a task may write its first data when it stops, as Redis does
    if wait or move_volumes:
        stranded = [name for trial in trials for name in trial.stranded]
        stopped.wait_for(leaving, stranded, timeout_s)


@contextlib.contextmanager
def _paused(client: EngineClient, nodes: list[Node]) -> Iterator[None]:
    """Pause nodes, and give them their earlier availability if the block fails."""
    try:
        for one in nodes:
            _update_node(client, one["ID"], {}, Availability="pause")
        yield
    except BaseException:  # also Ctrl-C: services stopped for a move continue where they were
        for one in nodes:
            before = one["Spec"].get("Availability") or "active"
            _update_node(client, one["ID"], {}, Availability=before)
        raise


def _move_volumes_away(client: EngineClient, nodes: list[Node], *, no_mirror: bool) -> None:
    for one in nodes:
        move = partial(move_volume, client, source=one["ID"], no_mirror=no_mirror)
        departures = Departures(client, one["ID"], move)
        for volume in data_on(client, [one]).volumes:
            departures.move(volume["Name"])


@node.command("rebalance")
@click.option("--stop", is_flag=True, help="Stop a running rebalance; moved tasks stay moved.")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the rebalance to complete.")
@seconds_option(
    "--timeout",
    "timeout_s",
    default=_REBALANCE_TIMEOUT_S,
    text="How long to wait; the rebalance continues afterwards.",
)
@pass_client
def rebalance(client: EngineClient, *, stop: bool, detach: bool, timeout_s: float) -> None:
    """Spread running tasks evenly over the nodes.

    Useful after a node has come back. Moves as few tasks as possible, one after the other.
    """
    if stop:
        request_rebalancing(client, "")
        return
    request = request_rebalancing(client, f"{now_s():.3f}")
    if not detach:
        wait_until_balanced(client, request, timeout_s=timeout_s, report=say)


@node.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="NODE...")
@click.option("-f", "--force", is_flag=True, help="Remove a node even if it is still up.")
@pass_client
def remove(client: EngineClient, names: tuple[str, ...], *, force: bool) -> None:
    """Remove nodes from the cluster.

    For a host that still works, use 'stack node uninstall', which also drains and cleans it; or run
    'stack cluster leave' there first. To give a new host the role and the data of a dead one, use
    'stack node add --replace'. A removed node must join again.
    """
    name_cluster()
    for one in [_find(client, name) for name in names]:
        warning = _open_ports_warning(client, one)
        client.remove_node(one["ID"], force=force)
        say(one["ID"])
        if warning:
            print_warnings([warning])


def _open_ports_warning(client: EngineClient, removed: Node) -> str:
    """Say how to close the firewalls that 'stack node add' has opened to a node, if it has."""
    if SSH_LABEL not in (removed["Spec"].get("Labels") or {}):
        return ""
    address = address_of(removed)
    in_use = [address_of(one) for one in client.nodes() if one["ID"] != removed["ID"]]
    if not address or address in in_use:
        return ""
    return (
        f"the firewalls of the other nodes may still let {address} reach the cluster's ports:"
        f" run 'stack node close-ports {quote(address)}'"
    )


@repeated_if_changed
def _update_node(
    client: EngineClient, name: str, added: Json, removed: Iterable[str] = (), **members: str
) -> bool:
    """Update the labels and other members of a node's spec; return whether that changed it."""
    found = _find(client, name)
    old = {**found["Spec"], "Labels": found["Spec"].get("Labels") or {}}
    spec = {**old, **members, "Labels": old["Labels"] | added}
    for key in removed:
        if spec["Labels"].pop(key, None) is None:
            raise StackError(f"node {node_name(found)} has no label {key!r}")
    if spec == old:
        return False
    client.update_node(found["ID"], found["Version"]["Index"], spec)
    return True


def _find(client: EngineClient, name: str) -> Node:
    """Find a node by ID, ID prefix or host name; "self" is the connected node."""
    if name == "self":
        name = str(_swarm_of(client).get("NodeID") or name)
    try:
        return client.node(name)
    except EngineError as error:
        if AMBIGUOUS not in str(error):
            raise
        raise StackError(f"{error}; {_ambiguity_hint(client, name)}") from None


def _ambiguity_hint(client: EngineClient, name: str) -> str:
    rows = [_row(one, {}) for one in sorted(client.nodes(), key=lambda one: one["ID"])]
    found = [row for row in rows if name == row["Hostname"] or str(row["ID"]).startswith(name)]
    shown = ", ".join(f"{row['ID']} ({row['Hostname']}, {row['Status']})" for row in found)
    return f"use an ID: {shown}"

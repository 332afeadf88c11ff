"""Takes hosts out of the cluster and undoes their setup, for ``stack node uninstall``.

It is the reverse of `stack.hosts.adding`.
"""

import contextlib
import re
import shlex
from collections.abc import Callable, Sequence
from typing import Final, Self

from stack.deploy.draining.drain_trial import wait_for_moves
from stack.deploy.draining.rebalancing import wait_until_empty
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.kept_reasons import BEFORE_SHRINKING
from stack.engine_api.spare_volumes import spare_volumes
from stack.engine_api.wording import format_size
from stack.errors import NotFound, StackError, Unavailable, UsageError
from stack.hosts.destination import (
    SSH_LABEL,
    THIS_HOST,
    Destination,
    address_of,
    parse_destination,
)
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host, HostError
from stack.hosts.nodes import change_spec
from stack.hosts.steps import apt_step, checked_address, membership, node_of, step

_MAX_LEFTOVER_TEXT: Final = 400
"""So many characters of a host's report about what it has kept are shown."""


class Removal:
    """One run of the command; nothing is changed before `run`."""

    def __init__(
        self, fleet: Fleet, client: EngineClient | None, names: Sequence[str], timeout_s: float
    ) -> None:
        """Log in to the hosts, and find their nodes.

        Raises:
            StackError: the other nodes would have no manager, or none that can be reached.
        """
        self._fleet = fleet
        self._client = client
        self._timeout_s = timeout_s
        nodes = client.nodes() if client else []
        self._destinations = fleet.locate(client, nodes) if client else {}
        self.hosts = fleet.connect(self._destination(name, nodes) for name in names)
        found = fleet.each(self.hosts, lambda host: self._find_node(host, nodes))
        self._nodes = {host: node for host, node in found.items() if node}
        self._all_nodes = nodes
        self._named = dict(zip(self.hosts, names, strict=True))
        self._staying = [node for node in nodes if node not in self._nodes.values()]
        self._volumes: dict[Host, list[str]] = {}
        self._moved: dict[Host, list[str]] = {}  # their old copies are deleted
        self._deletable_backups: dict[Host, list[str]] = {}  # of volumes that a ready node has
        self._own_id = client.info()["Swarm"]["NodeID"] if client else ""
        self._successor: Destination | None = None
        self.ends_cluster = bool(nodes) and not self._staying
        if self._staying and all(node["ID"] != self._own_id for node in self._staying):
            self._use_another_manager()
        if any(node.get("ManagerStatus") for node in self._nodes.values()):
            _require_majority(self._staying)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._client and self._successor:
            self._client.close()

    def report_data(self) -> bool:
        """Print the volumes, paths and backups on the hosts; return whether data is at stake.

        This also records the volumes and the deletable backups of each host, which `run` needs.
        """
        listed = self._client.volumes() if self._client else {"Volumes": []}
        needed: list[str] = []  # backups and paths whose data may exist on no other host

        def report(host: Host) -> list[str]:
            node_id = self._nodes[host]["ID"] if host in self._nodes else None
            needed.extend(self._report_backups(host, listed, node_id))
            needed.extend(_report_paths(host, listed, node_id))
            return _report_volumes_with_data(host, listed, node_id)

        self._volumes = self._fleet.each(self.hosts, report)
        return any(self._volumes.values()) or bool(needed)

    def run(
        self,
        volumes: str,
        move: Callable[[EngineClient, str, str], None],
        on_other_manager: Callable[[Destination | None], None],
    ) -> None:
        """Remove the hosts; those that fail are in the fleet's `failures`.

        Args:
            volumes: "move", "keep" or "delete".
            move: takes a volume's name and a node's ID, and moves the volume off that node.
            on_other_manager: is told where commands have to go from now on; None for nowhere.
        """
        fleet = self._fleet
        client = self._client
        leaving = fleet.working(self._nodes)
        if client and leaving:
            others = [self._destinations.get(node["ID"]) for node in self._staying]
            staying = fleet.connect(filter(None, others))  # now, as a login may ask the user
            if self._successor:
                on_other_manager(self._successor)
            if not self.ends_cluster:
                self._drain(client, leaving, move if volumes == "move" else None)
            # The manager that we talk to leaves last.
            leaving.sort(key=lambda host: self._nodes[host]["ID"] == self._own_id)
            left = fleet.each(leaving, lambda host: self._leave(client, host), at_once=1)
            if self.ends_cluster and len(left) == len(self._nodes):
                on_other_manager(None)
            addresses = {*left.values()} - {"", *map(address_of, self._staying)}
            if addresses:
                fleet.each(staying, lambda host: step(host, "close_firewall", *addresses))

        fleet.each(self.hosts, lambda host: self._uninstall(host, deletes_all=volumes == "delete"))

    def advice_for_dead_hosts(self) -> list[str]:
        """Say how to remove each node that is down, and whose host has failed in this run."""
        advice = []
        for host in self.hosts:
            node = self._down_node_of(host)
            if host not in self._fleet.failures or node is None:
                continue
            name = shlex.quote(node_name(node))
            commands = f"`stack node rm {name}`"
            if node.get("ManagerStatus"):
                commands = f"`stack node demote {name}` and {commands}"
            advice.append(f"node {name} is down: if it will not return, run {commands}")
        return advice

    def _down_node_of(self, host: Host) -> Node | None:
        """Find a host's node without asking the host."""
        for node in self._all_nodes:
            is_named = self._named[host] in (node["ID"], node_name(node))
            is_there = self._destinations.get(node["ID"]) == host.destination
            if (is_named or is_there) and node["Status"]["State"] == "down":
                return node
        return None

    def _report_backups(self, host: Host, listed: Json, node_id: str | None) -> list[str]:
        """Print what becomes of a host's backups, and record which may be deleted.

        Returns the volumes whose last backup may be on this host.
        """
        spare = _deletable_backups_on(listed, node_id)
        self._deletable_backups[host] = list(spare)
        for volume, older in spare.items():
            if older:
                host.say(f"uninstalling deletes its older backups of volume {volume} ({older})")
        needed = sorted(set(step(host, "backups").split()) - set(spare))
        for volume in needed:
            host.say(f"its backup of volume {volume} may be the last: see 'stack backup restore'")
        return needed

    def _uninstall(self, host: Host, *, deletes_all: bool) -> None:
        """Remove Stackyard from a host, with all its data or only with what other nodes have."""
        volumes = self._volumes.get(host) if deletes_all else self._moved.get(host)
        if volumes:
            for directory in step(host, "remove_volumes", *volumes).splitlines():
                host.say(f"directory {directory} stays as it is")
        backups = step(host, "backups").split() if deletes_all else self._deletable_backups[host]
        step(host, "remove_backups", *backups)
        kept = apt_step(host, "uninstall", patience_s=self._timeout_s)
        host.say(f"uninstalled; {kept[:_MAX_LEFTOVER_TEXT]}" if kept else "uninstalled")

    def _destination(self, name: str, nodes: Sequence[Node]) -> Destination:
        """Return how to reach what the user has named: a node, or else an SSH destination."""
        named = [node["ID"] for node in nodes if name in (node["ID"], node_name(node))]
        if "@" in name:  # whatever a node calls itself
            return parse_destination(name)
        if len(named) > 1:
            raise UsageError(f"several nodes are called {name}: use an ID: {', '.join(named)}")
        if named and named[0] in self._destinations:
            return self._destinations[named[0]]
        return parse_destination(name)

    def _find_node(self, host: Host, nodes: Sequence[Node]) -> Node | None:
        """Return the host's node, even if the host has left the cluster and is still listed."""
        swarm = membership(host)
        for node in nodes:
            is_there = self._destinations.get(node["ID"]) == host.destination
            if is_there and not swarm and node["Status"]["State"] == "ready":
                raise HostError(
                    f"it is in no cluster, while node {node_name(node)} is ready: ssh on this"
                    " machine may take that name for another host; see the node's label"
                    f" {SSH_LABEL}"
                )
            if is_there and swarm.get("NodeID", node["ID"]) == node["ID"]:
                return node
        return node_of(host, swarm, nodes)

    def _use_another_manager(self) -> None:
        """Connect to a manager that stays, because the one that the client talks to is removed."""
        managers = [
            node
            for node in self._staying
            if (node.get("ManagerStatus") or {}).get("Reachability") == "reachable"
        ]
        if not managers:
            raise StackError(
                f"{', '.join(map(node_name, self._staying))} would have no manager: name them too,"
                " or run 'stack node promote' first"
            )
        reached = (self._destinations.get(node["ID"]) for node in managers)
        self._successor = next((one for one in reached if one and one != THIS_HOST), None)
        if self._successor is None:
            raise StackError(
                f"this manager is being removed: run the command on {node_name(managers[0])}"
            )
        self._client = EngineClient(self._successor.endpoint)

    def _drain(
        self,
        client: EngineClient,
        hosts: Sequence[Host],
        move: Callable[[EngineClient, str, str], None] | None,
    ) -> None:
        """Empty the nodes one after another; with `move`, their volumes are moved away first."""

        def empty(host: Host) -> None:
            node = self._nodes[host]
            if move:
                for name in _data_of(client, node):
                    if name in _data_of(client, node):  # it may have followed an earlier move
                        move(client, name, node["ID"])
            change_spec(client, node["ID"], {}, Availability="drain")
            if node["Status"]["State"] == "ready":
                wait_until_empty(client, [node], timeout_s=self._timeout_s, report=host.say)
                wait_for_moves(client, node, host.say)
            if move:
                self._moved[host] = _old_copies_on(client, node)

        for host in hosts:  # all first: nothing may move to a node that goes next
            if self._nodes[host]["Spec"].get("Availability") == "active":
                change_spec(client, self._nodes[host]["ID"], {}, Availability="pause")
        self._fleet.each(hosts, empty, at_once=1)

    def _leave(self, client: EngineClient, host: Host) -> str:
        """Take a node out of the cluster; return its address."""
        node = self._nodes[host]
        is_last = self.ends_cluster and node["ID"] == self._own_id
        if is_last and len(client.nodes()) > 1:
            raise HostError("it stays as the manager of the nodes that have failed")

        def is_worker() -> bool:
            with contextlib.suppress(Unavailable):  # while another manager takes the lead
                change_spec(client, node["ID"], {}, Role="worker")
                return not client.node(node["ID"]).get("ManagerStatus")
            return False

        if not is_last:
            late = HostError("it is still a manager: see 'stack cluster doctor'")
            Poller().wait_until(is_worker, lambda: late, self._timeout_s)
        if membership(host):
            host.run("stack cluster leave --force --yes")
        if not is_last:
            with contextlib.suppress(NotFound):
                client.remove_node(node["ID"], force=True)
        host.say("left the cluster")
        address = address_of(node)
        return checked_address(address) if address else ""


def _report_paths(host: Host, listed: Json, node_id: str | None) -> list[str]:
    """Show and return the paths of bind mounts in which services have data on a node."""
    paths = [one for one in listed.get("Paths", ()) if one["NodeID"] == node_id and one["Services"]]
    for path in paths:
        host.say(
            f"path {path['Name']} has data of {', '.join(path['Services'])}, which is"
            " neither moved nor deleted: see 'stack volume use'"
        )
    return [path["Name"] for path in paths]


def _report_volumes_with_data(host: Host, listed: Json, node_id: str | None) -> list[str]:
    """Show and return those of a host's volumes with data that belong to the cluster."""
    services_of = {
        volume["Name"]: volume["Services"]
        for volume in listed["Volumes"]
        if volume["NodeID"] == node_id and (volume["Use"] != "own" or volume["Services"])
    }
    # Each line has a volume's name, its size in kB, and 1 if it has the label of a stack.
    lines = re.findall(r"(?m)^(\w[\w.-]*) (\d{1,15}) (\d)$", step(host, "volumes"))
    sizes_kb = {name: int(kb) for name, kb, ours in lines if ours == "1" or name in services_of}
    for name, kb in sizes_kb.items():
        services = ", ".join(services_of.get(name, ()))
        owners = f" of {services}" if services else ""
        host.say(f"volume {name} has {format_size(kb * 1024)}{owners}")
    return list(sizes_kb)


def _require_majority(staying: Sequence[Node]) -> None:
    managers = [node for node in staying if node.get("ManagerStatus")]
    away = [node for node in managers if node["ManagerStatus"].get("Reachability") != "reachable"]
    if away and 2 * len(away) >= len(managers):
        raise StackError(
            f"the other managers would have no majority: first bring back or demote"
            f" {', '.join(map(node_name, away))}"
        )


def _deletable_backups_on(listed: Json, node_id: str | None) -> dict[str, int]:
    """Return the volumes whose backups on a node may be deleted, as a ready node has their data.

    Each comes with the number of its older backups on that node.
    """
    intact = {
        volume["Name"]
        for volume in listed["Volumes"]
        if volume["Use"] == "data"
        and not volume.get("IsInDoubt")
        and volume.get("NodeState") == "ready"
    }
    spare = {}
    for backups in listed.get("Copies", ()):
        if backups["Name"] not in intact:
            continue
        on_all_nodes = (*backups["Kept"], *backups.get("Older", ()))
        here = [backup for backup in on_all_nodes if backup["NodeID"] == node_id]
        # A stale backup, or one from before the volume shrank, may have data that the volume lacks.
        # A default one counts only if the managers warn of its volume.
        needed = [kept for kept in here if backups.get("Error") or not kept.get("IsSpare")]
        may_be_last = any(
            not kept["IsRenewed"] or BEFORE_SHRINKING in kept.get("KeptAs", ()) for kept in needed
        )
        if here and not may_be_last:
            spare[backups["Name"]] = len(here) - 1
    return spare


def _data_of(client: EngineClient, node: Node) -> list[str]:
    volumes = client.volumes()["Volumes"]
    return [one["Name"] for one in volumes if (one["NodeID"], one["Use"]) == (node["ID"], "data")]


def _old_copies_on(client: EngineClient, node: Node) -> list[str]:
    """Return the copies that moves have left on a node, unless there is a reason to keep them."""
    return [
        volume["Name"]
        for volume, why_kept in spare_volumes(client.volumes()["Volumes"])
        if volume["NodeID"] == node["ID"] and volume["Use"] == "copy" and not why_kept
    ]

"""Decides what a new host takes over from a dead node, and words what it cannot take over.

`stack.hosts.replacement` stores a `Succession` in the cluster, where it outlasts the dead node's
entry and a client that is killed.
"""

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Final

import msgspec

from stack.check.kept_storage import suits
from stack.engine.payloads import Json, Node, Service, node_name
from stack.errors import StackError
from stack.hosts.destination import address_of
from stack.hosts.reboot_record import turn_of

LABEL_PREFIX: Final = "com.stackyard.replacing."
"""On the cluster, before the ID of a node whose replacement is unfinished: its `Succession`."""

_OWN_LABELS: Final = "com.stackyard."
"""These labels of a node hold its login or the progress of a command, so they are not inherited."""

_KEYS_OF_ONE_HOST: Final = ("node.hostname", "node.id", "node.ip", "engine.labels.")
"""The keys of constraints whose values the cluster cannot give to another host."""


class BackupSource(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where a lost volume comes back from; volumes with equal sources are restored together."""

    stack: str = ""
    keeper_id: str = ""  # of the node with the backup; "" for the one with the newest
    is_offsite: bool = False


class Succession(msgspec.Struct, frozen=True, kw_only=True):
    """A dead node, and what its successor gets."""

    node_id: str
    name: str
    address: str
    former_role: str  # which the node gets again if it returns before its removal
    role: str
    availability: str
    labels: Mapping[str, str] = {}
    sources: Mapping[str, BackupSource] = {}  # by volume
    constraints: tuple[str, ...] = ()  # those of services that name the dead host
    new_address: str = ""  # by which a later run knows the successor


def succession_of(
    node: Node, services: Sequence[Service], sources: Mapping[str, BackupSource]
) -> Succession:
    """Return what the successor of a node gets."""
    labels = node["Spec"].get("Labels") or {}
    used = {constraint for service in services for constraint in _constraints_of(service)}
    return Succession(
        node_id=node["ID"],
        name=node_name(node),
        address=address_of(node),
        former_role=node["Spec"]["Role"],
        role=node["Spec"]["Role"],
        availability=_usual_availability(node),
        labels={key: labels[key] for key in labels if not key.startswith(_OWN_LABELS)},
        sources=sources,
        constraints=tuple(sorted(one for one in used if _names_host(one, node))),
    )


def unfinished_successions(cluster: Json) -> Iterator[Succession]:
    """Yield the successions in the labels of a cluster.

    Raises:
        StackError: a label was changed by hand.
    """
    for key, text in (cluster["Spec"].get("Labels") or {}).items():
        if key.startswith(LABEL_PREFIX):
            try:
                yield msgspec.json.decode(text, type=Succession)
            except msgspec.DecodeError as error:
                raise StackError(f"the cluster's label {key} is invalid: {error}") from None


def about_inheritance(succession: Succession, host: str) -> str:
    """Say what the new host becomes."""
    labels = ", ".join(f"{key}={value}" for key, value in sorted(succession.labels.items()))
    text = f"{host} replaces {succession.name} as a {succession.role}"
    text += f", with the labels {labels}." if labels else "."
    if succession.availability != "active":
        text += (
            f" Its availability will be '{succession.availability}', so it takes no tasks:"
            " --availability active changes that."
        )
    return text


def about_constraints(
    succession: Succession, services: Sequence[Service], successor: Node | None = None
) -> Iterator[str]:
    """Yield a line for each constraint that names the dead host, and not its successor too."""
    for service in services:
        for constraint in _constraints_of(service):
            if constraint not in succession.constraints:
                continue
            text = f"{service['Spec']['Name']} has the constraint '{constraint}'"
            if successor is None:
                yield f"{text}, which names {succession.name} and may not apply to the new host"
            elif not _names_host(constraint, successor):
                effect = "does not keep it off" if "!=" in constraint else "keeps it off"
                yield f"{text}, which {effect} {node_name(successor)}: change it, and deploy"


def volumes_at_home(listed: Json, node_id: str) -> dict[str, Json]:
    """Return the volumes whose current data is on a node, from the API's list of volumes."""
    there = (one for one in listed["Volumes"] if one["NodeID"] == node_id)
    return {one["Name"]: one for one in there if one["Use"] == "data" or one.get("IsHome")}


def volumes_of_each_node(listed: Json, node_id: str) -> list[str]:
    """Return the volumes in use of which each node has its own, so that they have no backups."""
    return [
        volume["Name"]
        for volume in _local_with_data(listed, node_id)
        if volume["Use"] == "own" and not (volume.get("Aside") or volume.get("IsHome"))
    ]


def about_left_volumes(listed: Json, node_id: str) -> Iterator[str]:
    """Yield a line for each volume that its services give up, or have left already."""
    for name, volume in volumes_at_home(listed, node_id).items():
        if volume.get("IsDispensable"):
            yield f"{name}: {', '.join(volume['Services'])} will start empty, without this volume."
    homes = {one["Name"]: one["Node"] for one in listed["Volumes"] if one["Use"] == "data"}
    with_backups = {one["Name"] for one in listed.get("Copies", ())}
    for volume in _local_with_data(listed, node_id):
        name = volume["Name"]
        if volume.get("Aside") and name in homes:
            how = "was restored" if name in with_backups else "has begun anew, without its data,"
            yield f"{name}: It {how} on {homes[name]} already, and stays there."


def about_missing_data(listed: Json, succession: Succession, successor: Node) -> Iterator[str]:
    """Yield a line with the way out for each volume and path for which services still wait."""
    there = quote(node_name(successor))
    with_backups = {one["Name"] for one in listed.get("Copies", ()) if one["Kept"]}
    of_members = {one["Name"] for one in listed.get("Copies", ()) if one.get("IsBehindMembers")}
    for name, volume in volumes_at_home(listed, succession.node_id).items():
        is_unneeded = any(volume.get(key) for key in ("IsRenewable", "IsDispensable", "IsIdle"))
        if volume["Services"] and not is_unneeded and name not in succession.sources:
            way_back = f"load an archive with `stack volume load {name} -i FILE --node {there}`"
            if name in of_members:
                way_back = "other members replicate it, so restore no backup; copy their data"
            elif name in with_backups:
                way_back = f"restore one of `stack backup ls {name}` when that is possible"
            yield (
                f"{', '.join(volume['Services'])} waits for volume {name}: {way_back}, or start"
                f" empty with `stack volume use {name} {there}`"
            )
    for path in listed.get("Paths", ()):
        if path["NodeID"] == succession.node_id and path["Services"]:
            yield (
                f"{', '.join(path['Services'])} waits for path {path['Name']}: put its files on"
                f" {there}, then run `stack volume use {quote(path['Name'])} {there}`"
            )


def _usual_availability(node: Node) -> str:
    """Return a node's availability, or the one that it had before a drain for a reboot."""
    if turn := turn_of(node):
        return turn.availability
    return str(node["Spec"].get("Availability") or "active")


def _constraints_of(service: Service) -> Sequence[str]:
    return (service["Spec"]["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()


def _names_host(constraint: str, node: Node) -> bool:
    """Whether a constraint asks for a node's host, or excludes it."""
    is_about_host = constraint.strip().lower().startswith(_KEYS_OF_ONE_HOST)
    has_registered = bool(node.get("Description"))
    return is_about_host and has_registered and suits([constraint.replace("!=", "==")], node)


def _local_with_data(listed: Json, node_id: str) -> Iterator[Json]:
    """Yield the volumes on a node's own disk that services mount, and may have written to."""
    for volume in listed["Volumes"]:
        is_local = volume.get("Driver") == "local" and not volume.get("Options")
        is_written = volume.get("Content") not in ("given", "empty")
        if volume["NodeID"] == node_id and volume["Services"] and is_local and is_written:
            yield volume

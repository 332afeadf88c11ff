"""Words the one next step for a stack whose volumes are lost; `lost_sources` sorts those.

The *offer* has one command for all volumes that can come back, says which writes that loses, and
names what it leaves out. The scheduler writes it into each task of the stack that waits, from where
``stack status``, ``stack ps`` and the dashboard show it. The doctor and alerts get it as a finding.

The command names each volume and never the stack, so it takes back nothing that is alive. An
*owner* is a stack, or a service outside of stacks.
"""

from collections.abc import Collection, Iterator, Sequence
from shlex import quote

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.lost_sources import (
    Losses,
    Source,
    is_awaited,
    losses_of,
)
from cluster.features.backups.rules.lost_volumes import (
    age_of,
    fails_over_after_s,
    lost_with,
    obstacle_on_keeper,
)
from cluster.features.backups.rules.obstacles import owner_name, shown_name
from cluster.features.backups.rules.partial_runs import about_newer
from cluster.locality.homes import home_node, homes_of, node_with_data
from cluster.locality.place import DAY_NS, Offer
from cluster.locality.places import suits
from cluster.locality.storage import Storage, storage_map
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.wording import as_sentence


def offer_for(state: ClusterState, service: Service, now: Timestamp) -> Offer | None:
    """Return the offer for the owner of a service; None if it could only say to begin empty."""
    losses = losses_of(state, services_with(state, service))
    has_backups = any(groups.backups_of(state, storage.name) for storage in losses.missing)
    if not (losses.sources or losses.beside_live or losses.of_members or has_backups):
        return None
    return _offer_of(state, losses, now)


def offer_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield an error for each owner that is meant to run, and has lost volumes with backups."""
    storages = storage_map(state)
    waiting: dict[str, Service] = {}
    nodes: dict[str, set[str]] = {}
    for name, home in homes_of(state).items():
        if not is_awaited(state, name):
            continue
        for service in storages.group_of(Storage("volume", name)).services:
            if not service.spec.is_stopped:
                waiting.setdefault(owner_name(service), service)
                nodes.setdefault(owner_name(service), set()).add(home.node_name)
    for owner, service in waiting.items():
        offer = offer_for(state, service, now)
        if offer is not None and offer.can_restore:
            lost = sorted(nodes[owner])
            text = f"{owner} waits for lost data: it was on {', '.join(lost)}"
            found = finding("error", "services.lost-data", None, text, offer.text)
            yield found.about(services=[service.spec.name], nodes=lost, key=owner)


def about_rest(state: ClusterState, restored: Collection[str], now: Timestamp) -> list[str]:
    """Say what the owners of some volumes still lack when those are restored, if anything."""
    storages = storage_map(state)
    users = (storages.group_of(Storage("volume", name)).services for name in restored)
    owners = {owner_name(service): service for services in users for service in services}
    sentences = []
    for owner, service in owners.items():
        losses = losses_of(state, services_with(state, service), restored)
        if text := _offer_of(state, losses, now).text:
            sentences.append(f"More data of {owner} is lost. {as_sentence(text)}")
    return sentences


def about_passed_over(state: ClusterState, sources: Sequence[Source]) -> list[str]:
    """Name the backups that are newer than some sources, in a clause for each node and moment."""
    names: dict[str, list[str]] = {}
    for newer in (source.newer for source in sources if source.newer is not None):
        where = f"{newer.node.shown_name}, {obstacle_on_keeper(state, newer)}"
        names.setdefault(f"of {time_text(newer.taken_at)}, is on {where}", []).extend(newer.names)
    return [f"a newer backup of {', '.join(own)}, {facts}" for facts, own in names.items()]


def restore_command(sources: Sequence[Source]) -> str:
    """Return the command that restores the volumes of some sources."""
    names = sorted({name for source in sources for name in source.names})
    return f"stack backup restore {' '.join(names)}"


def services_with(state: ClusterState, service: Service) -> Sequence[Service]:
    """Return all services of a service's owner."""
    stack = stack_of(service.spec.labels)
    return list(state.services.find("stack", stack)) if stack else [service]


def _offer_of(state: ClusterState, losses: Losses, now: Timestamp) -> Offer:
    """Join the clauses of an offer. The first has the command, and is all that an alert quotes."""
    moments = [source.taken_at for source in (*losses.sources, *losses.beside_live)]
    until = min((age_of(at, now).until for at in moments), default=Timestamp(now + DAY_NS))
    rest = about_passed_over(state, losses.sources)
    rest += _about_constraints(state, losses.sources)
    rest += (_about_beside_live(state, source, now) for source in losses.beside_live)
    rest += (_about_member(name) for name in losses.of_members)
    rest += (_about_missing(state, storage) for storage in losses.missing)
    if not losses.sources:
        return Offer("; ".join(rest), until, can_restore=bool(losses.beside_live))
    command = _about_command(state, losses.sources, now)
    limits_s, troubles = _failovers(state, losses.sources)
    if len(limits_s) == len(losses.sources) and not rest:
        return Offer(command, until, can_restore=True, failover_after_s=max(limits_s.values()))
    automatic = (f"{name} fails over after {limit_s}s" for name, limit_s in limits_s.items())
    return Offer("; ".join((command, *rest, *automatic, *troubles)), until, can_restore=True)


def _about_command(state: ClusterState, sources: Sequence[Source], now: Timestamp) -> str:
    on_nodes = [source.on_nodes[0] for source in sources if source.on_nodes]
    places = []
    if on_nodes:
        places.append(f"on {', '.join(sorted({kept.node.shown_name for kept in on_nodes}))}")
    if len(on_nodes) < len(sources):
        places.append("off-site")
    oldest = min(source.taken_at for source in sources)
    age = age_of(oldest, now).text
    which = "backup"
    if any(source.newer for source in sources):
        which = "usable backup"
    elif any(about_newer(state, kept) for kept in on_nodes):
        which = "backup with the service's other volumes"
    if len({source.taken_at for source in sources}) > 1:
        age = f"up to {age}"
    return (
        f"the newest {which} is {age} old, {' and '.join(places)}, and lacks the writes since"
        f" {time_text(oldest)}: `{restore_command(sources)}` restores it"
    )


def _about_constraints(state: ClusterState, sources: Sequence[Source]) -> Iterator[str]:
    """Name the volumes whose services may run on no node that has their backups."""
    storages = storage_map(state)
    for source in sources:
        services = storages.group_of(Storage("volume", source.names[0])).services
        specs = [service.spec.task_template for service in services]
        fits = (all(suits(spec, kept.node) for spec in specs) for kept in source.on_nodes)
        if source.on_nodes and not any(fits):
            yield (
                f"the services of {', '.join(source.names)} start on"
                f" {source.on_nodes[0].node.shown_name} only once their constraints allow that"
            )


def _about_beside_live(state: ClusterState, source: Source, now: Timestamp) -> str:
    live = [name for name in source.names if node_with_data(state, name)]
    lost = [name for name in source.names if name not in live]
    return (
        f"the newest backup of {', '.join(lost)} is {age_of(source.taken_at, now).text} old, and"
        f" also takes back {', '.join(live)}, which is not lost:"
        f" `stack backup restore {' '.join(lost)}` restores them together"
    )


def _about_member(name: str) -> str:
    return (
        f"volume {name} must not go back to a backup, as other members replicate it: bring its"
        f" node back, or let it begin empty and join them again with `stack volume use {name} NODE`"
    )


def _about_missing(state: ClusterState, storage: Storage) -> str:
    name = storage.name
    if kept := _unusable(state, storage):
        return (
            f"the newest backup of volume {name} is on {kept.node.shown_name},"
            f" {obstacle_on_keeper(state, kept)}: see `stack backup ls {name}`"
        )
    use = f"`stack volume use {quote(name)} NODE`"
    way_out = f"begin without its data with {use}"
    if storage.kind == "path":
        way_out = f"put its files on another node, and run {use}"
    elif groups.backups_of(state, name):
        return (
            f"{shown_name(state, storage)} has only backups of earlier data, and its services wait:"
            f" see `stack backup ls {name}`, or {way_out}"
        )
    return f"{shown_name(state, storage)} has no backup, and its services wait: {way_out}"


def _unusable(state: ClusterState, storage: Storage) -> groups.BackupSet | None:
    """Return the newest backups of a lost volume that cannot be restored now, if it has such."""
    if storage.kind != "volume":
        return None
    sets = groups.restorable_sets(state, lost_with(state, storage.name))
    own = (kept for kept in sets if storage.name in kept.names)
    return next((kept for kept in own if obstacle_on_keeper(state, kept)), None)


def _failovers(state: ClusterState, sources: Sequence[Source]) -> tuple[dict[str, int], list[str]]:
    """Return the delay of each source that is restored automatically, and why others are not."""
    limits_s = {}
    troubles = []
    for source in sources:
        if not source.on_nodes or source.newer is not None:
            continue  # a failover takes only the newest backup on a node
        for name in source.names:
            node = home_node(state, name)
            if node is not None and node.status.state == "ready":  # the volume has vanished there
                continue
            try:
                limit_s = fails_over_after_s(state, name)
            except FailedPrecondition as reason:
                troubles.append(f"there is no automatic failover, as {reason}")
                break
            if not limit_s:
                continue
            if error := homes_of(state)[name].failover_error:
                troubles.append(f"automatic failover failed, and is retried: {error}")
            else:
                limits_s[name] = limit_s
            break
    return limits_s, list(dict.fromkeys(troubles))

"""Plans to fill the volumes of a new preview from the backups of another stack, the *source*.

The volumes are filled before the preview's first deployment, so that deployment is tried on a
transaction that is thrown away. From the start of the fill to its end the preview `is_filling`, and
gets no task. A fill that fails leaves it so, until one succeeds or the preview is removed.
`leader.preview_data` carries the plan out, as restores into other volumes (`other_volume`).
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.stacks import Deployment, deploy_stack
from cluster.commands.stack_revisions import has_services, services_of_stack
from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.health import with_data
from cluster.features.backups.rules.other_volume import VolumePair, choose_backups
from cluster.features.backups.rules.stack_runs import common_moment, peers_of, sets_at
from cluster.features.volumes.first_fills import FirstFill, plan_first_fill
from cluster.locality.homes import homes_of
from cluster.locality.storage import Storage, Use, storage_map, uses_of
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import Preview, stack_of
from cluster.model.tasks.anonymous_volumes import as_anonymous
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import AnonymousVolume, NodeVolume
from cluster.store.change import Deleted
from cluster.store.previews import being_removed, preview_of, preview_owning
from cluster.store.state import ClusterState, Writer
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.host_paths import normal_path

_MOST_SHOWN_REFUSALS: Final = 5


class WantedData(NamedTuple):
    """A preview, the stack whose data it is to get, and the deployment that is to follow."""

    preview: str
    source: str
    deployment: Deployment


class Copy(NamedTuple):
    """A volume of the preview, and the backups of one moment among which is its data."""

    part: VolumePair
    backups: groups.BackupSet

    @property
    def size_bytes(self) -> int:
        """The size of the volume's backup."""
        return self.backups.backups[self.backups.names.index(self.part.source)].size_bytes


class CopyGroup(NamedTuple):
    """Copies that must be on one node, and the nodes that suit their services, the best first."""

    copies: Sequence[Copy]
    nodes: Sequence[Node]


class DataPlan(NamedTuple):
    """What a preview gets, and a sentence for each volume that it does not get."""

    groups: Sequence[CopyGroup]
    omissions: Sequence[str]

    @property
    def parts(self) -> list[VolumePair]:
        """The volumes that are filled."""
        return [copy.part for group in self.groups for copy in group.copies]


class _Mounted(NamedTuple):
    """A service's mount of a volume; `place` is equal in all stacks of one compose file."""

    service: Service
    use: Use

    @property
    def volume(self) -> str:
        return self.use.storage.name

    @property
    def place(self) -> tuple[str, str]:
        spec = self.service.spec
        key = spec.name.removeprefix(f"{stack_of(spec.labels)}_")
        return key, normal_path(self.use.mount.target)


def has_own_data(state: ClusterState, name: str) -> bool:
    """Whether a preview has services, runs or volumes, other than those of an unfinished fill."""
    if present_preview(state, name).is_filling:
        return False
    runs = (stack_of(task.service_labels) for task in state.tasks.find("one-off", ""))
    has_volumes = any(volume.startswith(f"{name}_") for volume in homes_of(state))
    return has_services(state, name) or has_volumes or name in runs


def present_preview(state: ClusterState, name: str) -> Preview:
    """Return a preview that has not ended.

    Raises:
        FailedPrecondition: there is none.
    """
    preview = preview_of(state, name)
    if preview is None:
        raise FailedPrecondition(f"stack {name} is no preview: deploy it with --preview")
    if preview.has_ended:
        raise being_removed(name)
    return preview


def plan_data(state: ClusterState, wanted: WantedData, now: Timestamp, new_id: NewId) -> DataPlan:
    """Pair the volumes of a new preview with the source's newest backups, and find their nodes.

    Raises:
        ClusterError: the deployment is refused, there is nothing to copy, or a backup is of no use.
    """
    _check_is_new(state, wanted)
    of_source = list(_mounted(state, wanted.source))
    if not has_services(state, wanted.source):
        raise NotFound(f"--data-from: stack {wanted.source} not found: see `stack ls`")
    deployed = _after_deployment(state, wanted, now, new_id)
    of_preview = list(_mounted(deployed, wanted.preview))
    parts = list(_named_parts(wanted, of_source, of_preview))
    parts += _anonymous_parts(deployed, wanted, of_source, of_preview)
    copies = []
    omissions = []
    chosen: dict[str, groups.BackupSet] = {}
    for part in parts:
        if reason := _why_not_copied(state, wanted.source, part, chosen):
            omissions.append(f"volume {part.target} gets no data from {wanted.source}: {reason}")
        else:
            copies.append(Copy(part, chosen[part.source]))
    if not copies:
        volume = min((part.source for part in parts if part.source), default="VOLUME")
        raise FailedPrecondition(
            f"--data-from: stack {wanted.source} has no backup on a node for any volume of"
            f" {wanted.preview}",
            f"run `stack backup run {volume}`, and deploy again",
        )
    for copy in copies:
        _check_target(state, wanted.preview, copy)
    omissions += _unused_backups(state, wanted, of_source, parts)
    if len({copy.backups.taken_at for copy in copies}) > 1:
        omissions.append(
            f"the backups of {wanted.source} are of different moments, and may not match"
        )
    return DataPlan(list(_grouped(state, wanted, copies, now, new_id)), omissions)


def begin_filling(tx: Transaction, wanted: WantedData) -> Preview:
    """Keep a preview from getting tasks until `end_filling`, and return it.

    Raises:
        FailedPrecondition: it has ended or was deployed meanwhile.
    """
    _check_is_new(tx.state, wanted)
    preview = present_preview(tx.state, wanted.preview)
    filling = replace(preview, data_from=wanted.source, is_filling=True)
    _store(tx, wanted.preview, filling)
    return filling


def check_still_filling(state: ClusterState, name: str, begun: Preview) -> None:
    """Check that a preview is still the one that `begin_filling` has returned.

    Raises:
        FailedPrecondition: it was removed, and its name may be another stack's by now.
    """
    preview = preview_of(state, name)
    if preview is None or preview.has_ended or preview.began_at != begun.began_at:
        raise FailedPrecondition(f"preview {name} was removed while its volumes were filled")


def end_filling(tx: Transaction, name: str, begun: Preview, parts: Sequence[VolumePair]) -> None:
    """Let a preview get tasks, which then find its anonymous volumes too.

    Raises:
        FailedPrecondition: it was removed, or a user has removed one of its volumes.
    """
    check_still_filling(tx.state, name, begun)
    for part in parts:
        if part.target not in homes_of(tx.state):
            raise FailedPrecondition(f"volume {part.target} was removed meanwhile: deploy again")
    _record_anonymous(tx, parts)
    _store(tx, name, replace(present_preview(tx.state, name), is_filling=False))


def check_filled(tx: Writer) -> None:
    """Refuse a request that gives a service or a task to a preview whose fill has not ended.

    This is no check of specs, so the trials before a second attempt pass.

    Raises:
        FailedPrecondition: it does so.
    """
    for change in tx.changes:
        item = change.item
        if isinstance(change, Deleted) or not isinstance(item, Service | Task):
            continue
        name = stack_of(item.spec.labels if isinstance(item, Service) else item.service_labels)
        preview = preview_of(tx.state, name)
        if preview is not None and preview.is_filling:
            raise FailedPrecondition(
                f"preview {name} has not got all its data from {preview.data_from}",
                f"deploy it with --data-from {preview.data_from}, or run `stack rm {name}` first",
            ).naming_no_others()


def _check_is_new(state: ClusterState, wanted: WantedData) -> None:
    name = wanted.preview
    preview = present_preview(state, name)
    if has_own_data(state, name):
        raise FailedPrecondition(f"preview {name} was deployed meanwhile: deploy again")
    if preview.data_from not in {"", wanted.source}:
        raise FailedPrecondition(
            f"preview {name} already has data from {preview.data_from}",
            f"run `stack rm {name}` first",
        )


def _mounted(state: ClusterState, stack: str) -> Iterator[_Mounted]:
    """Yield the mounts of volumes that the first slots of a stack's services have."""
    storages = storage_map(state)
    for service in sorted(services_of_stack(state, stack), key=lambda one: one.spec.name):
        first_slot = next(iter(storages.slots_of(service)), 1)
        for use in uses_of(service, first_slot):
            if use.storage.kind == "volume":
                yield _Mounted(service, use)


def _after_deployment(
    state: ClusterState, wanted: WantedData, now: Timestamp, new_id: NewId
) -> ClusterState:
    tx = Transaction(state, now)
    lease = held_lease(state.stack_by_name(wanted.preview), now)
    deployment = replace(wanted.deployment, lease=lease.token if lease else "")
    deploy_stack(tx, wanted.preview, deployment, new_id)
    return tx.state


def _named_parts(
    wanted: WantedData, of_source: Sequence[_Mounted], of_preview: Sequence[_Mounted]
) -> Iterator[VolumePair]:
    """Yield the preview's named volumes, each with its source; that is "" if there is none.

    The source has the same name after the stack's prefix. A fixed name has no prefix, so otherwise
    it is the volume that the same service mounts at the same path.
    """
    mounts: dict[str, list[_Mounted]] = {}
    for mounted in of_preview:
        if not mounted.use.is_anonymous:
            mounts.setdefault(mounted.volume, []).append(mounted)
    candidates = {mounted.volume for mounted in of_source}
    sources = {name: wanted.source + name.removeprefix(wanted.preview) for name in mounts}
    sources = {name: source for name, source in sources.items() if source in candidates}
    by_place = {mounted.place: mounted.volume for mounted in of_source}
    for name, own in mounts.items():
        found = (by_place[mounted.place] for mounted in own if mounted.place in by_place)
        free = (source for source in found if source not in sources.values())
        source = sources.setdefault(name, next(free, ""))
        options = own[0].use.mount.volume_options
        labels = without_policy(options.labels if options is not None else None)
        yield VolumePair(source, name, labels, _dump_reader(own))


def _dump_reader(mounts: Sequence[_Mounted]) -> str:
    """Return the service that would read a volume's dump, "" if none has a command for that.

    Of several, it is the one that `groups.desired_backups` takes for a volume with backups.
    """
    able = (one for one in mounts if policy_of(one.use.mount).restore and not one.use.is_of_step)
    specs = [one.service.spec for one in able if one.service.spec.replicas]
    return min(specs, key=lambda spec: (spec.is_job, spec.name)).name if specs else ""


def _anonymous_parts(
    deployed: ClusterState,
    wanted: WantedData,
    of_source: Sequence[_Mounted],
    of_preview: Sequence[_Mounted],
) -> Iterator[VolumePair]:
    """Yield a volume for each anonymous one with data that a service of the same name has."""
    taken = {mounted.place for mounted in of_preview if not mounted.use.is_anonymous}
    in_dumps = groups.below_dumps(deployed, _dumped(of_source))
    for mounted in of_source:
        if not mounted.use.is_anonymous or mounted.place in taken or mounted.volume in in_dumps:
            continue
        key, _ = mounted.place
        service = deployed.service_by_name(f"{wanted.preview}_{key}")
        if service is not None and service.spec.mode_name == "replicated":
            target = mounted.use.mount.target
            name = anonymous_name(service.spec.name, 1, target)
            labels = anonymous_labels(wanted.preview, service.spec.name, 1, target)
            yield VolumePair(mounted.volume, name, labels)


def _dumped(mounts: Sequence[_Mounted]) -> set[str]:
    return {mounted.volume for mounted in mounts if policy_of(mounted.use.mount).dump}


def _why_not_copied(
    state: ClusterState, source: str, part: VolumePair, chosen: dict[str, groups.BackupSet]
) -> str:
    """Return why a volume gets no data. Otherwise return "", with its backups added to `chosen`.

    The backups that are chosen for one volume also serve the rest of its group, so that all show
    one moment.

    Raises:
        FailedPrecondition: a wanted backup is missing or damaged, or its node is not ready.
    """
    if not part.source:
        return "that stack has no such volume"
    if _is_written_by_others(state, source, part.source):
        return f"another stack also writes to {part.source}"
    if part.source not in chosen:
        hint = f"run `stack backup run {part.source}`, and deploy again"
        try:
            backups = _of_whole_run(state, part.source) or choose_backups(
                state, part.source, "", None
            )
        except NotFound as error:
            desired = groups.desired_backups(state).get(part.source)
            is_asked_for = desired is not None and not desired.is_default
            if is_asked_for and part.source in groups.backed_up_names(state):  # it would be missed
                text = f"--data-from: volume {part.source} has no backup yet"
                raise FailedPrecondition(text, hint) from error
            return f"{part.source} has no backup on a node"
        except FailedPrecondition as error:
            raise FailedPrecondition(f"--data-from: {error.text}", hint) from error
        for name in backups.names:
            chosen.setdefault(name, backups)
    kept = chosen[part.source]
    if stack_of(kept.backups[kept.names.index(part.source)].labels) not in {"", source}:
        return f"{part.source} was made for another stack"
    return ""


def _of_whole_run(state: ClusterState, name: str) -> groups.BackupSet | None:
    """Return a volume's backups from the last run that has the rest of its stack too, if any."""
    group = groups.group_of(state, name)
    if group is None or name not in homes_of(state):
        return None
    group = with_data(state, group)
    peers = peers_of(state, group)
    moment = common_moment(state, [group, *peers]) if peers else None
    found = sets_at(state, group.names, moment) if moment else []
    ready = (kept for kept in found if kept.node.status.state == "ready" and name in kept.names)
    return next((kept for kept in ready if not kept.is_damaged), None)


def _is_written_by_others(state: ClusterState, stack: str, volume: str) -> bool:
    """Whether a volume may have the data of another stack, which a permission does not name."""
    others = (service for service in state.services if stack_of(service.spec.labels) != stack)
    uses = (use for service in others for use in uses_of(service))
    return any(use.storage == Storage("volume", volume) and use.is_written for use in uses)


def _check_target(state: ClusterState, preview: str, copy: Copy) -> None:
    part = copy.part
    if preview_owning(state, part.target) != preview:
        raise FailedPrecondition(f"volume {part.target} does not belong to preview {preview}")
    if part.source in copy.backups.dumps and not part.dump_reader:
        raise FailedPrecondition(
            f"--data-from: the backup of volume {part.source} is a dump, and no service of the"
            " preview has a command that reads it",
            "give the volume dump and restore in x-stack, as in the files of that stack",
        )


def _unused_backups(
    state: ClusterState,
    wanted: WantedData,
    of_source: Sequence[_Mounted],
    parts: Sequence[VolumePair],
) -> Iterator[str]:
    """Name the source's volumes with backups for which the preview has no volume."""
    unused = {mounted.volume for mounted in of_source} - {part.source for part in parts}
    for name in sorted(unused & groups.backed_up_names(state)):
        yield f"volume {name} is not copied: {wanted.preview} has no such volume"


def _grouped(
    state: ClusterState, wanted: WantedData, copies: Sequence[Copy], now: Timestamp, new_id: NewId
) -> Iterator[CopyGroup]:
    """Group the copies as the preview's services need them, and find the nodes for each group."""
    expecting = Transaction(state, now)
    _record_anonymous(expecting, [copy.part for copy in copies])
    storages = storage_map(_after_deployment(expecting.state, wanted, now, new_id))
    together: dict[tuple[str, ...], list[Copy]] = {}
    for copy in copies:
        group = storages.group_of(Storage("volume", copy.part.target))
        if not group.services:
            raise FailedPrecondition(
                f"--data-from: volume {copy.part.target} would be on several nodes: run one replica"
            )
        together.setdefault(group.volumes, []).append(copy)
    for members in together.values():
        volume = members[0].part.target
        fill = FirstFill(volume, 0, wanted.preview, wanted.deployment, now)
        plan = plan_first_fill(expecting.state, fill, new_id)
        if not plan.nodes:
            reasons = "; ".join(plan.refusals[:_MOST_SHOWN_REFUSALS])
            raise FailedPrecondition(f"--data-from: no node suits volume {volume} ({reasons})")
        yield CopyGroup(members, plan.nodes)


def _record_anonymous(tx: Transaction, parts: Sequence[VolumePair]) -> None:
    """Make anonymous volumes storage of their slots, without waiting for their node's report."""
    cluster = tx.state.cluster
    assert cluster is not None, "a preview has a cluster"
    recorded = {**cluster.anonymous_volumes, **_anonymous_among(parts)}
    tx.update(replace(cluster, anonymous_volumes=dict(sorted(recorded.items()))))


def _anonymous_among(parts: Sequence[VolumePair]) -> Mapping[str, AnonymousVolume]:
    volumes = (NodeVolume(name=part.target, labels=part.labels) for part in parts)
    found = {volume.name: as_anonymous(volume) for volume in volumes}
    return {name: volume for name, volume in found.items() if volume is not None}


def _store(tx: Transaction, name: str, preview: Preview) -> None:
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "it has a preview"
    tx.update(replace(stack, preview=preview))

"""Decides when a preview ends and what goes with it, and records the progress of its removal.

The steps are `end_preview`, then `clear_state` once its tasks have stopped, then `note_cleaned` for
each node, and at last `finish_removal`. Each is stored, so `leader` can begin at any of them.
Until the last one, the name stays reserved, and so nothing under it can be another stack's.
"""

from collections.abc import Collection, Iterable
from typing import Any, Final

from msgspec.structs import replace

from cluster.commands.access.token_scope import stack_of_task
from cluster.commands.cluster import the_cluster
from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.previews import nodes_to_clean
from cluster.commands.networks import remove_network
from cluster.commands.services import drop_services
from cluster.commands.stack_revisions import archive_if_empty, services_of_stack
from cluster.errors import NotFound
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NodeId
from cluster.model.images.image_origin import repository, tagged_name
from cluster.model.images.pushed_image import PushedImage
from cluster.model.nodes.node import Node
from cluster.model.stack import Preview, Stack, plain_name, stack_of
from cluster.model.tasks.hooks import images_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.slots import with_desired_state
from cluster.store.audit_log import record
from cluster.store.previews import preview_of, previews_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.packs import PACKS_LABEL, repository_of

_CLOCK_SKEW_NS: Final = 60 * SECOND_NS
"""A push has the time of the manager that got it, whose clock may be behind the leader's."""


def is_due(stack: Stack, now: Timestamp) -> bool:
    """Whether a preview must end now; it waits for a deployment that holds its lease."""
    preview = stack.preview
    if preview is None or preview.has_ended:
        return False
    return preview.expires_at <= now and held_lease(stack, now) is None


def expire_preview(tx: Transaction) -> None:
    """End one of the previews that are due, so that each gets its own entry in the audit log."""
    before = tx.state
    due = next((stack for stack, _ in previews_in(before) if is_due(stack, tx.now)), None)
    if due is not None:
        end_preview(tx, due.name)
        record(tx, before, CLUSTER_ITSELF, "preview expire")


def end_preview(tx: Transaction, name: str) -> None:
    """Remove the services of a preview, and mark all the rest for removal.

    Raises:
        NotFound: the stack is no preview.
    """
    preview = preview_of(tx.state, name)
    if preview is None:
        raise NotFound(f"preview {name} not found")
    if preview.has_ended:
        return
    drop_services(tx, services_of_stack(tx.state, name))
    for task in tx.state.tasks.find("one-off", ""):
        if stack_of(task.service_labels) == name:
            tx.update(with_desired_state(task, TaskState.REMOVE, tx.now))
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "it has the preview"
    untouched = tuple(node.id for node in tx.state.nodes if _has_missed(node, name, preview))
    ended = replace(preview, ended_at=tx.now, cleaned_nodes=untouched)
    tx.update(replace(stack, rollout=None, preview=ended))
    archive_if_empty(tx, name)


def end_restored(tx: Transaction) -> None:
    """End the previews in a backup from which a cluster is restored.

    Since the backup, a preview may have gone and an ordinary stack may have taken its name. So only
    what is known to be older than the backup is removed.
    """
    written = [entry.meta.created_at for entry in tx.state.audit]
    for stack, preview in list(previews_in(tx.state)):
        reported = (volume for node in tx.state.nodes for volume in node.volumes or ())
        created = (one.created_at for one in reported if stack_of(one.labels) == stack.name)
        known_until = preview.known_until or max(stack.meta.updated_at, *written, *created, 0)
        end_preview(tx, stack.name)
        _update(tx, stack.name, known_until=known_until)


def has_stopped(state: ClusterState, name: str) -> bool:
    """Whether a preview has no transfer left, and no task except on nodes that are down."""
    for volume, home in the_cluster(state).volume_homes.items():
        if home.hold is not None and volume.startswith(f"{name}_"):
            return False  # a move could bring the volume to a node that has been cleaned
    for task in state.tasks:
        node = state.node(task.node_id)
        is_absent = node is not None and node.status.state == "down"
        if not is_absent and stack_of_task(state, task) == name:
            return False
    return True


def images_to_remove(
    state: ClusterState, name: str, pushed: Collection[PushedImage]
) -> list[PushedImage]:
    """Return the images and large project files that were pushed for a preview and nothing else."""
    preview = preview_of(state, name)
    if preview is None:
        return []
    own = [one for one in pushed if _was_pushed_for(state, name, preview, one)]
    used = images_of_others(state, name)
    used_names = set(map(tagged_name, used))
    others = (one for one in state.secrets if stack_of(one.spec.labels) != name)
    needed = {(one.spec.labels or {}).get(PACKS_LABEL, "") for one in others}
    needed |= {image.partition("@")[2] for image in used}
    needed -= {one.digest for one in pushed if one not in own}  # that record keeps the content
    return [one for one in own if one.name not in used_names and one.digest not in needed]


def images_of_others(state: ClusterState, name: str) -> set[str]:
    """Return the images that other stacks run, or could roll back to."""
    specs = [spec for one in state.services for spec in (one.spec, one.previous_spec) if spec]
    specs += [spec for revision in state.revisions for spec in revision.services]
    templates = [spec.task_template for spec in specs if stack_of(spec.labels) != name]
    templates += [
        task.spec for task in state.tasks if task.is_active and stack_of_task(state, task) != name
    ]
    return {image for template in templates for image in images_of(template) if image}


def note_images(tx: Transaction, name: str, images: Iterable[PushedImage]) -> None:
    """Remember images before the managers remove them, as nodes may have copies."""
    preview = preview_of(tx.state, name)
    if preview is not None and preview.has_ended:
        named = {f"{one.name}@{one.digest}" for one in images if not one.is_packs}
        _update(tx, name, images=tuple(sorted({*preview.images, *named})))


def clear_state(tx: Transaction, name: str) -> None:
    """Remove the secrets, configs, networks and recorded paths of a preview that has stopped.

    Raises:
        FailedPrecondition: a plain container is in one of its networks.
    """
    preview = preview_of(tx.state, name)
    if preview is None or not preview.has_ended:
        return
    state = tx.state
    for item in (*state.secrets, *state.configs, *state.networks):
        if stack_of(item.spec.labels) != name or not item.spec.name.startswith(f"{name}_"):
            continue
        if item.id in state.networks:
            remove_network(tx, item.id)
        else:
            tx.delete(item)
    cluster = the_cluster(tx.state)
    paths = {stack: records for stack, records in cluster.project_paths.items() if stack != name}
    homes = tuple(home for home in cluster.path_homes if home.stack != name)
    tx.update(replace(cluster, project_paths=paths, path_homes=homes))
    _update(tx, name, is_only_on_nodes=True, error="")


def volumes_to_remove(stack: Stack, node: Node) -> list[str]:
    """Return the volumes of a node that go with a preview: by both their name and their label."""
    preview = stack.preview
    if preview is None or not preview.has_ended:
        return []
    return [
        volume.name
        for volume in node.volumes or ()
        if is_volume_of(stack.name, volume.name, stack_of(volume.labels))
        and preview.is_known(volume.created_at)
    ]


def is_volume_of(name: str, volume: str, labelled_for: str) -> bool:
    """Whether a volume is one that was made for the preview with this name."""
    return labelled_for == name and volume.startswith(f"{name}_")


def note_cleaned(tx: Transaction, stack: Stack, node_id: NodeId) -> None:
    """Record that a node has nothing of a preview, unless a new one has got its name meanwhile."""
    preview = preview_of(tx.state, stack.name)
    if preview is not None and is_same(preview, stack.preview):
        cleaned = tuple(sorted({*preview.cleaned_nodes, node_id}))
        _update(tx, stack.name, cleaned_nodes=cleaned)
        _forget_homes(tx, stack.name)


def note_error(tx: Transaction, stack: Stack, error: str) -> None:
    """Record why the removal of a preview does not go on, or with "" that it does."""
    preview = preview_of(tx.state, stack.name)
    if preview is not None and is_same(preview, stack.preview):
        _update(tx, stack.name, error=error)


def is_finished(state: ClusterState, preview: Preview) -> bool:
    """Whether nothing of a preview is left but its name."""
    return preview.is_only_on_nodes and not nodes_to_clean(state, preview)


def finish_removal(tx: Transaction, name: str) -> None:
    """Free the name of a preview if nothing else is left of it."""
    stack = tx.state.stack_by_name(name)
    if stack is not None and stack.preview is not None and is_finished(tx.state, stack.preview):
        _forget_homes(tx, name)
        tx.delete(stack)


def is_same(preview: Preview, other: Preview | None) -> bool:
    """Whether both are states of one preview, and not of two that have had the same name."""
    return other is not None and preview.began_at == other.began_at


def is_list_for_logs_outdated(state: ClusterState) -> bool:
    """Whether the nodes' list of previews, whose logs make room first, is out of date."""
    return state.cluster is not None and state.cluster.log_retention.previews != _names(state)


def list_for_logs(tx: Transaction) -> None:
    """Renew the nodes' list of previews."""
    cluster = the_cluster(tx.state)
    retention = replace(cluster.log_retention, previews=_names(tx.state))
    tx.update(replace(cluster, log_retention=retention))


def _has_missed(node: Node, name: str, preview: Preview) -> bool:
    """Whether a node has been down since before a preview began, and has nothing of it."""
    was_down = node.status.state == "down" and 0 < node.status.since < preview.began_at
    has_volumes = any(one.name.startswith(f"{name}_") for one in node.volumes or ())
    return was_down and not has_volumes and not preview.images


def _names(state: ClusterState) -> tuple[str, ...]:
    return tuple(sorted(stack.name for stack, _ in previews_in(state)))


def _was_pushed_for(state: ClusterState, name: str, preview: Preview, image: PushedImage) -> bool:
    if image.pushed_at < preview.began_at - _CLOCK_SKEW_NS or not preview.is_known(image.pushed_at):
        return False
    if image.is_packs:  # several names of stacks can lead to the same repository
        stacks = (plain_name(stack.name) for stack in state.stacks)
        return [one for one in stacks if repository_of(one) == repository(image.name)] == [name]
    return image.last_built_for == name and all(build.stack == name for build in image.builds)


def _forget_homes(tx: Transaction, name: str) -> None:
    """Forget where a preview's volumes were, except on nodes that may still have them."""
    preview = preview_of(tx.state, name)
    assert preview is not None, "the callers have found it"
    waiting = {node.id for node in nodes_to_clean(tx.state, preview)}

    def stays(volume: str, node_id: NodeId) -> bool:
        if not volume.startswith(f"{name}_") or node_id in waiting:
            return True
        node = tx.state.node(node_id)
        return node is not None and not node.status.has_left and node.has_volume(volume)

    cluster = the_cluster(tx.state)
    homes = {key: home for key, home in cluster.volume_homes.items() if stays(key, home.node_id)}
    anonymous = {key: one for key, one in cluster.anonymous_volumes.items() if key in homes}
    left = tuple(one for one in cluster.left_volumes if stays(one.name, one.node_id))
    tx.update(replace(cluster, volume_homes=homes, anonymous_volumes=anonymous, left_volumes=left))


def _update(tx: Transaction, name: str, **members: Any) -> None:
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "the callers have found it"
    assert stack.preview is not None
    tx.update(replace(stack, preview=replace(stack.preview, **members)))

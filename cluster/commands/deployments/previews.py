"""Makes a stack a preview, and moves its expiry.

A preview is deleted with everything under its name. So a name can become that of a preview only
while nothing else has it. `cluster.features.previews` keeps it that way, and removes the preview.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.commands.deployments.leases import check_lease
from cluster.commands.stack_revisions import has_services, stack_object
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.services.service import ServiceSpec
from cluster.model.spec_struct import SpecStruct
from cluster.model.stack import Preview, Stack, archived_name, plain_name, stack_of
from cluster.model.tasks.volume_mounts import all_mounts
from cluster.model.units import SECOND_NS, DurationNs, after
from cluster.store.previews import being_removed, preview_of, preview_owning
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.previews import LONGEST_LIFETIME_S
from stack.engine_api.well_known import IMAGE_LABEL


class WantedPreview(SpecStruct, frozen=True, kw_only=True, gc=False):
    """How long a preview lives after each deployment, in ns.

    A client that has begun the preview sets `must_exist`, so that it gets no new, empty one.
    """

    lifetime: DurationNs = 0
    must_exist: bool = False


def keep_preview(
    tx: Transaction, name: str, wanted: WantedPreview, new_id: NewId, *, lease: str
) -> None:
    """Begin a preview, or move the expiry of an existing one; `lease` is the client's, or "".

    Raises:
        AlreadyExists: another client is deploying an ordinary stack of this name.
        FailedPrecondition: the name is not free for a preview, or the preview must exist and has
            ended.
        InvalidArgument: an invalid name or lifetime.
    """
    if not SECOND_NS <= wanted.lifetime <= LONGEST_LIFETIME_S * SECOND_NS:
        problem = f"{wanted.lifetime} ns is not from 1 to {LONGEST_LIFETIME_S} s"
        raise InvalidArgument(f"Preview.Lifetime: {problem}").naming_no_others()
    expires_at = after(tx.now, wanted.lifetime)
    former = preview_of(tx.state, name)
    if former is not None and not former.has_ended:
        preview = replace(former, lifetime_ns=wanted.lifetime, expires_at=expires_at)
    elif wanted.must_exist:
        raise FailedPrecondition(
            f"preview {name} has expired or was removed while this command ran, with its data",
            hint="run the command again for a new preview",
        ).naming_no_others()
    else:
        check_lease(tx, name, lease)
        _check_name_is_free(tx.state, name)
        preview = Preview(
            began_at=tx.now,
            lifetime_ns=wanted.lifetime,
            expires_at=expires_at,
            images=former.images if former is not None else (),  # absent nodes still have them
        )
    tx.update(replace(stack_object(tx, name, new_id), preview=preview))


def follow_deployment(
    tx: Transaction, name: str, wanted: WantedPreview | None, new_id: NewId, *, lease: str
) -> None:
    """Do as `keep_preview` for a deployment; an existing preview stays one without `wanted`."""
    present = preview_of(tx.state, name)
    if wanted is None and present is not None:
        if present.has_ended:
            raise being_removed(name)
        wanted = WantedPreview(lifetime=present.lifetime_ns)
    if wanted is not None:
        keep_preview(tx, name, wanted, new_id, lease=lease)


def check_not_preview(state: ClusterState, name: str) -> None:
    """Refuse the files of an ordinary stack, whose user does not expect its data to expire."""
    preview = preview_of(state, name)
    if preview is not None and not preview.has_ended:
        raise FailedPrecondition(
            _expiry_text(name),
            hint="deploy it with `stack deploy --preview`, or choose another name",
        ).naming_no_others()


def check_not_from_stack_file(state: ClusterState, spec: ServiceSpec) -> None:
    """Refuse a single new service of a preview that ``docker stack deploy`` sends."""
    if IMAGE_LABEL in spec.labels:
        check_not_preview(state, stack_of(spec.labels))


def expiry_warnings(state: ClusterState, before: ServiceSpec, now: ServiceSpec) -> list[str]:
    """Warn of an update of a preview's service outside a deployment, unless it only scales it.

    It may come from ``docker stack deploy``, whose user does not expect the data to expire.
    """
    name = stack_of(now.labels)
    only_scales = before.mode != now.mode and replace(before, mode=now.mode) == now
    if only_scales or preview_of(state, name) is None:
        return []
    return [_expiry_text(name)]


def nodes_to_clean(state: ClusterState, preview: Preview) -> list[Node]:
    """Return the nodes that may still have something of a preview that has ended."""
    members = (node for node in state.nodes if not node.status.has_left)
    return [node for node in members if node.id not in preview.cleaned_nodes]


def _expiry_text(name: str) -> str:
    return f"stack {name} is a preview, and is deleted with its data when it expires"


def _check_name_is_free(state: ClusterState, name: str) -> None:
    stack = state.stack_by_name(name)
    if stack is not None and stack.preview is not None:
        _check_only_images_are_left(state, stack, stack.preview)
    hint = "choose another name for the preview"
    if has_services(state, name) or (stack is not None and stack.revision):
        raise FailedPrecondition(f"stack {name} is no preview, and cannot become one", hint)
    if state.stack_by_name(archived_name(name)) is not None:
        text = f"{name} was an ordinary stack, whose data and logs may still exist"
        raise FailedPrecondition(text, hint)
    if taken := next(_taken_names(state, name), ""):
        text = f"a preview takes all names that begin with {name}_, but there is {taken}"
        raise FailedPrecondition(text, hint)


def _check_only_images_are_left(state: ClusterState, stack: Stack, preview: Preview) -> None:
    """Refuse a new preview until its predecessor is gone, but for absent nodes without its data."""
    if not preview.is_only_on_nodes:
        raise being_removed(stack.name)
    for node in nodes_to_clean(state, preview):
        if any(volume.name.startswith(f"{stack.name}_") for volume in node.volumes or ()):
            raise being_removed(stack.name, f", as node {node.shown_name} has its volumes")
        if node.status.state == "ready":
            raise being_removed(stack.name)


def _taken_names(state: ClusterState, name: str) -> Iterator[str]:
    """Yield what a new preview would take from others, or delete, as words for an error."""
    if owner := preview_owning(state, name):
        yield f"preview {owner}"
    for kind, called, stack in _named_things(state):
        if stack == name or called.startswith(f"{name}_"):
            yield f"{kind} {called}"
    others = {plain_name(stack.name) for stack in state.stacks}
    others |= {stack_of(service.spec.labels) for service in state.services}  # of Docker's client
    for other in sorted(others):
        if name.startswith(f"{other}_"):
            yield f"stack {other}, which may need them"


def _named_things(state: ClusterState) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and stack of everything that has a name; the stack may be ""."""
    for stack in state.stacks:
        yield "stack", plain_name(stack.name), ""
    for item in (*state.services, *state.networks, *state.secrets, *state.configs):
        yield type(item).__name__.lower(), item.spec.name, stack_of(item.spec.labels)
    for service in state.services:
        for mount in all_mounts(service.spec.task_template):
            if mount.type == "volume":
                yield "volume", mount.source, ""
    for node in state.nodes:
        for volume in node.volumes or ():
            yield "volume", volume.name, stack_of(volume.labels)
        for backup in node.backups:
            yield "a backup of volume", backup.volume, stack_of(backup.labels)
    cluster = state.cluster
    if cluster is not None:
        saved = cluster.offsite.saved if cluster.offsite is not None else {}
        for volume_name in (*cluster.volume_homes, *saved):
            yield "volume", volume_name, ""
        for volume_name, anonymous in cluster.anonymous_volumes.items():
            yield "volume", volume_name, anonymous.stack

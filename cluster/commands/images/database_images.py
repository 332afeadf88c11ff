"""Knows with which image each database has served its data, so that a moved tag upgrades none.

A newer server may refuse the files of an older one, or convert them with no way back. Our client
reads `database_images`, and keeps them itself (`stack.deploy.images.pull_policy`). Docker's client
has looked up every tag before it sends a spec, so `with_kept_image` puts the former image back.
"""

from msgspec.structs import replace

from cluster.commands.images.data_images import data_images, image_record
from cluster.commands.images.image_choice import Purpose
from cluster.commands.images.image_scope import choice_for
from cluster.locality.databases import has_database, is_database_service
from cluster.model.images.data_image import DataImage
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import Named
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.store.state import ClusterState
from stack.engine_api.databases import role_of
from stack.engine_api.well_known import IMAGE_LABEL


def database_images(state: ClusterState, stack: str) -> list[DataImage]:
    """Return the images of a stack's databases, then of removed ones with data, newest first."""
    services = sorted(state.services.find("stack", stack), key=lambda one: one.spec.name)
    present = (one for one in services if is_database_service(state, one.spec))
    removed = (one for one in reversed(data_images(state)) if one.stack == stack)
    return [
        *(image_record(service, service.spec.image) for service in present),
        *(one for one in removed if _was_database(state, one)),
    ]


def with_kept_image(
    state: ClusterState, named: Named, spec: ServiceSpec
) -> tuple[ServiceSpec, tuple[str, ...]]:
    """Return a spec of ``docker stack deploy`` in which a database keeps its image, and warnings.

    A digest in the file, and an image that a user has pushed to the cluster, are taken.
    """
    stack = stack_of(spec.labels)
    if "@" in spec.labels.get(IMAGE_LABEL, "@") or not is_database_service(state, spec):
        return spec, ()
    if choice_for(state, named, spec.image, (stack,), Purpose(stack)) is not None:
        return spec, ()
    tag = tagged_name(spec.image)
    sources = {mount.source for mount in mounts_of(spec.task_template)}
    former = max(
        (one for one in database_images(state, stack) if tagged_name(one.image) == tag),
        key=lambda one: (one.service == spec.name, not sources.isdisjoint(one.volumes)),
        default=None,
    )
    digest = spec.image.partition("@")[2]
    if former is None or former.image.partition("@")[2] == digest:
        return spec, ()
    template = spec.task_template
    placement = template.placement
    if placement is not None:  # Docker's client has put the platforms of the newer image there
        placement = replace(placement, platforms=former.platforms)
    container = replace(template.container, image=former.image)
    template = replace(template, container_spec=container, placement=placement)
    warning = (
        f"database {spec.name} keeps its image, although the tag may have moved: `docker service"
        f" update --image {spec.labels[IMAGE_LABEL]} {spec.name}` takes the newest one"
    )
    return replace(spec, task_template=template), (warning,) if digest else ()


def _was_database(state: ClusterState, record: DataImage) -> bool:
    """Whether a removed service was a database; its command is no longer known."""
    role = role_of(record.image)
    if role != "unknown":
        return role == "server"
    return any(has_database(state, volume) for volume in record.volumes)

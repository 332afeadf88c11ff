"""Changes one thing about a service or task, for clients that do not see its whole spec.

The dashboard gets specs without values of variables, so it cannot send a changed one back. The
functions for services return the spec that `services.update_service` is to store.
"""

from msgspec.structs import replace

from cluster.commands.lookup import find_task
from cluster.errors import FailedPrecondition
from cluster.model.placement import Platform
from cluster.model.services.service import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.restart_policy import policy_of
from cluster.store.transaction import Transaction


def scaled(spec: ServiceSpec, replicas: int) -> ServiceSpec:
    """Return a spec with another number of tasks.

    Raises:
        FailedPrecondition: the service has no such number.
    """
    if spec.mode_name != "replicated":
        kind = "runs on every suitable node" if spec.is_global else "is a job"
        raise FailedPrecondition(f"service {spec.name} cannot be scaled: it {kind}")
    return replace(spec, mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)))


def restarted(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec that replaces all tasks, as the service's update settings say."""
    template = spec.task_template
    return replace(spec, task_template=replace(template, force_update=template.force_update + 1))


def with_image(spec: ServiceSpec, digest: str, platforms: tuple[Platform, ...]) -> ServiceSpec:
    """Return a spec whose image has this digest; its tag remains.

    The spec keeps those of its platforms that are among the image's `platforms`. If there is no
    such platform, it gets the image's platforms instead.
    """
    template = spec.task_template
    container = replace(template.container, image=f"{tag_of(spec)}@{digest}")
    placement = template.placement
    if placement is not None and placement.platforms and platforms:
        kept = tuple(one for one in placement.platforms if one in platforms)
        placement = replace(placement, platforms=kept or platforms)
    return replace(
        spec, task_template=replace(template, container_spec=container, placement=placement)
    )


def tag_of(spec: ServiceSpec) -> str:
    """Return the image of a service without its digest, always with a tag.

    Raises:
        FailedPrecondition: the service has no image.
    """
    container = spec.task_template.container_spec
    if container is None:
        raise FailedPrecondition(f"service {spec.name} has no image")
    image = container.image.partition("@")[0]
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def restart_task(tx: Transaction, text: str) -> None:
    """Have a task replaced by a new one with the same settings, perhaps on another node.

    Raises:
        NotFound: the task does not exist.
        FailedPrecondition: it has ended, or nothing would take its place.
    """
    task = find_task(tx.state, text)
    service = tx.state.service(task.service_id)
    if service is None or not task.is_active:
        raise FailedPrecondition(f"task {task.name} has ended: restart the one that replaced it")
    if OutdatedCheck(tx.state, service)(task):
        raise FailedPrecondition(
            f"task {task.name} runs an earlier version of its service, and the roll-out replaces "
            "it: if that has stopped, deploy or roll back the service"
        )
    if policy_of(task).condition == "none":
        raise FailedPrecondition(
            f"task {task.name} would not be replaced, as its service has the restart condition "
            "none: restart the whole service"
        )
    tx.update(replace(task, is_restarted=True))

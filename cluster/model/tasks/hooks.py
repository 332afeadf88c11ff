"""The hooks of a service: what runs before its container starts, after that, and before it stops.

Each `pre_start` step has a container of its own.  `step_task` derives a task for that container
from the real task, so the executor gives a step its networks, files and checks like any task.
`post_start` and `pre_stop` run in the container of the task.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.ids import TaskId
from cluster.model.services.container import ContainerSpec, Driver, HealthCheck
from cluster.model.services.resources import ResourceRequirements
from cluster.model.services.service import ServiceSpec, TaskExtensions, TaskSpec
from cluster.model.units import SECOND_NS
from stack.engine_api.extensions import PreStartStep
lazy from cluster.model.tasks.task import Task  # `stack` starts faster without it

PRE_STOP_TIMEOUT_NS: Final = 600 * SECOND_NS
"""A container is stopped this long after its first `pre_stop` hook has begun, at the latest."""

HookResult = tuple[int, str]
"""The exit code of a hook, and its last lines if that is not 0."""


_SUFFIX: Final = ".pre_start."
_TEMPLATE: Final = ("ContainerSpec", "LogDriver", "Resources")
_INHERITED_MEMBERS: Final = ("Configs", "Env", "Healthcheck", "Secrets")
"""Members of ``ContainerSpec`` that a step cannot replace."""


def extensions_of(spec: TaskSpec) -> TaskExtensions:
    """Return the settings beyond the Engine API."""
    return spec.extensions or TaskExtensions()


def step_task(task: Task, number: int) -> Task:
    """Return a task whose container is that of a step.

    Raises:
        InvalidArgument: the step's settings are invalid.
    """
    step = extensions_of(task.spec).pre_start[number]
    return replace(
        task,
        id=part_id(task.id, str(number + 1)),
        spec=step_spec(task.spec, step),
        endpoint_spec=None,
        networks=tuple(attachment.for_steps() for attachment in task.networks),
        steps=(),
    )


def part_id(task_id: TaskId, name: str) -> TaskId:
    """Return an ID for something that a task owns on its node, such as a step."""
    return TaskId(f"{task_id}{_SUFFIX}{name}")


def owner_of(task_id: TaskId) -> TaskId:
    """Return the task to which a step belongs, or the task itself."""
    return TaskId(task_id.partition(_SUFFIX)[0])


def is_step(task_id: TaskId) -> bool:
    """Whether the ID is that of a step."""
    return _SUFFIX in task_id


class Run(NamedTuple):
    """A container that nodes run for a service: its own, or that of a `pre_start` step.

    `name` is for messages. `spec` is the service's spec with the settings of this container.
    """

    name: str
    spec: ServiceSpec


def runs_of(spec: ServiceSpec) -> Iterator[Run]:
    """Yield everything that nodes run for a service.

    Code that checks a service must check each of these, or a step could bypass a rule.
    `post_start` and `pre_stop` run in the service's own container, which is yielded first.

    Raises:
        InvalidArgument: the settings of a step are invalid.
    """
    yield Run(f"service {spec.name}", spec)
    template = spec.task_template
    for number, step in enumerate(extensions_of(template).pre_start):
        name = f"pre_start step {number + 1} of service {spec.name}"
        yield Run(name, replace(spec, task_template=step_spec(template, step)))


def step_spec(spec: TaskSpec, step: PreStartStep) -> TaskSpec:
    """Return the spec of a step: the service's with the step's own settings.

    Raises:
        InvalidArgument: the settings are invalid.
    """
    _check_members("template", step.template, _TEMPLATE)
    container = spec.container
    changes: Mapping[str, Any] = step.template.get("ContainerSpec") or {}
    for name in _INHERITED_MEMBERS:
        if name in changes:
            raise InvalidArgument(f"template.ContainerSpec.{name}: a step has that of its service")
    _check_members("template.ContainerSpec", changes, ContainerSpec.__struct_encode_fields__)
    made = _converted({k: v for k, v in changes.items() if v is not None}, ContainerSpec)
    names = zip(
        ContainerSpec.__struct_fields__, ContainerSpec.__struct_encode_fields__, strict=True
    )
    own = {name: getattr(made, name) for name, member in names if member in changes}
    spec = replace(
        spec,
        container_spec=replace(
            container,
            **own,
            env=_merged(container.env, step.environment),
            health_check=HealthCheck(test=("NONE",)),
        ),
        extensions=TaskExtensions(
            container=step.container,
            pull_policy=extensions_of(spec).pull_policy,
            addresses=extensions_of(spec).addresses,
        ),
    )
    if resources := step.template.get("Resources"):
        spec = replace(spec, resources=_converted(resources, ResourceRequirements))
    if log_driver := step.template.get("LogDriver"):
        spec = replace(spec, log_driver=_converted(log_driver, Driver))
    return spec


def images_of(spec: TaskSpec) -> Iterator[str]:
    """Yield the images of a task and of its steps."""
    if spec.container_spec is not None:
        yield spec.container_spec.image
    for step in extensions_of(spec).pre_start:
        container: Mapping[str, Any] = step.template.get("ContainerSpec") or {}
        yield str(container.get("Image") or "")


def step_name(spec: TaskSpec, number: int) -> str:
    """Name a step for messages, as "pre_start step 1 of 2 (migrate)"."""
    steps = extensions_of(spec).pre_start
    step = steps[number]
    container: Mapping[str, Any] = step.template.get("ContainerSpec") or {}
    words = container.get("Args") or container.get("Command") or (container.get("Image") or "",)
    return _name("pre_start step", number, len(steps), str(words[0]).partition("@")[0])


def hook_name(kind: str, number: int, command: tuple[str, ...], total: int) -> str:
    """Name a hook for messages, as "post_start hook 1 of 1 (warm-up)"."""
    return _name(f"{kind} hook", number, total, command[0] if command else "")


def _name(what: str, number: int, total: int, program: str) -> str:
    program = program.rpartition("/")[2]
    return f"{what} {number + 1} of {total}" + (f" ({program})" if program else "")


def _merged(entries: Iterable[str], changes: Mapping[str, str]) -> tuple[str, ...]:
    kept = (entry for entry in entries if entry.partition("=")[0] not in changes)
    return (*kept, *(f"{name}={value}" for name, value in changes.items()))


def _check_members(place: str, given: Mapping[str, Any], known: tuple[str, ...]) -> None:
    for name in given:
        if name not in known:
            raise InvalidArgument(f"{place}.{name}: a step has no such setting")


def _converted[T: msgspec.Struct](members: Mapping[str, Any], kind: type[T]) -> T:
    with InvalidArgument.wraps("template", msgspec.ValidationError):
        return msgspec.convert(members, kind)

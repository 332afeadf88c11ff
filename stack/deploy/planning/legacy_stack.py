"""Protects a stack that an earlier release deployed with other variables or another name.

`stack.compose.source` says whether earlier releases read a project differently.  If so,
`stack_reader` asks here before it compares anything.

The module can be removed once the stacks of those releases need not be supported any more.
"""

import contextlib
from collections.abc import Iterable, Iterator

from stack.compose.types import FormerReading
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.errors import EngineError, StackError, UsageError
from stack.translate.object_names import scoped, stack_label
from stack.translate.stack_spec import StackSpec


def refuse_second_stack(
    client: EngineClient, wanted: StackSpec, former: FormerReading, volumes: Iterable[Json]
) -> None:
    """Refuse to create a second stack for a project that is deployed under its former name.

    Raises:
        UsageError: services or volumes exist under that name.
    """
    if former.name == wanted.name:
        return
    existing = {volume["Name"] for volume in volumes}
    used = {source for spec in wanted.services for source in _sources(spec).values()}
    kind = "volume"
    left = _renamed(used - existing, wanted, former) & existing
    with contextlib.suppress(EngineError):  # a deploy token sees its own stacks only
        services = client.services({"label": stack_label(former.name)})
        running = {service["Spec"]["Name"] for service in services}
        if same := _renamed([spec["Name"] for spec in wanted.services], wanted, former) & running:
            kind = "service"
            left = same
    if left:
        raise UsageError(
            f"the stack would be named {wanted.name}, but {kind} {min(left)} exists: earlier "
            f"releases named this project {former.name}, as they {former.cause}. Give the name: "
            f"`stack deploy {former.name}` or COMPOSE_PROJECT_NAME={former.name} keeps that stack "
            "and its volumes, "
            f"`stack deploy {wanted.name}` starts another one with empty volumes"
        )


def refuse_other_storage(wanted: StackSpec, services: Iterable[Service]) -> None:
    """Check that no other deployment has placed data since the project's paths were decided.

    Raises:
        StackError: a service has a volume or path that `wanted` knows nothing of.
    """
    if wanted.seen_storage is None:
        return
    known = wanted.seen_storage.union(*(_sources(spec).values() for spec in wanted.services))
    mounted = {source for service in services for source in _sources(service["Spec"]).values()}
    if new := mounted - known:
        text = f"another deployment has mounted {max(new)} meanwhile, and nothing was changed"
        raise StackError(f"{text}: deploy again to use its data")


def _renamed(names: Iterable[str], wanted: StackSpec, former: FormerReading) -> set[str]:
    """Return the names that the stack's objects would have had under its former name."""
    prefix = scoped(wanted.name, "")
    return {scoped(former.name, one[len(prefix) :]) for one in names if one.startswith(prefix)}


def other_mounts(
    wanted: StackSpec, former: FormerReading, services: Iterable[Service]
) -> Iterator[str]:
    """Yield a sentence for each mount of a running service that gets another source."""
    running = {service["Spec"]["Name"]: _sources(service["Spec"]) for service in services}
    for spec in wanted.services:
        for target, source in _sources(spec).items():
            before = running.get(spec["Name"], {}).get(target)
            if before and before != source:
                yield (
                    f"service {spec['Name']} gets {source or 'an empty volume'} at {target}, and "
                    f"its data stays in {before}; earlier releases {former.cause}"
                )


def _sources(spec: Json) -> dict[str, str]:
    mounts = spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ()
    return {mount["Target"]: mount.get("Source", "") for mount in mounts}

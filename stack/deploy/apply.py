"""Applies the plan of a deployment: the managers get all steps in one request."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from stack.deploy.events import ObjectEvent, ScaleEvent
from stack.deploy.planning.plan import Step
from stack.deploy.previews import preview_request
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.extensions import dependencies_of
from stack.errors import OutOfSequence
from stack.translate.stack_spec import StackSpec


class Applied(msgspec.Struct, frozen=True):
    """The IDs of the stack's services, and the distinct warnings of the server."""

    service_ids: tuple[str, ...]
    warnings: tuple[str, ...]
    revision: int = 0
    is_watched: bool = False  # the managers decide whether it has succeeded


def keep(
    client: EngineClient,
    steps: Sequence[Step],
    notify: Callable[[ObjectEvent | ScaleEvent], None],
    logins: Mapping[str, str],
) -> Applied:
    """Notify of unchanged services, and send their logins, which may be newer than those in use."""
    for step in steps:
        notify(step.event)
    _update_in_place(client, steps, logins)
    return Applied(tuple(step.object_id for step in steps), warnings=())


def apply(
    client: EngineClient,
    stack: str,
    steps: Sequence[Step],
    notify: Callable[[ObjectEvent | ScaleEvent], None],
    logins: Mapping[str, str],
    about: Json,
) -> Applied:
    """Send the steps in one request, which the server applies as a whole or not at all.

    Requests of their own come first for labels of existing secrets and configs, and for registry
    logins of unchanged services.

    `about` holds the other members of the request, such as author and lease. `notify` is called
    with each object once the server has accepted the request.

    Raises:
        OutOfSequence: a service has changed since it was read; the request is not applied.
        EngineError: the API refused; the request is not applied.
    """
    kept = [step.object_id for step in steps if step.action == "keep"]
    _update_in_place(client, steps, logins)
    answer = client.deploy_stack(stack, {**about, **deployment_request(steps, logins)})
    followers = _restarted_with_dependencies(steps)
    for step in steps:
        _notify_of(step, followers, notify)
    return Applied(
        service_ids=(*kept, *answer["Services"]),
        warnings=tuple(dict.fromkeys(answer["Warnings"])),
        revision=answer["Revision"],
        is_watched=answer.get("IsWatched", False),
    )


def named_services(wanted: StackSpec, *, prune: bool) -> Json:
    """Return the members of a request that say what stays and ends, and whether in a preview.

    Services of disabled profiles stay too, unless the deployment prunes them.
    """
    names = [spec["Name"] for spec in wanted.services]
    if wanted.keeps_disabled or not prune:
        names += wanted.disabled
    members: Json = {"Named": names, "Prune": prune, "NoFailover": list(wanted.no_failover)}
    members["ProfileImages"] = list(wanted.profile_images)
    if wanted.preview_lifetime_s:
        members["Preview"] = preview_request(
            wanted.preview_lifetime_s, must_exist=wanted.has_preview_begun
        )
    return members


def deployment_request(steps: Iterable[Step], logins: Mapping[str, str]) -> Json:
    """Return the objects that one request creates and updates."""
    request: Json = {"Services": []}
    for step in steps:
        service = {"Spec": step.request, "RegistryAuth": logins.get(step.name, "")}
        match step.action, step.kind:
            case "create", "service":
                request["Services"].append(service)
            case "update", "service":
                version = step.current["Version"]["Index"]
                request["Services"].append({"ID": step.object_id, "Version": version, **service})
            case "create", kind:
                request.setdefault(f"{kind.capitalize()}s", []).append(step.request)
    return request


def _restarted_with_dependencies(steps: Sequence[Step]) -> dict[str, tuple[str, ...]]:
    """Return each unchanged service that may restart, with the dependencies that cause that.

    A dependency with `restart`, as ``links`` make one, passes its restart on to the service.
    `steps` have the dependencies first, so one pass finds whole chains.
    """
    restarting: set[str] = set()
    found = {}
    for step in steps:
        if step.kind != "service":
            continue
        if step.action == "update":
            restarting.add(step.name)
        elif step.action == "keep":
            needed = dependencies_of(step.current["Spec"].get("Labels") or {})
            causes = [name for name in needed if needed[name].restart and name in restarting]
            if causes:
                found[step.name] = tuple(causes)
                restarting.add(step.name)
    return found


def _notify_of(
    step: Step,
    followers: Mapping[str, tuple[str, ...]],
    notify: Callable[[ObjectEvent | ScaleEvent], None],
) -> None:
    """Send the event of a step, and another one if the step changes the number of replicas."""
    event = step.event
    if step.kind == "service" and step.name in followers:
        event = msgspec.structs.replace(event, restarts_with=followers[step.name])
    notify(event)
    if step.action == "update" and step.kind == "service":
        former = _replicas(step.current["Spec"])
        wanted = _replicas(step.request)
        if former is not None and wanted is not None and former != wanted:
            notify(ScaleEvent(name=step.name, former=former, wanted=wanted))  # perhaps set by hand


def _replicas(spec: Json) -> int | None:
    mode = spec.get("Mode") or {}
    return (mode["Replicated"] or {}).get("Replicas", 1) if "Replicated" in mode else None


def _update_in_place(
    client: EngineClient, steps: Iterable[Step], logins: Mapping[str, str]
) -> None:
    """Send the logins of unchanged services, and new labels of secrets and configs, all together.

    An update of an object that has changed meanwhile is tried once more.
    """
    due = [
        step
        for step in steps
        if (step.action == "keep" and logins.get(step.name))
        or (step.action == "update" and step.kind in {"secret", "config"})
    ]

    def update(step: Step, current: Mapping[str, Any]) -> None:
        version = current["Version"]["Index"]
        if step.kind in {"secret", "config"}:
            client.update_file(step.kind, step.object_id, version, step.request, is_repeatable=True)
        else:
            login = logins[step.name]
            client.update_service(
                step.object_id, version, current["Spec"], login, is_repeatable=True
            )

    with client.reading_ahead(*(partial(update, step, step.current) for step in due)):
        for step in due:
            try:
                update(step, step.current)
            except OutOfSequence:
                update(step, client.request("GET", f"/{step.kind}s/{step.object_id}"))

"""Reads the ``deploy`` section of a service, and the keys beside it that mean the same."""

import re
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from stack.compose.quantities import nano_cpus
from stack.compose.reader import Reader
from stack.compose.tree import Notice
from stack.compose.types import (
    Deploy,
    Placement,
    Resources,
    RestartPolicy,
    UpdateConfig,
)
from stack.engine_api.well_known import MAY_COMPLETE_LABEL

_Notify = Callable[[Notice], None]


def read_deploy(service: Reader, notice: _Notify) -> Deploy:
    """Read ``deploy``, ``restart``, ``scale`` and resource limits of a service.

    Raises:
        ComposeError: an invalid value.
    """
    deploy = service.below("deploy")
    mode = deploy.choice("mode", _MODES) or "replicated"
    if deploy.has("replicas"):
        count_reader = deploy
        count_key = "replicas"
    else:
        count_reader = service
        count_key = "scale"
    replicas = count_reader.integer(count_key)
    if mode.startswith("global") and replicas is not None:
        raise count_reader.fail(
            count_key, f"a {mode} service runs one task on every node: remove it"
        )
    if mode.endswith("-job"):
        for key in ("update_config", "rollback_config"):
            if deploy.has(key):
                raise deploy.fail(key, f"a {mode} has no rolling updates: remove it")
    resources = deploy.below("resources")
    back = deploy.below("rollback_config")
    rollback_config = _update_config(back)
    if rollback_config and rollback_config.failure_action == "rollback":
        rollback_config = replace(rollback_config, failure_action="pause")
        problem = "'rollback' is treated as 'pause', as a rollback is not rolled back: write pause"
        notice(back.notice("failure_action", problem, in_deploy=False))
    may_be_job = not any(map(service.has, _SERVER_KEYS))
    job_members = {"labels": {MAY_COMPLETE_LABEL: "true"}} if may_be_job else {}
    return deploy.read(
        Deploy,
        **job_members,
        mode=mode,
        replicas=replicas,
        endpoint_mode=deploy.string("endpoint_mode").lower(),
        limits=_resources(resources.below("limits"), service, _LIMITS),
        reservations=_resources(resources.below("reservations"), service, _RESERVATIONS),
        restart_policy=_restart_policy(service, deploy.below("restart_policy"), notice),
        update_config=_update_config(deploy.below("update_config")),
        rollback_config=rollback_config,
        placement=_placement(deploy.below("placement")),
    )


_SERVER_KEYS = ("restart", "deploy", "ports", "x-stack")
"""Without any of these keys a service may be a job, which Compose runs once."""

_MODES = ("replicated", "global", "replicated-job", "global-job")


class _OlderKeys(NamedTuple):
    """The keys of a service that set resources outside of ``deploy``; "" where there is none."""

    cpus: str
    memory: str
    pids: str


_LIMITS = _OlderKeys(cpus="cpus", memory="mem_limit", pids="pids_limit")
_RESERVATIONS = _OlderKeys(cpus="", memory="mem_reservation", pids="")
_NO_LIMIT = -1


def _resources(reader: Reader, service: Reader, older: _OlderKeys) -> Resources | None:
    """Read limits or reservations, falling back to the service's older keys."""
    if not reader.is_given and not any(map(service.has, older)):
        return None
    return Resources(
        nano_cpus=reader.parsed("cpus", nano_cpus, 0) or service.parsed(older.cpus, nano_cpus, 0),
        memory_bytes=reader.size("memory") or service.size(older.memory),
        pids=reader.integer("pids", _NO_LIMIT) or service.integer(older.pids, _NO_LIMIT) or 0,
        generic_resources=_generic_resources(reader),
    )


def _generic_resources(reader: Reader) -> tuple[dict[str, object], ...]:
    found: list[dict[str, object]] = []
    for _, item in reader.maps("generic_resources"):
        discrete = item.below("discrete_resource_spec")
        if discrete.is_given:
            spec = {"Kind": discrete.string("kind"), "Value": discrete.integer("value") or 0}
            found.append({"DiscreteResourceSpec": spec})
    return tuple(found)


_CONDITIONS = {
    "none": "none",
    "on-failure": "on-failure",
    "any": "any",
    "always": "any",
    "unless-stopped": "any",
    "no": "none",
}


def _restart_policy(service: Reader, policy: Reader, notice: _Notify) -> RestartPolicy | None:
    if not policy.is_given:
        return _restart(service)
    condition = policy.string("condition")
    if condition:
        if condition not in _CONDITIONS:
            problem = f"invalid value {condition!r}: expected none, on-failure or any"
            raise policy.fail("condition", problem)
        known = _CONDITIONS[condition]
        if known != condition:
            problem = f"{condition!r} is treated as {known!r}"
            notice(policy.notice("condition", problem, in_deploy=False))
        condition = known
    if service.has("restart"):
        problem = "not applied: deploy.restart_policy overrides it"
        notice(service.notice("restart", problem, in_deploy=False))
    return policy.read(RestartPolicy, condition=condition)


def _restart(service: Reader) -> RestartPolicy | None:
    text = service.string("restart")
    if not text:
        return None
    match = re.fullmatch(r"(no|always|unless-stopped|on-failure)(?::([0-9]{1,9}))?", text)
    if not match or (match[2] and match[1] != "on-failure"):
        allowed = "no, always, unless-stopped, on-failure or on-failure:N"
        raise service.fail("restart", f"invalid value {text!r}: expected {allowed}")
    attempts = int(match[2]) if match[2] else None
    return RestartPolicy(condition=_CONDITIONS[match[1]], max_attempts=attempts)


def _update_config(reader: Reader) -> UpdateConfig | None:
    if not reader.is_given:
        return None
    parallelism = reader.integer("parallelism")
    return reader.read(
        UpdateConfig,
        parallelism=1 if parallelism is None else parallelism,
        failure_action=reader.choice("failure_action", ("pause", "continue", "rollback")),
        max_failure_ratio=reader.number("max_failure_ratio"),
        order=reader.string("order"),
    )


_CONSTRAINT = re.compile(r"(?P<key>[A-Za-z_][\w.\-]*)\s*(?:==|!=)\s*\S.*")
_CONSTRAINT_KEYS = re.compile(
    r"node\.(id|hostname|ip|role|platform\.(os|arch)|labels\..+)|engine\.labels\..+", re.IGNORECASE
)


def _placement(reader: Reader) -> Placement:
    constraints = reader.strings("constraints")
    for text in constraints:
        match = _CONSTRAINT.fullmatch(text.strip())
        if match and not _CONSTRAINT_KEYS.fullmatch(match["key"]):  # managers check the syntax
            known = "node.id, .hostname, .ip, .role, .platform.os, .platform.arch, .labels.X"
            problem = f"invalid constraint {text!r}: expected one of {known}"
            raise reader.fail("constraints", problem)
    spread_over = tuple(item.string("spread") for _, item in reader.maps("preferences"))
    return reader.read(Placement, constraints=constraints, spread_over=spread_over)

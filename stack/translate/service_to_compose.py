"""Translates a ``ServiceSpec`` of the Engine API back to an entry of a compose file.

"Stackyard's label" is the service label whose JSON holds the settings that the API has no member
for (`stack.engine_api.extensions`).
"""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from stack.compose.quantities import duration_text
from stack.engine.payloads import Json
from stack.engine_api.well_known import (
    CONTAINER_NAME_LABEL,
    EXTENSION_LABEL,
    IMAGE_LABEL,
    NAMESPACE_LABEL,
    NO_ENTRYPOINT,
)
from stack.translate.container_extensions_to_compose import (
    add_container_settings,
    unknown_settings,
)
from stack.translate.file_values import user_labels
from stack.translate.json_members import member_at, set_member, without_empty
from stack.translate.mounts import RECURSIVE
from stack.translate.object_names import full_image


def _nonzero(value: Any) -> Any:
    return value or None


def _nonzero_duration(nanoseconds: int) -> str | None:
    return duration_text(nanoseconds) if nanoseconds else None


def _variables(pairs: Iterable[str]) -> dict[str, str]:
    return {name: value for name, _, value in (pair.partition("=") for pair in pairs)}


def _hosts(lines: Iterable[str]) -> list[str]:
    words = (line.split() for line in lines)
    return [f"{name}={address}" for address, *names in words for name in names]


def _ulimits(limits: Iterable[Json]) -> Json:
    return {one["Name"]: {"soft": one.get("Soft", 0), "hard": one.get("Hard", 0)} for one in limits}


def _recursive(options: Json) -> str | None:
    for word, members in RECURSIVE.items():
        if any(options.get(member) for member in members):
            return word
    return None


def _spread(preferences: Iterable[Json]) -> list[Json]:
    found = (one.get("Spread") for one in preferences)
    return [{"spread": spread["SpreadDescriptor"]} for spread in found if spread]


def _generic(resources: Iterable[Json]) -> list[Json]:
    found = (one.get("DiscreteResourceSpec") for one in resources)
    amounts = ({"kind": one["Kind"], "value": one["Value"]} for one in found if one)
    return [{"discrete_resource_spec": amount} for amount in amounts]


def _cpus(billionths: int) -> str:
    return f"{billionths / 1e9:.9f}".rstrip("0").rstrip(".") if billionths else ""


class _Row(NamedTuple):
    """A member of the API, and the key that says the same in a compose file."""

    member: str
    key: str
    convert: Callable[[Any], Any] = lambda value: value


_Rows = tuple[_Row, ...]

_CONTAINER: _Rows = (
    _Row("Command", "entrypoint"),
    _Row("Args", "command"),
    _Row("Env", "environment", _variables),
    _Row(
        "Labels", "labels", lambda labels: {k: v for k, v in labels.items() if k != NAMESPACE_LABEL}
    ),
    _Row("Hostname", "hostname"),
    _Row("Dir", "working_dir"),
    _Row("User", "user"),
    _Row("StopSignal", "stop_signal"),
    _Row("TTY", "tty", _nonzero),
    _Row("OpenStdin", "stdin_open", _nonzero),
    _Row("ReadOnly", "read_only", _nonzero),
    _Row("Groups", "group_add"),
    _Row("CapabilityAdd", "cap_add"),
    _Row("CapabilityDrop", "cap_drop"),
    _Row("Sysctls", "sysctls"),
    _Row("OomScoreAdj", "oom_score_adj", _nonzero),
    _Row("Hosts", "extra_hosts", _hosts),
    _Row("Ulimits", "ulimits", _ulimits),
    _Row("DNSConfig.Nameservers", "dns"),
    _Row("DNSConfig.Search", "dns_search"),
    _Row("DNSConfig.Options", "dns_opt"),
    _Row("Init", "init"),
    _Row("StopGracePeriod", "stop_grace_period", duration_text),
    _Row("Healthcheck.Test", "healthcheck.test"),
    _Row("Healthcheck.Retries", "healthcheck.retries"),
    _Row("Healthcheck.Interval", "healthcheck.interval", _nonzero_duration),
    _Row("Healthcheck.Timeout", "healthcheck.timeout", _nonzero_duration),
    _Row("Healthcheck.StartPeriod", "healthcheck.start_period", _nonzero_duration),
    _Row("Healthcheck.StartInterval", "healthcheck.start_interval", _nonzero_duration),
)
"""The members of ``ContainerSpec``."""

_LOGGING: _Rows = (_Row("Name", "driver"), _Row("Options", "options"))

_UPDATE: _Rows = (
    _Row("Parallelism", "parallelism"),
    _Row("Delay", "delay", _nonzero_duration),
    _Row("Monitor", "monitor", _nonzero_duration),
    _Row("FailureAction", "failure_action"),
    _Row("Order", "order"),
    _Row("MaxFailureRatio", "max_failure_ratio", _nonzero),
)
_RESTART: _Rows = (
    _Row("Condition", "condition"),
    _Row("MaxAttempts", "max_attempts", _nonzero),
    _Row("Delay", "delay", duration_text),
    _Row("Window", "window", duration_text),
)
_PLACEMENT: _Rows = (
    _Row("Constraints", "constraints"),
    _Row("Preferences", "preferences", _spread),
    _Row("MaxReplicas", "max_replicas_per_node"),
)
_RESOURCES: _Rows = (
    _Row("NanoCPUs", "cpus", _cpus),
    _Row("MemoryBytes", "memory", lambda size: str(size or "")),
    _Row("Pids", "pids"),
    _Row("GenericResources", "generic_resources", _generic),
)
_MOUNT: _Rows = (
    _Row("Type", "type"),
    _Row("Source", "source"),
    _Row("Target", "target"),
    _Row("ReadOnly", "read_only", _nonzero),
    _Row("Consistency", "consistency"),
    _Row("BindOptions.Propagation", "bind.propagation"),
    _Row("BindOptions", "bind.recursive", _recursive),
    _Row("VolumeOptions.NoCopy", "volume.nocopy", _nonzero),
    _Row("VolumeOptions.Subpath", "volume.subpath"),
    _Row("TmpfsOptions.SizeBytes", "tmpfs.size", _nonzero),
    _Row("TmpfsOptions.Mode", "tmpfs.mode", _nonzero),
)

_HANDLED_SEPARATELY = (
    *("Image", "Mounts", "Secrets", "Configs", "Isolation", "HealthCheck", "Privileges"),
)
_SAME_IN_FILES = ("depends_on", "post_start", "pre_stop", "pull_policy")  # of Stackyard's label


def service_entry(spec: Json) -> tuple[Json, list[str]]:
    """Return a service's entry, and notes on the settings that the entry cannot express.

    Networks, mounts, secrets and configs are left out, as they refer to other objects.
    """
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    entry: Json = {"image": _image(spec, container["Image"])}
    name = (spec.get("Labels") or {}).get(CONTAINER_NAME_LABEL)
    if name and member_at(spec, "Mode.Replicated.Replicas") in {None, 0, 1}:  # it may be scaled
        entry["container_name"] = name
    check = container.get("Healthcheck") or container.get("HealthCheck")
    entry |= _entry({**container, "Healthcheck": check}, _CONTAINER)
    if tuple(container.get("Command") or ()) == NO_ENTRYPOINT:
        entry["entrypoint"] = []
    if template.get("LogDriver"):
        entry["logging"] = _entry(template["LogDriver"], _LOGGING)
    document = beyond_the_api(spec)
    endpoint = spec.get("EndpointSpec") or {}
    settings = document.get("ports") or ()
    if ports := [one for port in endpoint.get("Ports") or () for one in _port(port, settings)]:
        entry["ports"] = ports
    if deploy := _deploy(spec, template):
        entry["deploy"] = deploy
    add_container_settings(entry, document.get("container", {}), container.get("Privileges") or {})
    entry.update({name: document[name] for name in _SAME_IN_FILES if name in document})
    if "http" in document:
        routes = [{**one, "name": one["name"] + one.get("path", "")} for one in document["http"]]
        entry["x-stack"] = {"http": [without_empty({**one, "path": ""}) for one in routes]}
    if "schedule" in document:
        entry.setdefault("x-stack", {})["schedule"] = document["schedule"]
    if "time_limit_ns" in document:
        entry.setdefault("x-stack", {})["time_limit"] = duration_text(document["time_limit_ns"])
    return entry, list(_notes(spec, container))


def _deploy(spec: Json, template: Json) -> Json:
    deploy: Json = _mode(spec.get("Mode") or {})
    if labels := user_labels(spec.get("Labels")):
        deploy["labels"] = labels
    endpoint = (spec.get("EndpointSpec") or {}).get("Mode")
    if endpoint and endpoint != "vip":
        deploy["endpoint_mode"] = endpoint
    for member, word in (("UpdateConfig", "update_config"), ("RollbackConfig", "rollback_config")):
        if spec.get(member):
            deploy[word] = _entry({"Parallelism": 1, **spec[member]}, _UPDATE)
    if template.get("RestartPolicy"):
        deploy["restart_policy"] = _entry(template["RestartPolicy"], _RESTART)
    resources = template.get("Resources") or {}
    limits = {
        "limits": _entry(resources.get("Limits"), _RESOURCES),
        "reservations": _entry(resources.get("Reservations"), _RESOURCES),
    }
    placement = _entry(template.get("Placement"), _PLACEMENT)
    return deploy | without_empty({"placement": placement, "resources": without_empty(limits)})


def _entry(members: Json | None, rows: _Rows) -> Json:
    """Translate the members that `rows` name to compose keys; empty ones are left out."""
    entry: Json = {}
    for row in rows:
        value = member_at(members or {}, row.member)
        if value is not None:
            value = row.convert(value)
        if value not in (None, "", [], {}):
            set_member(entry, row.key, value)
    return entry


def _image(spec: Json, running: str) -> str:
    """Return the image as the file named it, unless the service runs another image now.

    The digest is left out, as the next deployment asks the registry for it.
    """
    written = str((spec.get("Labels") or {}).get(IMAGE_LABEL, ""))
    is_same = written and full_image(running.split("@", 1)[0]) == full_image(written)
    return written if is_same else running


def _notes(spec: Json, container: Json) -> Iterator[str]:
    known = {*_HANDLED_SEPARATELY, *(row.member.partition(".")[0] for row in _CONTAINER)}
    for name in sorted(set(container) - known):
        if container[name]:
            yield f"ContainerSpec.{name} is not in the file"
    if (container.get("Privileges") or {}).get("CredentialSpec"):
        yield "ContainerSpec.Privileges.CredentialSpec is not in the file"
    for mount in container.get("Mounts") or ():
        if (mount.get("TmpfsOptions") or {}).get("Options"):
            yield f"options of the tmpfs at {mount['Target']} are not in the file"
    document = beyond_the_api(spec)
    if not unknown_settings(document.get("container", {})):
        document.pop("container", None)
    written = {"http", "networks", "ports", "schedule", "shared_volumes", "time_limit_ns"}
    if others := sorted(set(document) - {*written, *_SAME_IN_FILES}):
        yield f"settings of Stackyard's own label are not in the file: {', '.join(others)}"


def mount_entry(mount: Json) -> Json:
    """A mount; its source is named as in the cluster."""
    return _entry(mount, _MOUNT)


def _port(port: Json, settings: Iterable[Json]) -> Iterator[Json]:
    """One entry for each address that the port is limited to."""
    protocol = port.get("Protocol") or "tcp"
    numbers = (port["TargetPort"], port.get("PublishedPort") or 0, protocol)
    known = {(s["target"], s.get("published", 0), s.get("protocol", "tcp")): s for s in settings}
    setting = known.get(numbers, {})
    addresses = setting.get("allow_at") if setting.get("allow") else setting.get("host_ips")
    for address in addresses or [""]:
        yield without_empty(
            {
                "target": port["TargetPort"],
                "published": port.get("PublishedPort"),
                "protocol": protocol,
                "mode": port.get("PublishMode") or "ingress",
                "name": port.get("Name"),
                "host_ip": address,
                "x-hide-client": setting.get("hide_client"),
                "x-allow": setting.get("allow"),
            }
        )


def beyond_the_api(spec: Json) -> Json:
    """The settings in Stackyard's own label of a service."""
    text = (spec.get("Labels") or {}).get(EXTENSION_LABEL)
    return dict(json.loads(text)) if text else {}


def _mode(mode: Json) -> Json:
    if "Global" in mode:
        return {"mode": "global"}
    if "GlobalJob" in mode:
        return {"mode": "global-job"}
    if "ReplicatedJob" in mode:
        total = (mode["ReplicatedJob"] or {}).get("TotalCompletions", 1)
        return {"mode": "replicated-job", "replicas": total}
    replicas = (mode.get("Replicated") or {}).get("Replicas", 1)
    return {} if replicas == 1 else {"replicas": replicas}

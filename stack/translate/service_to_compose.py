"""Translates a ``ServiceSpec`` of the Engine API back to an entry of a compose file."""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from stack.compose.quantities import duration_text
from stack.engine.payloads import Json
from stack.engine_api.well_known import EXTENSION_LABEL, IMAGE_LABEL, NAMESPACE_LABEL
from stack.translate.json_members import member_at, set_member, without_empty
from stack.translate.mounts import RECURSIVE
from stack.translate.object_names import full_image


def _nonzero(value: Any) -> Any:
    return value or None


def _pause(nanoseconds: int) -> str | None:
    return duration_text(nanoseconds) if nanoseconds else None


def _variables(pairs: Iterable[str]) -> dict[str, str]:
    return {name: value for name, _, value in (pair.partition("=") for pair in pairs)}


def _hosts(lines: Iterable[str]) -> list[str]:
    words = (line.split() for line in lines)
    return [f"{name}={address}" for address, *names in words for name in names]


def _ulimits(limits: Iterable[Json]) -> Json:
    return {one["Name"]: {"soft": one.get("Soft", 0), "hard": one.get("Hard", 0)} for one in limits}


def _recursive(options: Json) -> str | None:
    found = (word for word, said in RECURSIVE.items() if any(options.get(one) for one in said))
    return next(found, None)


def _spread(preferences: Iterable[Json]) -> list[Json]:
    found = (one.get("Spread") for one in preferences)
    return [{"spread": spread["SpreadDescriptor"]} for spread in found if spread]


def _generic(resources: Iterable[Json]) -> list[Json]:
    found = (one.get("DiscreteResourceSpec") for one in resources)
    amounts = ({"kind": one["Kind"], "value": one["Value"]} for one in found if one)
    return [{"discrete_resource_spec": amount} for amount in amounts]


def _cpus(billionths: int) -> str:
    return f"{billionths / 1e9:.9f}".rstrip("0").rstrip(".") if billionths else ""


_Rows = tuple[tuple[str, str] | tuple[str, str, Callable[[Any], Any]], ...]

_CONTAINER: _Rows = (
    ("Command", "entrypoint"),
    ("Args", "command"),
    ("Env", "environment", _variables),
    ("Labels", "labels", lambda labels: {k: v for k, v in labels.items() if k != NAMESPACE_LABEL}),
    ("Hostname", "hostname"),
    ("Dir", "working_dir"),
    ("User", "user"),
    ("StopSignal", "stop_signal"),
    ("TTY", "tty", _nonzero),
    ("OpenStdin", "stdin_open", _nonzero),
    ("ReadOnly", "read_only", _nonzero),
    ("Groups", "group_add"),
    ("CapabilityAdd", "cap_add"),
    ("CapabilityDrop", "cap_drop"),
    ("Sysctls", "sysctls"),
    ("OomScoreAdj", "oom_score_adj", _nonzero),
    ("Hosts", "extra_hosts", _hosts),
    ("Ulimits", "ulimits", _ulimits),
    ("DNSConfig.Nameservers", "dns"),
    ("DNSConfig.Search", "dns_search"),
    ("DNSConfig.Options", "dns_opt"),
    ("Init", "init"),
    ("StopGracePeriod", "stop_grace_period", duration_text),
    ("Healthcheck.Test", "healthcheck.test"),
    ("Healthcheck.Retries", "healthcheck.retries"),
    ("Healthcheck.Interval", "healthcheck.interval", _pause),
    ("Healthcheck.Timeout", "healthcheck.timeout", _pause),
    ("Healthcheck.StartPeriod", "healthcheck.start_period", _pause),
    ("Healthcheck.StartInterval", "healthcheck.start_interval", _pause),
    ("Privileges.NoNewPrivileges", "security_opt", lambda on: ["no-new-privileges"] * on),
)
"""Members of ``ContainerSpec``, the keys that say the same in a file, and how if not as it is."""

_LOGGING: _Rows = (("Name", "driver"), ("Options", "options"))

_UPDATE: _Rows = (
    ("Parallelism", "parallelism"),
    ("Delay", "delay", _pause),
    ("Monitor", "monitor", _pause),
    ("FailureAction", "failure_action"),
    ("Order", "order"),
    ("MaxFailureRatio", "max_failure_ratio", _nonzero),
)
_RESTART: _Rows = (
    ("Condition", "condition"),
    ("MaxAttempts", "max_attempts", _nonzero),
    ("Delay", "delay", duration_text),
    ("Window", "window", duration_text),
)
_PLACEMENT: _Rows = (
    ("Constraints", "constraints"),
    ("Preferences", "preferences", _spread),
    ("MaxReplicas", "max_replicas_per_node"),
)
_RESOURCES: _Rows = (
    ("NanoCPUs", "cpus", _cpus),
    ("MemoryBytes", "memory", lambda size: str(size or "")),
    ("Pids", "pids"),
    ("GenericResources", "generic_resources", _generic),
)
_MOUNT: _Rows = (
    ("Type", "type"),
    ("Source", "source"),
    ("Target", "target"),
    ("ReadOnly", "read_only", _nonzero),
    ("Consistency", "consistency"),
    ("BindOptions.Propagation", "bind.propagation"),
    ("BindOptions", "bind.recursive", _recursive),
    ("VolumeOptions.NoCopy", "volume.nocopy", _nonzero),
    ("VolumeOptions.Subpath", "volume.subpath"),
    ("TmpfsOptions.SizeBytes", "tmpfs.size", _nonzero),
    ("TmpfsOptions.Mode", "tmpfs.mode", _nonzero),
)

_ELSEWHERE = ("Image", "Mounts", "Secrets", "Configs", "Isolation", "HealthCheck")
_SAME_IN_FILES = ("depends_on", "post_start", "pre_stop", "pull_policy")  # of Stackyard's label


def service_entry(spec: Json) -> tuple[Json, list[str]]:
    """The entry without what refers to other objects, and notes on what it does not say."""
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    entry: Json = {"image": _image(spec, container["Image"])}
    check = container.get("Healthcheck") or container.get("HealthCheck")
    entry |= _entry({**container, "Healthcheck": check}, _CONTAINER)
    if template.get("LogDriver"):
        entry["logging"] = _entry(template["LogDriver"], _LOGGING)
    document = beyond_the_api(spec)
    endpoint = spec.get("EndpointSpec") or {}
    settings = document.get("ports") or ()
    if ports := [one for port in endpoint.get("Ports") or () for one in _port(port, settings)]:
        entry["ports"] = ports
    if deploy := _deploy(spec, template):
        entry["deploy"] = deploy
    entry.update({name: document[name] for name in _SAME_IN_FILES if name in document})
    if "http" in document:
        routes = [{**one, "name": one["name"] + one.get("path", "")} for one in document["http"]]
        entry["x-stack"] = {"http": [without_empty({**one, "path": ""}) for one in routes]}
    if "schedule" in document:
        entry.setdefault("x-stack", {})["schedule"] = document["schedule"]
    return entry, list(_notes(spec, container))


def _deploy(spec: Json, template: Json) -> Json:
    deploy: Json = _mode(spec.get("Mode") or {})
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
    """What a file says of the members that rows name; empty ones are left out."""
    entry: Json = {}
    for member, key, *convert in rows:
        value = member_at(members or {}, member)
        value = convert[0](value) if convert and value is not None else value
        if value not in (None, "", [], {}):
            set_member(entry, key, value)
    return entry


def _image(spec: Json, running: str) -> str:
    """The image as it was written; its registry is asked for the digest when it is deployed."""
    written = str((spec.get("Labels") or {}).get(IMAGE_LABEL, ""))
    is_same = written and full_image(running.split("@", 1)[0]) == full_image(written)
    return written if is_same else running


def _notes(spec: Json, container: Json) -> Iterator[str]:
    known = {*_ELSEWHERE, *(member.partition(".")[0] for member, *_ in _CONTAINER)}
    for name in sorted(set(container) - known):
        if container[name]:
            yield f"ContainerSpec.{name} is not in the file"
    privileges = container.get("Privileges") or {}
    if any(
        privileges.get(name) for name in ("CredentialSpec", "SELinuxContext", "Seccomp", "AppArmor")
    ):
        yield "ContainerSpec.Privileges is not in the file"
    for mount in container.get("Mounts") or ():
        if (mount.get("TmpfsOptions") or {}).get("Options"):
            yield f"options of the tmpfs at {mount['Target']} are not in the file"
    document = beyond_the_api(spec)
    if not set(document.get("container", ())) - {"project_files", "volume_fills"}:
        document.pop("container", None)
    if others := sorted(set(document) - {"http", "ports", "shared_volumes", *_SAME_IN_FILES}):
        yield f"settings of Stackyard's own label are not in the file: {', '.join(others)}"


def mount_entry(mount: Json) -> Json:
    """A mount; its source is named as in the cluster."""
    return _entry(mount, _MOUNT)


def _port(port: Json, settings: Iterable[Json]) -> Iterator[Json]:
    """One entry for each address that the port is limited to."""
    protocol = port.get("Protocol") or "tcp"
    numbers = (port["TargetPort"], port.get("PublishedPort") or 0, protocol)
    known = {(s["target"], s.get("published", 0), s.get("protocol", "tcp")): s for s in settings}
    said = known.get(numbers, {})
    for address in said.get("allow_at" if said.get("allow") else "host_ips") or [""]:
        yield without_empty(
            {
                "target": port["TargetPort"],
                "published": port.get("PublishedPort"),
                "protocol": protocol,
                "mode": port.get("PublishMode") or "ingress",
                "name": port.get("Name"),
                "host_ip": address,
                "x-hide-client": said.get("hide_client"),
                "x-allow": said.get("allow"),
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

"""Lists the options of ``stack service create`` and ``update``, and applies them to a spec.

Names and meanings are those of Docker's client.  A *setting* has one value; a *list* is given by
repeating its option, and changed by ``--NAME-add`` and ``--NAME-rm``, or by ``--NAME`` where
Docker's client adds so.
"""

import shlex
from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from typing import Any, Final

import msgspec

from stack.compose.budget import check_published
from stack.engine.payloads import Json
from stack.errors import UsageError
from stack.translate import option_values as v
from stack.translate.json_members import member_at, set_member
from stack.translate.security import updated

_CONTAINER = "TaskTemplate.ContainerSpec"
_ADDED = f"{_CONTAINER}.CapabilityAdd"
_DROPPED = f"{_CONTAINER}.CapabilityDrop"
_RESTART = "TaskTemplate.RestartPolicy"
_LIMITS = "TaskTemplate.Resources.Limits"
_RESERVED = "TaskTemplate.Resources.Reservations"
_PLACEMENT = "TaskTemplate.Placement"


class Setting(msgspec.Struct, frozen=True):
    """An option with one value."""

    name: str
    path: str
    read: v.Reader
    metavar: str
    help: str
    choices: tuple[str, ...] = ()
    short: str = ""


class Many(msgspec.Struct, frozen=True):
    """An option that may be repeated; one text may stand for several entries.

    `identity` returns the key of an entry: ``--NAME-rm`` takes that key, and a later entry with the
    same key replaces it. `other_names` returns further names that ``--NAME-rm`` accepts. The
    entries of a mapping are pairs.
    """

    name: str
    path: str
    read: v.Reader
    metavar: str
    help: str
    identity: Callable[[Any], str] = str
    other_names: Callable[[Any], Sequence[str]] = lambda _: ()
    is_mapping: bool = False
    short: str = ""
    is_added_by_name: bool = False

    @property
    def adding(self) -> str:
        """The option of an update that adds, without its dashes."""
        return self.name if self.is_added_by_name else f"{self.name}-add"


def _target_of_file(item: Json) -> str:
    return str(item["File"]["Name"])


def _identity_of_port(item: Json) -> str:
    place = f"{item.get('PublishedPort', 0)}:{_target(item)}"
    return f"{place}/host" if item.get("PublishMode") == "host" else place


def _target(item: Json) -> str:
    return f"{item.get('TargetPort', 0)}/{item.get('Protocol') or 'tcp'}"


def _names_of_file(item: Json) -> Sequence[str]:
    names = (item.get(member) for member in ("SecretName", "ConfigName", "name"))
    return [name for name in names if name]


def _names_of_port(item: Json) -> Sequence[str]:
    target = _target(item)
    texts = [target, f"{item.get('PublishedPort', 0)}:{target}"]
    return [*texts, *(one.removesuffix("/tcp") for one in texts)]


def _names_of_host(line: str) -> Sequence[str]:
    address, *names = line.split()
    return [*names, *(f"{name}:{address}" for name in names)]


def _policy(name: str) -> tuple[Setting, ...]:
    """Return the options of the "update" or the "rollback" policy."""
    path = f"{name.capitalize()}Config"
    actions = ("pause", "continue", "rollback") if name == "update" else ("pause", "continue")
    return (
        Setting(f"{name}-parallelism", f"{path}.Parallelism", v.whole, "N",
                "Number of tasks to replace at once; 0 for all."),
        Setting(f"{name}-delay", f"{path}.Delay", v.duration, "DURATION", "Delay between batches."),
        Setting(f"{name}-monitor", f"{path}.Monitor", v.duration, "DURATION",
                "How long to monitor each new task for failure."),
        Setting(f"{name}-failure-action", f"{path}.FailureAction", str, "ACTION",
                "What to do when too many tasks fail.", actions),
        Setting(f"{name}-max-failure-ratio", f"{path}.MaxFailureRatio", v.ratio, "RATIO",
                "Fraction of tasks that may fail, from 0 to 1."),
        Setting(f"{name}-order", f"{path}.Order", str, "ORDER",
                "Whether the old task stops first or the new one starts first.",
                ("stop-first", "start-first")),
    )  # fmt: skip


SETTINGS: Final[tuple[Setting, ...]] = (
    Setting("replicas", "Mode.Replicated.Replicas", v.whole, "N", "Number of tasks."),
    Setting("hostname", f"{_CONTAINER}.Hostname", str, "NAME", "Host name in the container."),
    Setting("user", f"{_CONTAINER}.User", str, "USER", "User to run as: USER[:GROUP]."),
    Setting("workdir", f"{_CONTAINER}.Dir", str, "PATH", "Working directory."),
    Setting("entrypoint", f"{_CONTAINER}.Command", shlex.split, "COMMAND",
            "Override the image's entrypoint."),
    Setting("stop-signal", f"{_CONTAINER}.StopSignal", str, "SIGNAL", "Signal to stop a task."),
    Setting("stop-grace-period", f"{_CONTAINER}.StopGracePeriod", v.duration, "DURATION",
            "How long to wait for a container to stop before killing it."),
    Setting("limit-cpu", f"{_LIMITS}.NanoCPUs", v.cpus, "N", "CPU limit, in cores."),
    Setting("limit-memory", f"{_LIMITS}.MemoryBytes", v.size, "BYTES", "Memory limit."),
    Setting("limit-pids", f"{_LIMITS}.Pids", v.whole, "N", "Maximum number of processes."),
    Setting("reserve-cpu", f"{_RESERVED}.NanoCPUs", v.cpus, "N", "CPU cores to reserve."),
    Setting("reserve-memory", f"{_RESERVED}.MemoryBytes", v.size, "BYTES",
            "Memory to reserve for each task."),
    Setting("replicas-max-per-node", f"{_PLACEMENT}.MaxReplicas", v.whole, "N",
            "Maximum number of tasks per node; 0 for no limit."),
    Setting("restart-condition", f"{_RESTART}.Condition", str, "CONDITION",
            "When to restart a task that has exited.", ("none", "on-failure", "any")),
    Setting("restart-delay", f"{_RESTART}.Delay", v.duration, "DURATION", "Delay before restarts."),
    Setting("restart-max-attempts", f"{_RESTART}.MaxAttempts", v.whole, "N",
            "Maximum number of restarts; 0 for no limit."),
    Setting("restart-window", f"{_RESTART}.Window", v.duration, "DURATION",
            "Time window in which restarts are counted."),
    *_policy("update"),
    *_policy("rollback"),
    Setting("health-cmd", f"{_CONTAINER}.Healthcheck.Test", lambda text: ["CMD-SHELL", text],
            "COMMAND", "Shell command that checks the container's health."),
    Setting("health-interval", f"{_CONTAINER}.Healthcheck.Interval", v.duration, "DURATION",
            "Time between health checks."),
    Setting("health-timeout", f"{_CONTAINER}.Healthcheck.Timeout", v.duration, "DURATION",
            "Timeout of one health check."),
    Setting("health-retries", f"{_CONTAINER}.Healthcheck.Retries", v.whole, "N",
            "Consecutive failures after which a container is unhealthy."),
    Setting("health-start-period", f"{_CONTAINER}.Healthcheck.StartPeriod", v.duration, "DURATION",
            "Startup time during which failed health checks do not count."),
    Setting("health-start-interval", f"{_CONTAINER}.Healthcheck.StartInterval", v.duration,
            "DURATION", "Time between health checks during the start period."),
    Setting("oom-score-adj", f"{_CONTAINER}.OomScoreAdj", v.oom_score, "N",
            "OOM score adjustment, from -1000 to 1000; higher is killed first."),
    Setting("log-driver", "TaskTemplate.LogDriver.Name", str, "DRIVER", "Logging driver."),
    Setting("endpoint-mode", "EndpointSpec.Mode", str, "MODE", "Service discovery mode.",
            ("vip", "dnsrr")),
)  # fmt: skip

SWITCHES: Final = (
    Setting("init", f"{_CONTAINER}.Init", bool, "", "Run an init process in the container."),
    Setting("tty", f"{_CONTAINER}.TTY", bool, "", "Allocate a terminal.", short="-t"),
    Setting("read-only", f"{_CONTAINER}.ReadOnly", bool, "", "Make the root filesystem read-only."),
)

LISTS: Final[tuple[Many, ...]] = (
    Many("env", f"{_CONTAINER}.Env", v.variable, "NAME=VALUE", "An environment variable.",
         identity=lambda item: item.partition("=")[0], short="-e"),
    Many("label", "Labels", v.pair, "KEY=VALUE", "A label of the service.", is_mapping=True,
         short="-l"),
    Many("container-label", f"{_CONTAINER}.Labels", v.pair, "KEY=VALUE", "A label of containers.",
         is_mapping=True),
    Many("publish", "EndpointSpec.Ports", v.port, "PORT",
         "A port: 8080:80, 8080-8082:80-82, or mode=host,published=8080,target=80.",
         identity=_identity_of_port, other_names=_names_of_port, short="-p"),
    Many("mount", f"{_CONTAINER}.Mounts", v.mount, "MOUNT",
         "A mount: type=volume,source=data,target=/data.",
         identity=lambda item: str(item["Target"])),
    Many("network", "TaskTemplate.Networks", v.network, "NETWORK", "A network to join.",
         identity=lambda item: str(item["Target"])),
    Many("secret", f"{_CONTAINER}.Secrets", v.file_reference, "SECRET",
         "A secret: its name, or source=NAME,target=FILE,mode=0440.",
         identity=_target_of_file, other_names=_names_of_file),
    Many("config", f"{_CONTAINER}.Configs", v.file_reference, "CONFIG",
         "A config, written like a secret.", identity=_target_of_file, other_names=_names_of_file),
    Many("constraint", f"{_PLACEMENT}.Constraints", str, "EXPRESSION",
         "A placement constraint: node.labels.zone==a."),
    Many("placement-pref", f"{_PLACEMENT}.Preferences", v.preference, "PREFERENCE",
         "A node label to spread tasks over: spread=node.labels.zone.",
         identity=lambda item: f"spread={item['Spread']['SpreadDescriptor']}"),
    Many("generic-resource", f"{_RESERVED}.GenericResources", v.generic_resource, "KIND=N",
         "A generic resource to reserve, such as gpu=1.",
         identity=lambda item: str(item["DiscreteResourceSpec"]["Kind"])),
    Many("cap-drop", _DROPPED, str, "NAME", "A capability to drop, or ALL or RESET.",
         is_added_by_name=True),
    Many("cap-add", _ADDED, str, "NAME", "A capability to add, or ALL or RESET.",
         is_added_by_name=True),
    Many("sysctl", f"{_CONTAINER}.Sysctls", v.pair, "KEY=VALUE", "A kernel setting.",
         is_mapping=True),
    Many("ulimit", f"{_CONTAINER}.Ulimits", v.ulimit, "NAME=SOFT[:HARD]", "A ulimit.",
         identity=lambda item: str(item["Name"])),
    Many("host", f"{_CONTAINER}.Hosts", v.host_line, "NAME:ADDRESS", "A line of /etc/hosts.",
         other_names=_names_of_host),
    Many("dns", f"{_CONTAINER}.DNSConfig.Nameservers", str, "ADDRESS", "A name server."),
    Many("dns-search", f"{_CONTAINER}.DNSConfig.Search", str, "DOMAIN", "A search domain."),
    Many("dns-option", f"{_CONTAINER}.DNSConfig.Options", str, "OPTION", "A resolver option."),
    Many("group", f"{_CONTAINER}.Groups", str, "GROUP", "An additional user group."),
    Many("log-opt", "TaskTemplate.LogDriver.Options", v.pair, "KEY=VALUE", "A log option.",
         is_mapping=True, is_added_by_name=True),
)  # fmt: skip


class Changes(msgspec.Struct, frozen=True):
    """The given options: values by the name of the option."""

    settings: Mapping[str, Any] = {}  # text, or a boolean for one of `SWITCHES`
    added: Mapping[str, Sequence[str]] = {}
    removed: Mapping[str, Sequence[str]] = {}
    without_healthcheck: bool = False
    replicas: int | None = None  # the caller applies these two, which depend on the mode
    max_concurrent: int | None = None


def changed_spec(spec: Json, changes: Changes) -> Json:
    """Return a service's spec with the changes made; the given one is left alone.

    New secrets, configs and networks are given by name. `stack.cli.objects.service_spec` resolves
    them.

    Raises:
        UsageError: an invalid value, or something to remove that is not there.
    """
    spec = deepcopy(spec)
    _reset_replaced_settings(spec, changes)
    for setting in (*SETTINGS, *SWITCHES):
        if setting.name in changes.settings:
            value = read_option(setting.name, setting.read, changes.settings[setting.name])
            set_member(spec, setting.path, value)
    for policy in filter(None, map(spec.get, ("UpdateConfig", "RollbackConfig"))):
        policy.setdefault("Parallelism", 1)  # without it the API replaces all at once
    _change_capabilities(spec, changes)
    for many in LISTS:
        is_capability = many.path in (_ADDED, _DROPPED)  # those were added above
        added = [] if is_capability else _entries(many, changes.added.get(many.name, ()))
        removed = changes.removed.get(many.name, ())
        if added or removed:
            set_member(
                spec, many.path, _with_entries(many, member_at(spec, many.path), added, removed)
            )
    return spec


def _entries(many: Many, texts: Sequence[str]) -> list[Any]:
    """Read the values of a repeated option; one text may give several entries."""
    if many.name == "publish":
        check_published(texts)
    entries = []
    for text in texts:
        value = read_option(many.name, many.read, text)
        entries += value if isinstance(value, list) else [value]
    return entries


def _reset_replaced_settings(spec: Json, changes: Changes) -> None:
    """Reset, in place, the health check and the log options if the changes replace them."""
    if changes.without_healthcheck:
        if any(name.startswith("health-") for name in changes.settings):
            raise UsageError("--no-healthcheck conflicts with --health-* options")
        set_member(spec, f"{_CONTAINER}.Healthcheck", {"Test": ["NONE"]})
    elif any(name.startswith("health-") for name in changes.settings):
        check = member_at(spec, f"{_CONTAINER}.Healthcheck") or {}
        if check.get("Test") == ["NONE"]:  # the image's own check holds again
            del check["Test"]
    if "log-driver" in changes.settings:  # the options belong to the former driver
        set_member(spec, "TaskTemplate.LogDriver", {})


def _change_capabilities(spec: Json, changes: Changes) -> None:
    """Apply ``--cap-add`` and ``--cap-drop`` in place; each of them may change both lists.

    The caller applies the options that remove an entry from either list.
    """
    add = changes.added.get("cap-add", ())
    drop = changes.added.get("cap-drop", ())
    if add or drop:
        present = (member_at(spec, _ADDED) or (), member_at(spec, _DROPPED) or ())
        for path, names in zip((_ADDED, _DROPPED), updated(present, add, drop), strict=True):
            set_member(spec, path, names)


def _with_entries(many: Many, present: Any, added: Sequence[Any], removed: Sequence[str]) -> Any:
    """Return a list or mapping without the `removed` names, and with the `added` entries."""
    found = dict(present or {}) if many.is_mapping else {many.identity(i): i for i in present or ()}
    for key in removed:
        named = [one for one, item in found.items() if key in (one, *many.other_names(item))]
        for one in named:
            del found[one]
        if not named:
            there = f"; there are: {', '.join(found)}" if found else ""
            raise UsageError(f"--{many.name}-rm {key}: there is none{there}")
    if many.is_mapping:
        return found | dict(added)
    return [*(found | {many.identity(item): item for item in added}).values()]


def read_option(name: str, read: v.Reader, text: str) -> Any:
    """Read the value of an option; a `UsageError` names the option and what is wrong."""
    try:
        return read(text)
    except ValueError as error:
        raise UsageError(f"--{name}: {error}") from None

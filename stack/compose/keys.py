"""The key table: every key of the Compose Specification, and what a stack does with it.

The table drives all steps that go key by key: the structural check, type casts, the short syntax,
merging of several files, the canonical output, and the warnings about ignored keys.  To support
another key, change its row here and add its translation.
"""

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

Status = Literal[
    "applied",
    "stored",  # stored with the service, but stackd does not support it yet: a warning
    "ignored",  # a warning
    "silent",  # ignored without a warning, as it has no meaning for a stack
    "rejected",  # an error, as the application would not work without it
]
"""What a deployment does with a key."""

Value = Literal[
    "any",  # not checked
    "text",
    "boolean",  # or a string such as "true"
    "integer",  # or a string such as "1"
    "number",  # or a string such as "0.5"
    "size",  # bytes, with or without a unit
    "duration",  # a string with a unit
    "mode",  # octal file permissions
    "texts",  # a list of strings
    "words",  # a command: a list of strings, or one string that is split like in a shell
    "text_map",  # a mapping of strings, or a list of KEY=VALUE
    "option_map",  # a mapping of strings and numbers
    "map",  # a mapping with the keys of `children`, or with free keys and values like `each`
    "list",  # a list of values like `items`
]
"""The type of a value in canonical form: how it is checked, cast and printed."""

Form = Literal[
    "plain",
    "one_or_list",  # "a" -> ["a"]
    "addresses",  # the same, without empty ones
    "key_values",  # list of "KEY=VALUE" -> mapping
    "names",  # list of names -> mapping with empty values
    "dependencies",  # list of services -> mapping with the default condition
    "ports",  # "8080:80" -> mapping
    "volumes",  # "data:/var/lib:ro" -> mapping
    "build",  # path -> mapping
    "extends",  # name -> mapping
    "env_files",  # path or list of paths -> list of mappings
    "file_references",  # names of configs or secrets -> mappings
    "devices",  # "/dev/a:/dev/b:rw" -> mapping
    "gpus",  # "all" -> list of mappings
    "hosts",  # "name:address", "name=address" or a mapping -> list of "name=address"
    "external",  # {name: NAME} -> true, with the name beside it
    "test",  # "command" -> ["CMD-SHELL", "command"]
    "includes",  # paths -> mappings
]
"""The short syntax of a value, which `stack.compose.short_syntax` expands."""

Merge = Literal[
    "deep",  # mappings key by key, lists get the items they lack, scalars replaced
    "replace",
    "append",  # lists get all items
    "logging",  # deep if the driver is the same, else replaced
    "ulimit",  # deep if both are mappings, else replaced
    "subnet",  # the same subnet is merged, another replaces those of its IP version
]
"""How the value of a later file is merged over that of an earlier one."""

Unique = Literal[
    "nothing",
    "text",  # the whole string
    "name",  # the part before "=", or the whole string
    "port",  # address, published and target port, protocol
    "target",  # the path inside the container
    "secret",  # the same, relative to /run/secrets
    "path",  # of an env_file; here the earlier item wins
]
"""What identifies an item of a list; a later duplicate replaces the earlier item in place."""


_NAMES = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"


class Key(msgspec.Struct, frozen=True):
    """A row of the table: a key, and the rows below it.

    The contents of a value are only checked if its row has `children`, `each` or `items`.
    """

    status: Status = "applied"
    note: str = ""  # the reason, for the warning or error
    in_deploy: bool = True  # of that warning; see `Notice`
    value: Value = "any"
    form: Form = "plain"
    merge: Merge = "deep"
    unique: Unique = "nothing"
    # structure
    children: Mapping[str, Key] | None = None  # the keys of a mapping with fixed keys
    each: Key | None = None  # every value of a mapping with free keys
    items: Key | None = None  # every item of a list
    required: tuple[str, ...] = ()  # names of required children
    # further checks
    accepts: str = ""  # JSON types, joined by "|", if they differ from the value's usual ones
    choices: tuple[str, ...] = ()
    pattern: str = ""  # a regular expression that is searched in the string; `note` explains it
    lowest: int | None = None
    highest: int | None = None
    distinct: bool = False  # duplicate items are an error
    names: str = _NAMES  # the characters of free keys; "" for any
    extensible: bool = True  # x- keys are allowed
    own: tuple[str, ...] = ()  # Stackyard's x- keys that are valid here: `stack.compose.own_keys`
    description: str = ""  # of a key of Stackyard, for editors: `stack.check.editor_schema`
    # canonical output
    nullable: bool = False  # a mapping may have names without a value
    keep: bool = False  # printed even if false, 0 or empty

    def child(self, name: str) -> Key:
        """The row of a key below this one; an empty row if the table has none."""
        if self.children is not None and name in self.children:
            return self.children[name]
        return self.each or ANY


TEXT = Key(value="text")
BOOLEAN = Key(value="boolean")
INTEGER = Key(value="integer")
NUMBER = Key(value="number")
DURATION = Key(value="duration")
SIZE = Key(value="size")
WHOLE_SIZE = Key(value="size", accepts="integer|string")
TEXTS = Key(value="texts")
DISTINCT_TEXTS = Key(value="texts", distinct=True)
NAMES = Key(value="texts", distinct=True, unique="name")
ONE_OR_MORE = Key(value="texts", form="one_or_list", distinct=True, accepts="string|array")
PATHS = Key(value="texts", form="one_or_list", accepts="string|array")
WORDS = Key(value="words", merge="replace", accepts="null|string|array")
KEY_VALUES = Key(value="text_map", form="key_values", merge="append", unique="name")
OPTIONS = Key(value="option_map")
ANY = Key()

MAX_ITEMS = 2**16
"""Limit for a list, with ranges expanded and files merged."""

ALL_GPUS = {"count": -1}
"""The one request of ``gpus: all``, which is not merged with others."""


def rows(row: Key, *names: str) -> dict[str, Key]:
    """The same row for several keys."""
    return dict.fromkeys(names, row)


def also(row: Key, **changes: Any) -> Key:
    """A row with some columns changed."""
    return msgspec.structs.replace(row, **changes)


def described(row: Key, description: str, **changes: Any) -> Key:
    """A row of one of Stackyard's own keys, with the text that editors show for it."""
    return also(row, description=description, **changes)


def ignored(row: Key, note: str = "") -> Key:
    """A row of a key that is ignored with a warning."""
    return also(row, status="ignored", note=note)


def stored(row: Key) -> Key:
    """A row of a key that is stored with the service but has no effect yet."""
    return also(row, status="stored")


def silent(row: Key) -> Key:
    """A row of a key that is ignored without a warning."""
    return also(row, status="silent")


def rejected(row: Key, note: str) -> Key:
    """A row of a key that is an error."""
    return also(row, status="rejected", note=note)


def fields(children: Mapping[str, Key], **more: Any) -> Key:
    """A mapping with fixed keys."""
    return also(Key(value="map", children=children, keep=True), **more)


def map_of(each: Key, **more: Any) -> Key:
    """A mapping with free keys."""
    return also(Key(value="map", each=each), **more)


def list_of(items: Key, **more: Any) -> Key:
    """A list."""
    return also(Key(value="list", items=items), **more)


_LATER = "not implemented"
_VALUES = also(DISTINCT_TEXTS, unique="text")

FILE_REFERENCES = list_of(
    fields(
        {
            **rows(TEXT, "source", "target", "uid", "gid"),
            "mode": Key(value="mode", accepts="number|string", keep=True),
        },
        accepts="string|object",
    ),
    form="file_references",
)
SECRETS = also(FILE_REFERENCES, unique="secret")
CONFIGS = also(FILE_REFERENCES, unique="target")

ULIMITS = map_of(
    fields(
        {"soft": also(INTEGER, keep=True), "hard": also(INTEGER, keep=True)},
        accepts="integer|string|object",
        required=("soft", "hard"),
        merge="ulimit",
    ),
    names="",
)

HOSTS = also(TEXTS, form="hosts", merge="append", unique="text", accepts="array|object")

_HOOK = fields(
    {
        "command": also(WORDS, keep=True),
        "user": TEXT,
        "privileged": BOOLEAN,
        "working_dir": TEXT,
        "environment": also(KEY_VALUES, nullable=True),
    },
    required=("command",),
)

_DEVICE_REQUEST = {
    "capabilities": DISTINCT_TEXTS,
    "count": Key(
        accepts="string|integer", pattern="^(all|[-+]?[0-9]{1,9})$", note="all or a number"
    ),
    "device_ids": DISTINCT_TEXTS,
    "driver": TEXT,
    "options": also(KEY_VALUES, merge="deep"),
}

_OF_PROVIDER = Key(
    accepts="string|number|boolean|array", items=Key(accepts="string|number|boolean")
)

_BLKIO_LIMITS = list_of(fields({"path": TEXT, "rate": WHOLE_SIZE}, extensible=False))
_BLKIO_WEIGHTS = list_of(fields({"path": TEXT, "weight": INTEGER}, extensible=False))

_BUILD = fields(
    {
        **rows(
            TEXT, "context", "dockerfile", "dockerfile_inline", "network", "target", "isolation"
        ),
        **rows(TEXTS, "cache_from", "cache_to", "entitlements", "platforms"),
        "args": KEY_VALUES,
        **rows(KEY_VALUES, "labels", "additional_contexts"),
        "tags": also(TEXTS, unique="name"),
        "ssh": Key(value="text_map", form="key_values"),
        **rows(BOOLEAN, "no_cache", "pull", "privileged"),
        "no_cache_filter": ONE_OR_MORE,
        **rows(also(TEXT, accepts="string|boolean"), "provenance", "sbom"),
        "shm_size": WHOLE_SIZE,
        "extra_hosts": HOSTS,
        "secrets": FILE_REFERENCES,
        "ulimits": ULIMITS,
    },
    form="build",
    accepts="string|object",
)

_HEALTHCHECK = fields(
    {
        "test": also(TEXTS, form="test", merge="replace", accepts="string|array"),
        **rows(also(DURATION, keep=True), "interval", "timeout", "start_period", "start_interval"),
        "retries": also(INTEGER, accepts="number|string", keep=True, lowest=0),
        "disable": BOOLEAN,
    }
)

_ORDERS = ("start-first", "stop-first")
_UPDATE_CONFIG = fields(
    {
        "parallelism": also(INTEGER, keep=True, lowest=0),
        **rows(DURATION, "delay", "monitor"),
        "failure_action": TEXT,
        "max_failure_ratio": NUMBER,
        "order": also(TEXT, choices=_ORDERS),
    }
)

_AMOUNTS = {"cpus": NUMBER, "memory": also(SIZE, accepts="string")}
_LIMITS = {**_AMOUNTS, "pids": INTEGER}
_GENERIC_RESOURCE = fields({"discrete_resource_spec": fields({"kind": TEXT, "value": NUMBER})})
_RESERVATIONS = {
    **_AMOUNTS,
    "generic_resources": list_of(_GENERIC_RESOURCE),
    "devices": list_of(fields(_DEVICE_REQUEST, required=("capabilities",))),
}
_DEPLOY = fields(
    {
        **rows(TEXT, "mode", "endpoint_mode"),
        "replicas": also(INTEGER, keep=True, lowest=0),
        "labels": KEY_VALUES,
        "placement": fields(
            {
                "constraints": TEXTS,
                "preferences": list_of(fields({"spread": TEXT})),
                "max_replicas_per_node": INTEGER,
            },
        ),
        "resources": fields({"limits": fields(_LIMITS), "reservations": fields(_RESERVATIONS)}),
        "restart_policy": fields(
            {
                "condition": TEXT,
                **rows(also(DURATION, keep=True), "delay", "window"),
                "max_attempts": also(INTEGER, keep=True, lowest=0),
            }
        ),
        "update_config": _UPDATE_CONFIG,
        "rollback_config": _UPDATE_CONFIG,
    },
    accepts="object|null",
)

_PORTS = list_of(
    fields(
        {
            **rows(TEXT, "name", "mode", "host_ip", "protocol"),
            "app_protocol": also(ignored(TEXT), in_deploy=False),
            "target": also(INTEGER, lowest=0, keep=True),
            "published": Key(value="text", accepts="string|integer"),
        },
        accepts="number|string|object",
        required=("target",),
        own=("x-allow", "x-hide-client"),
    ),
    form="ports",
    unique="port",
    distinct=True,
)

_BIND = {
    "propagation": TEXT,
    "selinux": also(TEXT, choices=("z", "Z")),
    "recursive": also(TEXT, choices=("enabled", "disabled", "writable", "readonly")),
    "create_host_path": silent(also(BOOLEAN, keep=True)),
}
_TMPFS = {"size": also(WHOLE_SIZE, lowest=0), "mode": also(INTEGER, accepts="number")}
_MOUNTS = list_of(
    fields(
        {
            "type": also(TEXT, choices=("bind", "volume", "tmpfs", "cluster", "npipe", "image")),
            **rows(TEXT, "source", "target", "consistency"),
            "read_only": BOOLEAN,
            "bind": fields(_BIND),
            "volume": fields({"labels": KEY_VALUES, "nocopy": BOOLEAN, "subpath": TEXT}),
            "tmpfs": fields(_TMPFS),
            "image": fields({"subpath": TEXT}),
        },
        accepts="string|object",
        required=("type", "target"),
        own=("x-stack",),
    ),
    form="volumes",
    unique="target",
    distinct=True,
)

_SERVICE_NETWORKS = map_of(
    fields(
        {
            "aliases": NAMES,
            "driver_opts": OPTIONS,
            "link_local_ips": stored(NAMES),
            **rows(TEXT, "ipv4_address", "ipv6_address"),
            **rows(stored(TEXT), "mac_address", "interface_name"),
            **rows(stored(also(INTEGER, accepts="number")), "priority", "gw_priority"),
            "use_service_name_alias": ignored(BOOLEAN, _LATER),
        },
        accepts="object|null",
    ),
    form="names",
    accepts="array|object",
    extensible=False,
)

_CONDITIONS = ("service_started", "service_healthy", "service_completed_successfully")
_DEPENDENCIES = map_of(
    fields(
        {
            "condition": also(TEXT, choices=_CONDITIONS),
            "restart": BOOLEAN,
            "required": also(BOOLEAN, accepts="boolean", keep=True),
        },
        required=("condition",),
    ),
    form="dependencies",
    accepts="array|object",
    extensible=False,
)

_ENV_FILES = list_of(
    fields(
        {"path": TEXT, "format": TEXT, "required": also(BOOLEAN, keep=True)},
        accepts="string|object",
        required=("path",),
        extensible=False,
    ),
    form="env_files",
    merge="append",
    unique="path",
    accepts="string|array",
)

_WATCH_RULE = {
    **rows(TEXT, "path", "target"),
    "action": also(TEXT, choices=("rebuild", "sync", "restart", "sync+restart", "sync+exec")),
    **rows(ONE_OR_MORE, "ignore", "include"),
    "exec": _HOOK,
    "initial_sync": BOOLEAN,
}
_WATCH = list_of(fields(_WATCH_RULE, required=("path", "action")))
_DEVELOP = fields({"watch": _WATCH}, accepts="object|null")

SERVICE = {
    # what runs
    "image": TEXT,
    "build": silent(_BUILD),  # `stack.compose.builds` reads it
    "command": also(WORDS, keep=True),
    "entrypoint": also(WORDS, keep=True),
    "environment": also(KEY_VALUES, nullable=True),
    "env_file": _ENV_FILES,
    "labels": KEY_VALUES,
    "label_file": PATHS,
    **rows(TEXT, "working_dir", "user", "hostname", "stop_signal"),
    "stop_grace_period": also(DURATION, keep=True),
    "init": also(BOOLEAN, keep=True),
    **rows(BOOLEAN, "tty", "stdin_open", "read_only"),
    "healthcheck": _HEALTHCHECK,
    "volumes": _MOUNTS,
    "tmpfs": also(ONE_OR_MORE, merge="append", unique="name"),
    "configs": CONFIGS,
    "secrets": SECRETS,
    "credential_spec": fields(rows(TEXT, "config", "file", "registry")),
    "logging": fields(
        {"driver": TEXT, "options": also(OPTIONS, nullable=True)}, merge="logging"
    ),
    # network
    "ports": _PORTS,
    "expose": silent(also(_VALUES, items=also(TEXT, accepts="string|integer"))),
    "networks": _SERVICE_NETWORKS,
    "network_mode": TEXT,
    "links": NAMES,
    "external_links": rejected(DISTINCT_TEXTS, "containers outside the stack are on other nodes"),
    "dns": also(ONE_OR_MORE, form="addresses", merge="append", unique="name"),
    "dns_search": also(ONE_OR_MORE, merge="append", unique="name"),
    "dns_opt": also(DISTINCT_TEXTS, unique="name"),
    "extra_hosts": HOSTS,
    "domainname": TEXT,
    "mac_address": TEXT,
    "container_name": also(  # a name on networks
        TEXT,
        pattern=r"[a-zA-Z0-9][a-zA-Z0-9_.-]+",
        note="a letter or digit, then one or more letters, digits, '.', '_' or '-'",
    ),
    # scheduling
    "deploy": _DEPLOY,
    "scale": also(INTEGER, keep=True, lowest=0),
    "restart": TEXT,
    "depends_on": _DEPENDENCIES,
    "profiles": NAMES,
    "platform": TEXT,
    "pull_policy": also(
        TEXT,
        pattern="always|never|build|if_not_present|missing|refresh|daily|weekly|"
        "every_([0-9]+[wdhms])+",
        note="always, missing, never, build, if_not_present, refresh, daily, weekly or every_12h",
    ),
    "pull_refresh_after": also(ignored(TEXT), in_deploy=False),
    # permissions and namespaces
    **rows(NAMES, "cap_add", "cap_drop"),
    "group_add": also(_VALUES, items=also(TEXT, accepts="string|number")),
    "security_opt": DISTINCT_TEXTS,
    "privileged": BOOLEAN,
    "cgroup": also(TEXT, choices=("host", "private")),
    **rows(TEXT, "cgroup_parent", "ipc", "isolation", "userns_mode", "uts", "runtime"),
    "pid": also(TEXT, accepts="string|null"),
    "umask": ignored(Key(accepts="integer|string|null", lowest=0), _LATER),
    "use_api_socket": rejected(
        also(ANY, accepts="boolean"), "containers of a stack cannot use the engine's socket"
    ),
    # resources
    "blkio_config": fields(
        {
            "weight": INTEGER,
            "weight_device": _BLKIO_WEIGHTS,
            **rows(
                _BLKIO_LIMITS,
                "device_read_bps", "device_read_iops", "device_write_bps", "device_write_iops",
            ),
        },
        extensible=False,
    ),
    "cpu_count": also(INTEGER, lowest=0),
    "cpu_percent": also(NUMBER, accepts="integer|string", lowest=0, highest=100),
    **rows(also(INTEGER, accepts="number|string"), "cpu_shares", "cpu_quota", "cpu_period"),
    **rows(also(INTEGER, accepts="number|string"), "cpu_rt_period", "cpu_rt_runtime"),
    "cpus": NUMBER,
    "cpuset": TEXT,
    **rows(SIZE, "mem_limit", "memswap_limit", "shm_size"),
    "mem_reservation": WHOLE_SIZE,
    "mem_swappiness": also(WHOLE_SIZE, keep=True),
    "oom_kill_disable": BOOLEAN,
    "oom_score_adj": also(INTEGER, lowest=-1000, highest=1000),
    "pids_limit": also(INTEGER, accepts="number|string"),
    "storage_opt": Key(value="option_map", accepts="object"),
    "sysctls": KEY_VALUES,
    "ulimits": ULIMITS,
    # devices
    "devices": list_of(
        fields(
            rows(TEXT, "source", "target", "permissions"),
            accepts="string|object",
            required=("source", "target"),
        ),
        form="devices",
        unique="target",
    ),
    "device_cgroup_rules": DISTINCT_TEXTS,
    "gpus": list_of(fields(_DEVICE_REQUEST), form="gpus", accepts="string|array"),
    # the rest
    "annotations": KEY_VALUES,
    "attach": silent(also(BOOLEAN, keep=True)),
    "develop": silent(_DEVELOP),
    "extends": Key(
        value="map",
        form="extends",
        children=rows(TEXT, "service", "file"),
        required=("service",),
        accepts="string|object",
        extensible=False,
    ),
    **rows(list_of(_HOOK), "post_start", "pre_stop"),
    "models": rejected(
        map_of(
            fields(rows(TEXT, "endpoint_var", "model_var"), accepts="object|null"),
            form="names",
            accepts="array|object",
        ),
        "stacks have no models",
    ),
    "provider": rejected(
        fields({"type": TEXT, "options": map_of(_OF_PROVIDER, names="")}, required=("type",)),
        "stacks have no providers",
    ),
    "volumes_from": rejected(DISTINCT_TEXTS, "the other container may run on another node"),
}  # fmt: skip

_OF_THE_SERVICE = (
    "attach", "build", "container_name", "depends_on", "deploy", "develop", "expose", "extends",
    "external_links", "healthcheck", "links", "ports", "post_start", "pre_stop", "profiles",
    "provider", "restart", "scale", "stdin_open", "tty",
)  # fmt: skip

STEP = {
    **{name: row for name, row in SERVICE.items() if name not in _OF_THE_SERVICE},
    **{
        name: rejected(SERVICE[name], "a step inherits this from its service")
        for name in (
            "configs", "credential_spec", "mem_reservation", "network_mode", "networks", "platform",
            "pull_policy", "secrets",
        )
    },
    "per_replica": BOOLEAN,
}  # fmt: skip
"""The keys of a `pre_start` step, which inherits the others from its service."""

SERVICE["pre_start"] = list_of(fields(STEP))

_NOT_OF_A_JOB = (
    "attach", "container_name", "deploy", "develop", "external_links", "links", "post_start",
    "pre_start", "pre_stop", "provider", "restart", "scale",
)  # fmt: skip

_SCHEDULE = fields(
    {
        **rows(TEXT, "cron", "timezone"),
        "concurrency": also(TEXT, choices=("forbid", "queue")),
        "missed_fires": also(TEXT, choices=("one", "skip")),
    },
    accepts="string|object",
    required=("cron",),
)

_JOB = fields(
    {
        **{name: row for name, row in SERVICE.items() if name not in _NOT_OF_A_JOB},
        "triggers": fields(
            {"manual": also(BOOLEAN, keep=True), "schedule": list_of(_SCHEDULE, keep=True)}
        ),
    },
    required=("triggers",),
    own=("x-stack",),
)

_EXTERNAL = also(BOOLEAN, form="external", accepts="boolean|string|object", children={"name": TEXT})

_NAMED_TEXTS = map_of(TEXT, names="", extensible=False)
_RANGE = fields({**rows(TEXT, "subnet", "gateway", "ip_range"), "aux_addresses": _NAMED_TEXTS})
_RANGES = list_of(_RANGE, merge="subnet")
_NETWORK = fields(
    {
        **rows(TEXT, "name", "driver"),
        "driver_opts": OPTIONS,
        **rows(BOOLEAN, "attachable", "internal"),
        **rows(also(BOOLEAN, keep=True), "enable_ipv4", "enable_ipv6"),
        "external": _EXTERNAL,
        "labels": KEY_VALUES,
        "ipam": fields({"driver": TEXT, "config": _RANGES, "options": _NAMED_TEXTS}),
    },
    accepts="object|null",
)

_VOLUME = fields(
    {
        **rows(TEXT, "name", "driver"),
        "driver_opts": OPTIONS,
        "external": _EXTERNAL,
        "labels": KEY_VALUES,
    },
    accepts="object|null",
    own=("x-stack",),
)

_CONFIG = {
    **rows(TEXT, "name", "file", "environment", "template_driver"),
    "external": _EXTERNAL,
    "labels": KEY_VALUES,
}

_COMMAND = described(
    WORDS,
    "A command whose output is the secret's value. It runs on the machine that deploys, without "
    "a shell.",
)

_MODEL = fields(
    {
        **rows(TEXT, "name", "model"),
        "context_size": also(INTEGER, accepts="integer"),
        "runtime_flags": TEXTS,
    },
    required=("model",),
)

ROOT = fields(
    {
        "version": silent(TEXT),  # the loader has a warning of its own
        "name": TEXT,
        "services": map_of(fields(SERVICE, own=("x-stack",)), extensible=False),
        "networks": map_of(_NETWORK),
        "volumes": map_of(_VOLUME, extensible=False),
        "secrets": map_of(
            fields({**_CONFIG, "driver": TEXT, "driver_opts": OPTIONS, "x-command": _COMMAND}),
            extensible=False,
        ),
        "configs": map_of(fields({**_CONFIG, "content": also(TEXT, keep=True)}), extensible=False),
        "include": list_of(
            fields(
                {**rows(PATHS, "path", "env_file"), "project_directory": TEXT},
                accepts="string|object",
                extensible=False,
            ),
            form="includes",
            accepts="array|null",
        ),
        "jobs": map_of(_JOB, extensible=False),
        "models": rejected(map_of(_MODEL), "stacks have no models"),
    }
)  # fmt: skip

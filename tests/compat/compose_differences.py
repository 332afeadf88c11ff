"""Where `stack config` differs from `docker compose config` 5.5.1, and why."""

import copy
from typing import Any

_OPERATORS = (
    "Operators such as `&&` and `>` in a command are passed on as text. Compose drops them "
    "and everything after them."
)

_EMPTY = "An empty `name`, `dockerfile` or `network_mode` is treated as unset."
_NUMBERS = '`80` and `"80"` count as the same port or group. Compose keeps both.'
_NEEDED = (
    "The output keeps the definitions of `models`, cluster volumes and `credential_spec` configs."
)

DIFFERENCES: dict[str, str] = {
    "blkio": "The keys of `blkio_config` stay in lower case. Compose prints `Path` and `Rate`.",
    "build": "The output includes `build.ssh`, which Compose cannot print as JSON.",
    "commands": _OPERATORS,
    "command-amp-in-word": _OPERATORS,
    "command-lt": _OPERATORS,
    "command-paren": "Parentheses in a command are treated as text. Compose refuses them.",
    **dict.fromkeys(
        ("dur-bad1", "dur-bad4", "stop-grace-bad"),
        "A duration may have spaces, capitals and words, as in `1h 30m`. Compose refuses those.",
    ),
    "env-after-quote": "Text after a closing quote in an environment file is an error. Compose drops it.",
    "inc-unknown-key": "An unknown key under `include` is an error. Compose ignores it.",
    "interp-key": "A dollar sign in a key is printed unchanged. Compose doubles it.",
    "merge-basic": "Duplicates in `extra_hosts` are merged, even if two files spell them differently.",
    "merge-docs-empty": "An empty YAML document between two others is skipped.",
    "secret-driver": "A secret may have a `driver`, as in `docker stack`.",
    "x-env": "Variables and labels whose names begin with `x-` are kept intact.",
    "x-ulimits": "A ulimit whose name begins with `x-` is kept intact.",
    **dict.fromkeys(("dockerfile-empty", "network-mode-empty", "vol-name-empty"), _EMPTY),
    **dict.fromkeys(
        ("group-add-num", "merge-over4", "merge-ports-12", "ports-int-and-text"), _NUMBERS
    ),
    **dict.fromkeys(("models", "real-models", "vol-cluster"), _NEEDED),
    **dict.fromkeys(
        ("ext-devices-all", "merge-gpus"),
        (
            "`gpus: all` and a list of GPUs override each other instead of being merged. Repeated "
            "requests for all devices count once."
        ),
    ),
    "inc-build-secrets": "A build secret that is listed twice appears only once.",
    "inc-env-file-again": (
        "If a service repeats an inherited `env_file` or `label_file`, that file is read again "
        "and its values win."
    ),
    "inc-override-reset": "`!reset` can also remove an included service, or one variable from a list.",
    "inc-secret-env": "A config in an included file may take its content from a variable.",
    "inc-value-again": (
        "If three files set a value, the last one always wins. With `include` or `extends`, "
        "Compose sometimes takes the second."
    ),
    "merge-subnet-ipv6": "An IPv6 subnet in a later file does not replace an IPv4 subnet, or vice versa.",
    "env-no-name": "If a variable or label has no name, as in `=value`, its section is printed as a YAML list.",
    "port-long-target-0": "A port's `target` and `mem_swappiness` are printed even if they are 0.",
    "prof-dep-optional": "An optional dependency is left out if its profile is not enabled.",
    "yaml-date": "An unquoted date is an error. Compose turns it into a timestamp.",
    "yaml-infinite": "A label or variable may have the value `.inf` or `.nan`.",
    "yaml-minus-zero": "An unquoted `-0` is read as `0`.",
    "yaml-merge-sign": "The value `<<` is read as text. Compose drops the key that has this value.",
}

EVERYWHERE = (
    (
        "An empty name is added to each `profiles` list, so that you can deploy the output "
        "without `--profile`."
    ),
    "The output includes `create_host_path: true`, because Compose 2 needs it.",
    (
        "`label_file` is replaced by its labels, and a `pre_start` step does not repeat the "
        "service's image."
    ),
    "The output includes `x-stack`, `x-allow` and `x-hide-client`.",
)
"""Differences that `comparable` takes away, as they would hide others in many cases."""


def comparable(theirs: dict[str, Any], ours: dict[str, Any]) -> tuple[Any, Any]:
    """Return both outputs without the differences of `EVERYWHERE`."""
    theirs, ours = copy.deepcopy((theirs, ours))
    for service in theirs.get("config", {}).get("services", {}).values():
        service.pop("label_file", None)
        if "" not in service.get("profiles", [""]):
            service["profiles"].append("")
        for step in service.get("pre_start", ()):
            if step.get("image") == service.get("image"):
                step.pop("image", None)
    for service in ours.get("config", {}).get("services", {}).values():
        for mount in service.get("volumes", ()):
            if mount.get("bind", {}).get("create_host_path"):
                del mount["bind"]["create_host_path"]
    return theirs, ours

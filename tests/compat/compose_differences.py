"""Where `stack config` differs from `docker compose config` 5.5.1, and why."""

from __future__ import annotations

import copy
from typing import Any

_OPERATORS = (
    "operators such as && and > are parts of a command's words, as in docker stack; docker-compose "
    "drops them and what follows"
)

_EMPTY = "an empty name, dockerfile or network_mode counts as none"
_NUMBERS = '80 and "80" are the same port or group; docker-compose keeps both'
_NEEDED = (
    "models, and volumes and configs that only a cluster mount or a credential_spec names, are "
    "printed, so that the output loads again"
)

DIFFERENCES: dict[str, str] = {
    "blkio": "keys of blkio_config are printed as a file may have them, so that they load again; "
    "docker-compose prints Path and Rate",
    "build": "docker-compose cannot print build.ssh as JSON",
    "commands": _OPERATORS,
    "command-amp-in-word": _OPERATORS,
    "command-lt": _OPERATORS,
    "command-paren": "parentheses are text, as in docker stack; docker-compose refuses them",
    "env-after-quote": "text after a closing quote in an environment file is refused; "
    "docker-compose drops it",
    "inc-unknown-key": "an unknown key of an include is refused; docker-compose overlooks it",
    "interp-key": "a dollar sign in a key is printed as it is, since keys are not interpolated when "
    "the output is read again; docker-compose doubles it",
    "merge-basic": "the same host and address in two files is one entry of extra_hosts; "
    "docker-compose repeats it when it is spelled differently",
    "merge-docs-empty": "an empty document between others is skipped",
    "secret-driver": "a secret may come from a driver, as in docker stack",
    "x-env": "variables and labels may begin with x-; docker-compose mangles them",
    "x-ulimits": "docker-compose mangles a limit whose name begins with x-",
    **dict.fromkeys(("dockerfile-empty", "network-mode-empty", "vol-name-empty"), _EMPTY),
    **dict.fromkeys(
        ("group-add-num", "merge-over4", "merge-ports-12", "ports-int-and-text"), _NUMBERS
    ),
    **dict.fromkeys(("models", "real-models", "vol-cluster"), _NEEDED),
    **dict.fromkeys(
        ("ext-devices-all", "merge-gpus"),
        "gpus: all replaces a list and is replaced by one, and two requests for all devices are one",
    ),
    "inc-build-secrets": "a build secret that is named again counts once; docker-compose may repeat it",
    "inc-env-file-again": "an env_file or label_file that a service names again over an included or "
    "extended one is read again, and wins; docker-compose leaves it at its first place",
    "inc-override-reset": "!reset also removes an included service, and a variable of a list",
    "inc-secret-env": "a config of an include may come from a variable; docker-compose refuses it",
    "inc-value-again": "the last of three values wins also if it equals the first; with includes or "
    "extends docker-compose may take the second",
    "merge-subnet-ipv6": "a later file's subnets replace those of their IP version only",
    "env-no-name": "variables and labels are printed as a list if one has no name",
    "port-long-target-0": "0 is printed as a port's target and as mem_swappiness",
    "prof-dep-optional": "a dependency that is not required is left out if its profile is not enabled",
    "yaml-date": "a date without quotes is refused; docker-compose makes it 2001-01-01 00:00:00 +0000 UTC",
    "yaml-infinite": "a label or variable may be .inf or .nan; docker-compose refuses them",
    "yaml-minus-zero": "-0 without quotes is 0",
    "yaml-merge-sign": "the value << is text; docker-compose drops its key",
}

EVERYWHERE = (
    'the profiles of a service end with "", so that the output has it when no profile is named',
    "create_host_path: true is printed, as docker-compose 2 needs it",
    "label_file is not printed beside its labels, nor the service's image in a pre_start step",
    "x-stack, x-allow and x-hide-client are printed",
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

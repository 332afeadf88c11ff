"""Arguments of Compose's commands, and what they have deployed."""

import json
from typing import Any

from tests.unit.stack.cli.command_line import Cli

NOW = ("--stable", "0")
UP = ("up", "-d", *NOW)


def specs(cli: Cli) -> dict[str, Any]:
    ids = cli("service", "ls", "-q").split()
    found = json.loads(cli("service", "inspect", *ids)) if ids else []
    return {one["Spec"]["Name"]: one["Spec"] for one in found}


def replicas(cli: Cli) -> dict[str, int]:
    return {name: one["Mode"]["Replicated"]["Replicas"] for name, one in specs(cli).items()}

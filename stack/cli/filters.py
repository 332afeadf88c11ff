"""The option --filter of lists, with the same keys as in Docker's client.

The server validates the filters; the keys and values here are for help and completion.
"""

from collections.abc import Mapping, Sequence

import click

from stack.console.option_groups import Decorator
from stack.engine.client import EngineClient
from stack.errors import UsageError

Wanted = Mapping[str, Sequence[str]]
"""The values of each key, in the order of the command line."""

_WORDS = {
    "dangling": ("true", "false"),
    "desired-state": ("running", "shutdown", "accepted"),
    "membership": ("accepted", "pending"),
    "mode": ("replicated", "global", "replicated-job", "global-job"),
    "role": ("manager", "worker"),
    "scope": ("swarm", "local"),
    "type": ("custom", "builtin"),
}
"""The values that completion offers for a key."""

SERVICE_KEYS = ("id", "label", "mode", "name")
TASK_KEYS = ("desired-state", "id", "label", "name", "node")
NODE_KEYS = ("id", "label", "membership", "name", "node.label", "role")
FILE_KEYS = ("id", "label", "name")
NETWORK_KEYS = ("dangling", "driver", "id", "label", "name", "scope", "type")


def filter_option(*keys: str) -> Decorator:
    """Return the option -f/--filter, passed to the command as `wanted`, of type `Wanted`."""

    def read(_ctx: object, _param: object, values: Sequence[str]) -> Wanted:
        """Split the pairs like Docker's client."""
        wanted: dict[str, list[str]] = {}
        for value in values:
            key, sign, text = (part.strip() for part in value.partition("="))
            if not (key and sign):
                expected = f"KEY=VALUE, such as {keys[-1]}=web"
                raise UsageError(f"invalid --filter {value!r}: expected {expected}")
            wanted.setdefault(key.lower(), []).append(text)
        return wanted

    def complete(_ctx: object, _param: object, incomplete: str) -> list[str]:
        """Offer the keys, with their values if these are known."""
        offered = (f"{key}={word}" for key in keys for word in _WORDS.get(key, ("",)))
        return [text for text in offered if text.startswith(incomplete)]

    return click.option(
        "-f",
        "--filter",
        "wanted",
        callback=read,
        multiple=True,
        metavar="KEY=VALUE",
        shell_complete=complete,
        help=f"Filter the list. Repeatable. Keys: {', '.join(keys)}.",
    )


def within(wanted: Wanted, key: str, *values: str) -> Wanted:
    """Add a filter of the command itself to those of the user."""
    return {**wanted, key: [*wanted.get(key, ()), *values]}


def of_tasks(client: EngineClient, wanted: Wanted) -> Wanted:
    """Replace ``node=self`` in filters of tasks by the ID of the connected node."""
    nodes = wanted.get("node", ())
    if "self" not in nodes:
        return wanted
    own = str((client.info().get("Swarm") or {}).get("NodeID") or "self")
    return {**wanted, "node": [own if name == "self" else name for name in nodes]}

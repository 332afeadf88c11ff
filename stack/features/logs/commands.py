"""``stack cluster logs``: limit the logs that nodes keep, and delete those of a stack."""

from collections.abc import Callable
from typing import Any, Final
from urllib.parse import quote

import click

from stack.compose.quantities import duration_text, size_bytes
from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine_api.durations import duration_ns
from stack.errors import StackError, UsageError
lazy from stack.features.logs.search import LogSearch  # slow to import

_DAY_NS: Final = 24 * 3600 * 10**9
_UNITS: Final = {"g": 1 << 30, "m": 1 << 20, "k": 1 << 10}


@click.group("logs")
def kept_logs() -> None:
    """Manage the logs that nodes keep of removed containers."""


@kept_logs.command("limit")
@click.option("--max-age", metavar="DURATION", help="How long a log is kept, such as 14d or 12h.")
@click.option("--max-size", metavar="SIZE", help="Disk space on each node, such as 500m or 2g.")
@pass_client
def limit(client: EngineClient, *, max_age: str | None, max_size: str | None) -> None:
    """Show or change how much each node keeps.

    Nodes delete what exceeds a lower limit within seconds. With 0 they keep nothing.
    """
    changes = {}
    if max_age is not None:
        # A bare 7 is refused: as seconds, it would delete the logs before a warning is read.
        changes["MaxAge"] = _quantity("--max-age", max_age, duration_ns)
    if max_size is not None:
        changes["MaxSize"] = _quantity("--max-size", max_size, size_bytes)
    limits = _request(client, "POST" if changes else "GET", "limits", changes or None)
    say(f"Max age:  {_age_text(limits['MaxAge'])}")
    say(f"Max size: {_size_text(limits['MaxSize'])} on each node")


@kept_logs.command("rm")
@click.argument("stack")
@yes_option
@pass_client
def rm(client: EngineClient, stack: str, *, yes: bool) -> None:
    """Delete the kept logs of a stack, also of a removed one.

    A container that still exists has its own log until it is removed. What it has printed up to now
    is not kept then.
    """
    has_services = bool(client.stack_services(stack)) if stack else False
    if not has_services:
        search = LogSearch(client, {"tail": 0, "all": 1}, has_ends=False)
        if stack:
            list(search.read({"stack": stack}))
        if not (search.searched or search.errors):
            raise StackError(f"no node has logs of a stack {stack!r}: check the name")
    confirm(f"Delete the kept logs of stack {stack} on all nodes?", yes=yes)
    pending = _request(client, "DELETE", f"stacks/{quote(stack, safe='')}")["Pending"]
    print_warnings(
        [f"node {name} did not respond: it deletes them when it is back" for name in pending]
    )
    say(f"Deleted the kept logs of stack {stack}{' on the other nodes' if pending else ''}")
    if has_services:
        say("Its present containers, also ended ones, have their own logs until they are removed.")


def _quantity(option: str, text: str, parse: Callable[[str], int]) -> int:
    try:
        value = parse(text)
    except ValueError as error:
        raise UsageError(f"{option}: {error}") from None
    if value < 0:
        raise UsageError(f"{option}: {text} is below 0")
    return value


def _request(client: EngineClient, method: str, path: str, body: object = None) -> Any:
    return client.request(method, f"/stackyard/logs/{path}", body=body)


def _age_text(age_ns: int) -> str:
    days, rest_ns = divmod(age_ns, _DAY_NS)
    return f"{days}d" if days and not rest_ns else duration_text(age_ns)


def _size_text(size: int) -> str:
    """Return a size as the option takes it."""
    for unit, unit_bytes in _UNITS.items():
        if size and size % unit_bytes == 0:
            return f"{size // unit_bytes}{unit}"
    return f"{size}b"

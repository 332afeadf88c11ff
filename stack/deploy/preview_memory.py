"""Gives a preview's services the memory limit that the quota of a token for previews needs.

The managers refuse such a token's services without a limit. With this one, a compose file without
limits deploys unchanged, and ``stack service inspect`` shows what applies.
"""

from collections.abc import Callable
from urllib.parse import quote

from msgspec.structs import replace

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.wording import name_some
from stack.translate.stack_spec import StackSpec

_MOST_NAMED = 6
_MIB_BYTES = 1 << 20


def with_memory_limits(
    client: EngineClient, wanted: StackSpec, say: Callable[[str], None]
) -> StackSpec:
    """Return a preview whose services have limits, if the client's token asks for them."""
    abilities = client.request("GET", f"/stacks/{quote(wanted.name, safe='')}", {"try": "true"})
    default_bytes = abilities.get("DefaultMemory", 0)
    unlimited = [spec["Name"] for spec in wanted.services if not _has_limit(spec)]
    if not default_bytes or not unlimited:
        return wanted
    names = name_some(unlimited, _MOST_NAMED)
    limit = f"{default_bytes // _MIB_BYTES} MiB"
    say(f"note: the token limits the memory of {names} to {limit} each; mem_limit sets another")
    services = tuple(_limited(spec, default_bytes) for spec in wanted.services)
    return replace(wanted, services=services)


def _has_limit(spec: Json) -> bool:
    resources = spec["TaskTemplate"].get("Resources") or {}
    return bool((resources.get("Limits") or {}).get("MemoryBytes", 0) > 0)


def _limited(spec: Json, default_bytes: int) -> Json:
    """Return a service with a memory limit: its own, or else the default."""
    if _has_limit(spec):
        return spec
    template = spec["TaskTemplate"]
    resources = template.get("Resources") or {}
    limits = {**(resources.get("Limits") or {}), "MemoryBytes": default_bytes}
    return {**spec, "TaskTemplate": {**template, "Resources": {**resources, "Limits": limits}}}

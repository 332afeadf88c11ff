"""Describes this node for the managers, from the engine's ``/info`` and ``stackd``'s options."""

from collections.abc import Iterable
from typing import Any

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.nodes.node import EngineDescription, EnginePlugin, NodeDescription
from cluster.model.placement import Platform
from cluster.model.services.resources import (
    DiscreteResource,
    GenericResource,
    NamedResource,
    Resources,
)

NANOS_PER_CPU = 1_000_000_000


def node_description(info: dict[str, Any]) -> NodeDescription:
    """Describe the node; the order of the engine's lists makes no difference."""
    generic = info.get("GenericResources") or ()
    labels = (entry.partition("=") for entry in sorted(info.get("Labels") or ()))
    return NodeDescription(
        hostname=info.get("Name") or "",
        platform=Platform(architecture=info.get("Architecture") or "", os=info.get("OSType") or ""),
        resources=Resources(
            nano_cpus=int(info.get("NCPU") or 0) * NANOS_PER_CPU,
            memory_bytes=int(info.get("MemTotal") or 0),
            generic_resources=msgspec.convert(generic, tuple[GenericResource, ...]),
        ),
        engine=EngineDescription(
            engine_version=info.get("ServerVersion") or "",
            labels={name: value for name, _, value in labels} or None,
            plugins=tuple(
                EnginePlugin(type=kind, name=name)
                for kind, names in sorted((info.get("Plugins") or {}).items())
                for name in sorted(names or ())
            ),
        ),
    )


_MAX_DIGITS = 18  # so that it fits 64 bits


def parse_generic_resources(texts: Iterable[str]) -> tuple[GenericResource, ...]:
    """Read ``stackd --generic-resource``: ``ssd=4`` for a number, ``gpu=ID-1`` for a named one.

    Raises:
        InvalidArgument: an entry is not KIND=VALUE, or a kind has two numbers, or a number and
            names.
    """
    found: list[GenericResource] = []
    counted: set[str] = set()
    named: dict[str, set[str]] = {}
    for text in (part.strip() for whole in texts for part in whole.split(",")):
        kind, sign, value = text.partition("=")
        if not (sign and kind and value):
            raise InvalidArgument(f"{text!r}: write KIND=NUMBER or KIND=NAME, as ssd=4 or gpu=ID-1")
        if value.isascii() and value.isdigit():
            if len(value) > _MAX_DIGITS:
                raise InvalidArgument(f"{kind}: the number is longer than {_MAX_DIGITS} digits")
            if kind in counted:
                raise InvalidArgument(f"{text!r}: {kind} is counted twice; give one number")
            counted.add(kind)
            resource = DiscreteResource(kind=kind, value=int(value))
            found.append(GenericResource(discrete_resource_spec=resource))
        else:
            if value in named.setdefault(kind, set()):
                raise InvalidArgument(f"{text!r}: is given twice")
            named[kind].add(value)
            found.append(GenericResource(named_resource_spec=NamedResource(kind=kind, value=value)))
        if kind in counted and kind in named:
            raise InvalidArgument(f"{text!r}: {kind} has both a count and names; use only one")
    return tuple(found)

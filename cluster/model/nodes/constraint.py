"""Parses placement constraints such as ``node.labels.zone==a`` and matches them against nodes.

The syntax is Docker Swarm's: a key, ``==`` or ``!=``, and a value that is compared without regard
to case. A missing label counts as empty. An unknown key matches no node with either operator.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final
lazy import ipaddress  # `stack` starts faster without it

from cluster.errors import InvalidArgument
from cluster.model.spec_struct import Labels, ObjectStruct
lazy from cluster.model.nodes.node import Node  # `stack` only parses, and starts faster without it

_CACHED_CONSTRAINTS: Final = 4096  # the scheduler parses the same few texts repeatedly

_OPERATOR = re.compile(r"==|!=")
_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)

NODE_LABELS = "node.labels."
ENGINE_LABELS = "engine.labels."


class Constraint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """One condition on a node; `value` is stripped of spaces around it."""

    key: str
    is_equal: bool
    value: str

    def matches(self, node: Node) -> bool:
        """Whether the node satisfies the condition."""
        if self.key.lower() == "node.ip":
            return self._matches_address(node.address)
        found = _attribute(node, self.key)
        return found is not None and (found.lower() == self.value.lower()) is self.is_equal

    def _matches_address(self, addr: str) -> bool:
        try:
            network = ipaddress.ip_network(self.value, strict=False)
        except ValueError:
            return False
        try:
            is_inside = ipaddress.ip_address(addr) in network
        except ValueError:  # the node has not reported its address
            is_inside = False
        return is_inside is self.is_equal


@lru_cache(maxsize=_CACHED_CONSTRAINTS)
def parse(text: str) -> Constraint:
    """Parse one constraint.

    Raises:
        InvalidArgument: a missing operator, or invalid characters in the key or value. The message
            begins as Docker Swarm's does.
    """
    found = _OPERATOR.search(text)
    if found is None:
        raise InvalidArgument(
            f'constraint expected one operator from ==, !=: "{text}" has none; '
            "write it like node.labels.zone==a"
        )
    key = text[: found.start()].strip()
    value = text[found.end() :].strip()
    if not _KEY.fullmatch(key):
        raise InvalidArgument(
            f'constraint key "{key}" of "{text}" is invalid: it must begin with a letter or "_", '
            'go on with letters, digits, "-", "_" or ".", and have two characters or more'
        )
    if not _VALUE.fullmatch(value):
        raise InvalidArgument(
            f'constraint value "{value}" of "{text}" is invalid: it must have at least one '
            r"character, from letters, digits, spaces and : - _ . * ( ) ? + [ ] \ ^ $ | /"
        )
    return Constraint(key=key, is_equal=found.group() == "==", value=value)


def node_fits(texts: Iterable[str], node: Node) -> bool:
    """Whether the node satisfies all constraints of a stored spec.

    The API rejects invalid constraints; if one is stored nevertheless, it matches no node.
    """
    try:
        return all(parse(text).matches(node) for text in texts)
    except InvalidArgument:
        return False


def attribute(node: Node, key: str) -> str:
    """Return the value of ``node.labels.X`` or ``engine.labels.X``, "" if the node has none."""
    return _attribute(node, key) or ""


def _attribute(node: Node, key: str) -> str | None:
    """Return the value of a constraint's key on a node, None for an unknown key."""
    name = key.lower()
    if name.startswith(NODE_LABELS):
        return _label(node.spec.labels, key[len(NODE_LABELS) :])
    description = node.description
    if name.startswith(ENGINE_LABELS):
        labels = description.engine.labels if description else None
        return _label(labels, key[len(ENGINE_LABELS) :])
    match name:
        case "node.id":
            return node.id
        case "node.hostname":
            return node.hostname
        case "node.role":
            return node.role
        case "node.platform.os":
            return description.platform.os if description else ""
        case "node.platform.arch":
            return description.platform.architecture if description else ""
        case _:
            return None


def _label(labels: Labels | None, name: str) -> str:
    return (labels or {}).get(name, "")

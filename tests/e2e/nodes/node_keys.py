"""Tells whether the key of a node is locked on its disk."""

import json
from pathlib import Path


def is_wrapped(node_key: Path, *, unlike: bytes = b"") -> bool:
    """Whether everything on a host's disk is wrapped, by another node key than before."""
    content = node_key.read_bytes()
    is_complete = bool(json.loads(content).get("is_complete"))
    return content != unlike and is_complete

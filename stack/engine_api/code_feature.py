"""Tells builds of one version apart, by an entry in the features that a node reports.

The entry has the checksum of Stackyard's own files in the node's package. A node that was installed
with pip reports none.
"""

from collections.abc import Iterable
from typing import Final

_PREFIX: Final = "code-"


def code_feature(digest: str) -> str:
    """Return the entry for the checksum in a package's release.json."""
    return _PREFIX + digest


def reported_code(features: Iterable[str]) -> str:
    """Return the checksum among a node's features, "" if there is none."""
    return next((one.removeprefix(_PREFIX) for one in features if one.startswith(_PREFIX)), "")

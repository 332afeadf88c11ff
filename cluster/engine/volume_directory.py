"""Finds the directory with the files of a volume of the local engine."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any


def data_directory(volume: Mapping[str, Any]) -> Path:
    """Return where the files of an inspected volume are, whether or not a container mounts it."""
    return Path(volume["Mountpoint"])

"""Writes contexts as ``docker context create`` stores them."""

import hashlib
import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any


def write_context(
    directory: Path, name: str, endpoint: Any, tls_files: Iterable[Path] | None = None
) -> Path:
    """Add a context to a configuration directory of Docker's client; returns its meta file.

    Args:
        directory: as in DOCKER_CONFIG.
        name: of the context.
        endpoint: ``Host`` and ``SkipTLSVerify``, or None for a context without an endpoint.
        tls_files: copied to the TLS material; None for a context that has none.
    """
    identity = hashlib.sha256(name.encode()).hexdigest()
    meta = directory / "contexts/meta" / identity / "meta.json"
    meta.parent.mkdir(parents=True)
    endpoints = {} if endpoint is None else {"docker": endpoint}
    meta.write_text(json.dumps({"Name": name, "Metadata": {}, "Endpoints": endpoints}))
    if tls_files is not None:
        material = directory / "contexts/tls" / identity / "docker"
        material.mkdir(parents=True)
        for file in tls_files:
            shutil.copy(file, material / file.name)
    return meta


def use_context(directory: Path, name: str) -> None:
    """Make a context the current one, as ``docker context use``."""
    (directory / "config.json").write_text(json.dumps({"currentContext": name}))

"""Reads the DNS settings that the local Docker Engine gives to containers, from its files."""

from pathlib import Path
from typing import Final

from cluster.model.networks.dns_search import EngineResolver, engine_resolver

RESOLV_CONF: Final = Path("/etc/resolv.conf")
DAEMON_JSON: Final = Path("/etc/docker/daemon.json")


def read_engine_resolver() -> EngineResolver:
    """Return the engine's current DNS settings; missing files count as empty."""
    return engine_resolver(_text(RESOLV_CONF), _text(DAEMON_JSON))


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""

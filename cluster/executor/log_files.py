"""Limits the size of containers' logs, and names the directory for those of removed containers.

The engine's default driver lets a log grow until the disk is full. The engine's API does not show
its default options, so they are read from its command line and its configuration file.
`cluster.features.logs` fills the directory.
"""

import asyncio
import contextlib
import json
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.model.ids import ClusterId
from cluster.model.spec_struct import Json
from cluster.runtime.log import log
from cluster.system.engine_files import DAEMON_JSON

JSON_FILE: Final = "json-file"

DEFAULT_LIMITS: Final = {"max-size": "20m", "max-file": "3"}
"""Enough for days of a usual service, while fifty containers take at most 3 GB."""

_KEPT_LOGS: Final = "stackyard-logs"


class EngineLogging(NamedTuple):
    """The engine's default log driver, and the names of the options that it has for that driver."""

    driver: str = ""
    options: frozenset[str] = frozenset()


def limit_log(host_config: Json, engine: EngineLogging) -> None:
    """Add `DEFAULT_LIMITS` to a ``HostConfig``, unless another driver or a size is chosen."""
    chosen = host_config.get("LogConfig") or {}
    options = chosen.get("Config") or {}
    driver = chosen.get("Type") or engine.driver
    given = {*options, *engine.options} if driver == engine.driver else {*options}
    if driver == JSON_FILE and "max-size" not in given:
        limits = {name: value for name, value in DEFAULT_LIMITS.items() if name not in given}
        host_config["LogConfig"] = {"Type": driver, "Config": {**options, **limits}}


def read_engine_logging(info: Json, processes: Path = Path("/proc")) -> EngineLogging:
    """Return the defaults of the engine whose ``/info`` is given; blocks."""
    words = _engine_command(processes)
    options = {option.partition("=")[0] for option in _values(words, "--log-opt")}
    settings = Path(next(_values(words, "--config-file"), DAEMON_JSON))
    with contextlib.suppress(OSError, ValueError, AttributeError, TypeError):  # missing or invalid
        options.update(json.loads(settings.read_bytes()).get("log-opts") or ())
    return EngineLogging(str(info.get("LoggingDriver") or ""), frozenset(options))


def kept_logs_directory(engine_directory: str, cluster_id: ClusterId) -> Path:
    """Return where logs are kept: on the engine's file system, so that they can be hard links."""
    return Path(engine_directory, _KEPT_LOGS, cluster_id)


async def remove_kept_logs(engine: Engine, cluster_id: ClusterId) -> None:
    """Remove the logs that were kept for a cluster, which this node leaves."""
    with log.warning_on(ClusterError, event="cannot remove the kept logs"):
        if root := (await engine.info()).get("DockerRootDir"):
            directory = kept_logs_directory(root, cluster_id)
            await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)
            with contextlib.suppress(OSError):  # it may be missing, or have another cluster's logs
                directory.parent.rmdir()


def _engine_command(processes: Path) -> list[str]:
    """Return the command line of the dockerd in this network namespace, [] if there is none."""
    for process in processes.glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has ended, or is another user's
            if (process / "comm").read_bytes() != b"dockerd\n":
                continue
            if (process / "ns/net").samefile(processes / "self/ns/net"):
                return (process / "cmdline").read_text(errors="replace").split("\0")
    return []


def _values(words: Sequence[str], option: str) -> Iterator[str]:
    """Yield the values of an option, which may be written with or without an equals sign."""
    for before, word in zip(["", *words], words, strict=False):
        if before == option:
            yield word
        elif word.startswith(f"{option}="):
            yield word.removeprefix(f"{option}=")

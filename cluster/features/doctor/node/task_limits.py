"""Reads limits that tasks have from this node's engine, for ``stack cluster doctor``.

`cluster.features.doctor.findings.limits` judges them.
"""

import asyncio
import contextlib
import re
from pathlib import Path
from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.model.diagnosis import TaskLimits
from stack.engine_api.well_known import SERVICE_ID_LABEL

TIMEOUT_S: Final = 4.0
"""The other checks take as long; a node with very many tasks reports on some of them."""


async def task_limits(engine: Engine) -> dict[str, TaskLimits]:
    """Return by the ID of a service the limits of its running task with the largest log."""
    found: dict[str, TaskLimits] = {}
    with contextlib.suppress(ClusterError, TimeoutError):  # another check names the engine
        async with asyncio.timeout(TIMEOUT_S):
            filters = {"label": [SERVICE_ID_LABEL], "status": ["running"]}
            for one in await engine.list_containers(filters):
                with contextlib.suppress(ClusterError, OSError):  # it has ended meanwhile
                    limits = await asyncio.to_thread(_limits, await engine.inspect(one["Id"]))
                    service = one["Labels"][SERVICE_ID_LABEL]
                    if limits.log_bytes >= found.get(service, limits).log_bytes:
                        found[service] = limits
    return found


def _limits(container: dict[str, Any]) -> TaskLimits:
    log = container["HostConfig"].get("LogConfig") or {}
    is_endless = log.get("Type") == "json-file" and "max-size" not in (log.get("Config") or {})
    text = Path(f"/proc/{container['State']['Pid']}/limits").read_text()
    files = re.search(r"^Max open files +\d+ +(\d+)", text, re.MULTILINE)  # programs move the soft
    return TaskLimits(
        log_bytes=Path(container["LogPath"]).stat().st_size if is_endless else 0,
        open_files=int(files[1]) if files else 0,
    )

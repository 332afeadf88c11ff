"""Keeps a leader of an earlier release from replacing a manager's tasks while `installation` runs.

Such a leader does not wait for a ``stackd`` that restarts (`cluster.dispatcher.restarts`), only for
four heartbeats. So the heartbeat period is lengthened during the upgrade. Workers cannot ask for
that, and do not need it, because they are upgraded after the managers.

The module can be removed once all releases from which clusters are upgraded have the capability
`ANNOUNCES_RESTART`.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import click

from cluster.engine.client import EngineClient
from cluster.errors import ClusterError, Unavailable
from cluster.model.cluster import DEFAULT_HEARTBEAT_PERIOD_NS
from cluster.model.nodes.node import ANNOUNCES_RESTART
from cluster.model.units import SECOND_NS

LONG_PERIOD_NS: Final = 10 * SECOND_NS

_REQUEST_TIMEOUT_S: Final = 10.0
_RESTORE_TIMEOUT_S: Final = 60.0
_RETRY_S: Final = 0.5


@contextlib.contextmanager
def time_to_restart(socket: Path) -> Iterator[None]:
    """Lengthen the heartbeat period while the manager at `socket` restarts, where needed."""
    usual_ns = asyncio.run(_period_to_lengthen(socket))
    if usual_ns is None:
        yield
        return
    try:
        with contextlib.suppress(ClusterError):  # the restart may well be quick enough
            asyncio.run(_change_period(socket, usual_ns, LONG_PERIOD_NS))
            click.echo("the leader has an earlier release: heartbeats are rarer during the restart")
        yield
    finally:
        if not asyncio.run(_restore(socket, usual_ns)):
            seconds = (usual_ns or DEFAULT_HEARTBEAT_PERIOD_NS) / SECOND_NS
            click.echo(
                "warning: the heartbeat period may still be long, so that failed nodes are noticed"
                " late: on a manager, run 'docker -H unix:///run/stackyard/stackd.sock"
                f" swarm update --dispatcher-heartbeat {seconds:g}s'",
                err=True,
            )


async def _period_to_lengthen(socket: Path) -> int | None:
    """Return the heartbeat period as the spec has it; None if it is to stay, or on a worker."""
    try:
        nodes = await _call(socket, "/nodes")
        spec = (await _call(socket, "/swarm"))["Spec"]
    except ClusterError:
        return None
    managers = [node for node in nodes if "ManagerStatus" in node]
    is_older = any(
        node["ManagerStatus"].get("Leader")
        and ANNOUNCES_RESTART not in node["Description"].get("Features", ())
        for node in managers
    )
    # A single manager is the leader again after its restart. With autolock, the restarted
    # manager is locked, and so could not restore the period.
    if not is_older or len(managers) == 1 or spec["EncryptionConfig"]["AutoLockManagers"]:
        return None
    return _period_ns(spec) if _period_ns(spec) < LONG_PERIOD_NS else None


async def _restore(socket: Path, usual_ns: int) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_RESTORE_TIMEOUT_S):
            while True:
                with contextlib.suppress(ClusterError):
                    await _change_period(socket, LONG_PERIOD_NS, usual_ns)
                    return True
                await asyncio.sleep(_RETRY_S)
    return False


async def _change_period(socket: Path, old_ns: int, new_ns: int) -> None:
    """Change the period from `old_ns` to `new_ns`; any other period is left as it is."""
    cluster = await _call(socket, "/swarm")
    if _period_ns(cluster["Spec"]) == old_ns:
        spec = {**cluster["Spec"], "Dispatcher": {"HeartbeatPeriod": new_ns}}
        await _call(socket, f"/swarm/update?version={cluster['Version']['Index']}", spec)


def _period_ns(spec: Any) -> int:
    return int(spec["Dispatcher"].get("HeartbeatPeriod", 0))


async def _call(socket: Path, path: str, content: Any = None) -> Any:
    method = "GET" if content is None else "POST"
    async with EngineClient(socket) as client:
        response = await client.request(method, path, content=content, timeout_s=_REQUEST_TIMEOUT_S)
    if response.status != HTTPStatus.OK:
        raise Unavailable(f"{method} {path}: status {response.status}")
    return response.json() if content is None else None

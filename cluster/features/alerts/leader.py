"""Sends messages and heartbeats to the receivers of alerts, as `rules` decides.

What a receiver has been told is stored, so a new leader does not repeat it.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import aiohttp

from cluster.clock import Clock
from cluster.errors import ClusterError
from cluster.features.alerts import rules
from cluster.features.interface import Monitor
from cluster.log import log
from cluster.model.cluster import AlertReceiver
from cluster.model.diagnosis import Finding
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup

POLL_S: Final = 10.0
REPEAT_S: Final = 55.0  # at least, between two requests to a receiver
TIMEOUT_S: Final = 10.0
_NTFY_HEADERS: Final = {"X-Template": "yes", "X-Message": "{{.text}}"}


class Alerter:
    """Compares the doctor's findings with what receivers know, for one term of a leader."""

    def __init__(self, store: ClusterStore, clock: Clock, monitor: Monitor) -> None:
        self._store = store
        self._clock = clock
        self._monitor = monitor
        self._due_at_s: dict[str, dict[str, float]] = {}  # by receiver and subject
        self._repeat_at_s: dict[str, float] = {}

    async def run(self) -> None:
        """Serve all receivers until cancelled; nothing is checked unless one takes messages."""
        while True:
            await asyncio.sleep(POLL_S)
            receivers = cluster.receivers if (cluster := self._store.view().cluster) else {}
            self._due_at_s = {name: self._due_at_s.get(name, {}) for name in receivers}
            is_needed = any(one.kind == "webhook" for one in receivers.values())
            try:
                found = await self._monitor() if is_needed else ()
            except Exception:
                log.exception("cannot check the cluster for alerts")
                continue
            async with TaskGroup() as group:
                for name, one in receivers.items():
                    group.create_task(self._serve(name, one, found))

    async def _serve(self, name: str, receiver: AlertReceiver, found: Sequence[Finding]) -> None:
        now_s = self._clock.monotonic_s()
        known = receiver.reported
        is_webhook = receiver.kind == "webhook"
        problems = rules.problems_for(name, receiver, found) if is_webhook else {}
        changes = {key: now_s + rules.FIRING_AFTER_S for key in problems if key not in known}
        changes |= {key: now_s + rules.RESOLVED_AFTER_S for key in known if key not in problems}
        self._due_at_s[name] = {key: self._due_at_s[name].get(key, changes[key]) for key in changes}
        due = rules.due_subjects(self._due_at_s[name], now_s)
        if (is_webhook and not due) or now_s < self._repeat_at_s.get(name, now_s):
            return
        self._repeat_at_s[name] = now_s + REPEAT_S
        firing = {key: problems[key] for key in due if key in problems}
        resolved = [known[key] for key in due if key in known]
        message = rules.message(self._store.view(), [*firing.values()], resolved)
        if not (error := await send(receiver, message)):
            known = {key: line for key, line in known.items() if key not in due} | firing
            self._due_at_s[name] = {k: s for k, s in self._due_at_s[name].items() if k not in due}
        with suppress(ClusterError):  # as with a full disk; the message is then repeated
            await self._store.update(
                lambda tx: rules.update_receiver(tx, receiver.url, reported=known, error=error)
            )


async def send(receiver: AlertReceiver, message: dict[str, Any]) -> str:
    """Post a message, or call a heartbeat URL; return why that failed, never with the URL."""
    method, body = ("GET", None) if receiver.kind == "heartbeat" else ("POST", message)
    try:
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(headers=body and _NTFY_HEADERS, trust_env=True) as session,
            session.request(method, receiver.url, json=body, allow_redirects=False) as response,
        ):
            return "" if response.status < 300 else f"it responded with status {response.status}"
    except TimeoutError:
        return f"it did not respond within {TIMEOUT_S:.0f} s"
    except aiohttp.ClientConnectorError as error:  # its text has only host and port
        return str(error)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return f"the request failed with {type(error).__name__}"

"""Sends messages and heartbeats to the receivers of alerts, as `rules` decides.

A *receiver* is a webhook that gets messages, or a heartbeat URL that is called regularly. What a
receiver has been told is stored, so a new leader does not repeat it.

This module matches text of Healthchecks.io.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final

import aiohttp

from cluster.errors import ClusterError
from cluster.features.alerts import rules
from cluster.features.alerts.announced_work import Work, work_in
from cluster.features.interface import Monitor
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import Finding
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.transaction import ClusterStore
from cluster.system.outside_tls import client_context

POLL_S: Final = 10.0  # several checks see a problem before it fires
TIMEOUT_S: Final = 10.0  # the next check waits for all requests
_NTFY_HEADERS: Final = {"X-Template": "yes", "X-Message": "{{.text}}"}  # ntfy then shows `text`
_UNKNOWN_CHECK: Final = b"OK (not found)"
"""Healthchecks.io answers a URL that belongs to no check with this body, and with status 200."""


class Alerter:
    """Compares the doctor's findings with what receivers know, for one term of a leader."""

    def __init__(self, store: ClusterStore, clock: Clock, monitor: Monitor) -> None:
        self._store = store
        self._clock = clock
        self._monitor = monitor
        self._states: dict[str, rules.ReceiverState] = {}  # by the name of the receiver

    async def run(self) -> None:
        """Serve all receivers until cancelled; nothing is checked unless one takes messages."""
        while True:
            await asyncio.sleep(POLL_S)
            cluster = self._store.view().cluster
            receivers = cluster.receivers if cluster is not None else {}
            for removed in self._states.keys() - receivers.keys():
                self._states[removed] = self._states[removed]._replace(due_at_s={})
            has_webhook = any(receiver.kind == "webhook" for receiver in receivers.values())
            try:
                found = await self._monitor() if has_webhook else ()
            except Exception:
                log.exception("cannot check the cluster for alerts")
                continue
            found = rules.without_previews(self._store.view(), found)
            work = work_in(self._store.view(), self._clock.now()) if has_webhook else Work()
            async with TaskGroup() as group:
                for name, receiver in receivers.items():
                    group.create_task(self._serve(name, receiver, found, work))

    async def _serve(
        self, name: str, receiver: AlertReceiver, found: Sequence[Finding], work: Work
    ) -> None:
        """Send a receiver what is due, and store what it knows now or why the request failed."""
        state = self._states.get(name, rules.ReceiverState())
        now_s = self._clock.monotonic_s()
        state, notice = rules.decide(state, name, receiver, found, now_s, work)
        self._states[name] = state
        if notice is None:
            return
        error = await send(receiver, rules.message(self._store.view(), notice))
        reported = receiver.reported
        if not error:
            reported = rules.reported_after(reported, notice)
            self._states[name] = rules.state_after(state, notice)
        with suppress(ClusterError):  # as with a full disk; the message is then repeated
            await self._store.update(
                lambda tx: rules.update_receiver(tx, receiver.url, reported=reported, error=error)
            )


async def send(receiver: AlertReceiver, message: dict[str, Any]) -> str:
    """Post a message to a webhook, or call a heartbeat URL.

    Return why that failed, or "" if it did not. The reason never contains the URL, because the URL
    is a credential.
    """
    is_heartbeat = receiver.kind == "heartbeat"
    method = "GET" if is_heartbeat else "POST"
    body = None if is_heartbeat else message
    headers = None if is_heartbeat else _NTFY_HEADERS
    tls = await asyncio.to_thread(client_context)  # it reads all roots of the host
    try:
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(headers=headers, trust_env=True) as session,
            session.request(
                method, receiver.url, json=body, ssl=tls, allow_redirects=False
            ) as response,
        ):
            if response.status >= HTTPStatus.MULTIPLE_CHOICES:  # a redirect is a failure too
                return f"it responded with status {response.status}"
            if is_heartbeat and await _begins_with(response, _UNKNOWN_CHECK):
                return "it responded that no check has this URL"
            return ""
    except TimeoutError:
        return f"it did not respond within {TIMEOUT_S:.0f} s"
    except aiohttp.ClientConnectorError as error:  # its text has only host and port
        return str(error)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return f"the request failed with {type(error).__name__}"


async def _begins_with(response: aiohttp.ClientResponse, text: bytes) -> bool:
    """Whether the body of a response begins with `text`; the rest is not read."""
    try:
        return await response.content.readexactly(len(text)) == text
    except asyncio.IncompleteReadError:
        return False

"""Follows a deployment, which the leader watches, until it has succeeded or failed.

The API calls that watch a rollout. Its state is "held" if it has succeeded, and "going back" while
it is rolled back.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Final

import msgspec

from stack.deploy.events import AnyEvent, WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import (
    STREAM_S,
    Mark,
    Notified,
    converge,
    error_of,
    mark_now,
    nanoseconds,
    notify_changes,
)
from stack.deploy.waiting.deployment_status import consequence, describe_end
from stack.deploy.waiting.failure_details import failure_events
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.rollout_rules import UNDECIDED
from stack.errors import EngineUnreachable, NotConverged, TimedOut, Unavailable

_UNREACHABLE_TIMEOUT_S: Final = 60.0
"""How long all managers may be unreachable."""

_OLD_TASKS_S: Final = 15.0
"""The usual grace period is over after this time. A release does not wait for a longer one."""


class RolloutWatch:
    """Follows a rollout, or takes single looks at it so that a caller can follow several.

    Attributes:
        is_up: whether all services ran at the last look, although perhaps not yet for long enough.
    """

    def __init__(
        self,
        client: EngineClient,
        stack: str,
        revision: int,
        notify: Callable[[AnyEvent], None],
        poller: Poller,
    ) -> None:
        """Follow the rollout of `revision`; 0 stands for the present one."""
        self.is_up = False
        self._client = client
        self._stack = stack
        self._revision = revision
        self._notify = notify
        self._poller = poller
        self._notified: Notified = {}
        self._is_undone = False
        self._state = "under way"  # at the last look
        self._has_old_tasks = False
        self._reached_at = poller.now()

    def follow(self, service_ids: Collection[str], timeout_s: float) -> None:
        """Wait for the outcome, and then for the domains that the rollout does not wait for.

        Raises:
            NotConverged: as for `look` and `converge`.
        """
        while not self._listen(STREAM_S):
            pass
        # With start-first the old task ends last, and only then is it known whether it was killed.
        until_s = self._poller.now() + _OLD_TASKS_S
        with suppress(NotConverged):  # what another client does now leaves this outcome as it is
            while self._has_old_tasks and self._poller.now() < until_s:
                self._listen(until_s - self._poller.now())
        self._converge(service_ids, WaitOptions(timeout_s, stable_s=0), None)

    def join(
        self, rollout: Json, service_ids: Collection[str], waiting: WaitOptions, mark: Mark
    ) -> None:
        """Follow the `rollout` of another command, but with the time limits of this one.

        The caller has read it, so that a failure since then is not taken for an earlier one.
        """
        until_s = self._poller.now() + waiting.timeout_s
        is_open = rollout.get("State") in UNDECIDED
        try:
            while is_open and not self._listen(until_s - self._poller.now()):
                if self._poller.now() > until_s:
                    late = f"is not decided after {waiting.timeout_s:g} s"
                    raise TimedOut(f"revision {self._revision} {late}")
        except TimedOut:
            if rollout["OnFailure"] == "atomic" or self._is_undone:
                raise
        else:
            if is_open:
                service_ids = self._without_pruned(service_ids)
                stable_s = max(0, waiting.stable_s - rollout["Stable"] / 1e9)
                waiting = msgspec.structs.replace(waiting, stable_s=stable_s)
                mark = mark_now(self._client, service_ids)._replace(began=mark.began)
        self._converge(service_ids, waiting, mark)

    def look(self) -> bool:
        """Notify of news, and return whether it has succeeded.

        Raises:
            RolledBack: it failed, and the services have returned to the previous revision.
            Unschedulable: a task found no node, and nothing has returned.
            TimedOut: it took too long, and nothing has returned.
            NotConverged: it failed otherwise, or another client has deployed or removed the stack.
        """
        return self._read(0)

    def _listen(self, left_s: float) -> bool:
        """Do as `look` for each report of one stream, and pause if another stream has to follow."""
        asked_at_s = self._poller.now()
        has_succeeded = self._read(max(0, min(left_s, STREAM_S)))
        if not has_succeeded or self._has_old_tasks:
            self._poller.pause_since(asked_at_s)
        return has_succeeded

    def _read(self, follow_s: float) -> bool:
        has_succeeded = False
        for shown in self._reports(follow_s):
            has_succeeded = self._take_report(shown)
        return has_succeeded

    def _reports(self, follow_s: float) -> Iterator[Json]:
        """Iterate over the reports of one stream, which ends early while no manager responds."""
        query = {
            "follow": nanoseconds(follow_s),
            "revision": self._revision or None,
            "state": self._state,
        }
        try:
            for shown in self._client.follow_rollout(self._stack, query, self._poller.tick):
                self._reached_at = self._poller.now()
                yield shown
        except EngineUnreachable, Unavailable:
            if self._poller.now() - self._reached_at > _UNREACHABLE_TIMEOUT_S:
                raise

    def _take_report(self, shown: Json) -> bool:
        rollout = shown["Rollout"]
        if rollout is None and not shown["HasServices"]:
            raise NotConverged(f"stack {self._stack} was removed during the deployment")
        if rollout is None or self._revision not in (0, rollout["Revision"]):
            raise NotConverged(f"another client deployed stack {self._stack} in the meantime")
        self._revision = rollout["Revision"]
        self._state = rollout["State"]
        if "Failure" in rollout and rollout["State"] != "failed":
            self._notify_undoing(rollout)
        notify_changes(shown["Services"], self._notified, self._notify)
        self._has_old_tasks = any(service["Condition"]["Former"] for service in shown["Services"])
        phases = {service["Condition"]["Phase"] for service in shown["Services"]}
        self.is_up = not self._is_undone and phases <= {"running", "completed"}
        if rollout["State"] in (*UNDECIDED, "held"):
            return bool(rollout["State"] == "held")
        if self._is_undone:  # its task has been shown
            rollout["Task"] = ""
        if rollout["State"] == "stuck":  # whatever the release has failed for, its rollback has too
            rollout["Failure"] = "failed"
        is_back = rollout["State"] == "back" and rollout["Former"]
        raise error_of(rollout, describe_end(rollout), is_undone=bool(is_back))

    def _without_pruned(self, ids: Collection[str]) -> list[str]:
        return [service["ID"] for service in self._client.services({"id": [*ids]})] if ids else []

    def _notify_undoing(self, rollout: Json) -> None:
        """Show the failed task once, before the rollback removes it."""
        if self._is_undone:
            return
        self._is_undone = True
        reason = rollout["Reason"]
        for event in failure_events(self._client, rollout["Task"], reason):
            self._notify(event)
        if not rollout["IsLeft"]:
            self._notify(WarningEvent(message=f"{reason}: {consequence(rollout)}"))

    def _converge(self, ids: Collection[str], waiting: WaitOptions, mark: Mark | None) -> None:
        converge(
            self._client,
            ids,
            waiting,
            self._notify,
            self._poller,
            mark=mark,
            is_deployment=True,
            notified=self._notified,
        )

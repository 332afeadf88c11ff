"""The schedule of a cron job, as its labels give it, and the stored history of its runs.

`cluster.features.cron.leader` starts the runs; `cron` calculates their times.
"""

from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from cluster.model.spec_struct import Labels, ObjectStruct
from cluster.model.units import Timestamp
from stack.engine_api.extensions import schedule_in

_MOST_REPLICA_DIGITS: Final = 5  # a longer number in a label counts as invalid

CRONJOB: Final = "swarm.cronjob."
"""The prefix of the labels of swarm-cronjob."""

KEPT_RUNS: Final = 20

Outcome = Literal["running", "completed", "failed", "skipped", "missed"]


class Run(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """One time of a schedule, or a start by hand, and what came of it."""

    due_at: Timestamp
    outcome: Outcome
    number: int = 0  # the `job_iteration` of its tasks; 0 if it was not started
    began_at: Timestamp = Timestamp(0)
    ended_at: Timestamp = Timestamp(0)
    reason: str = ""
    is_manual: bool = False


class Timetable(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The next time and the recent runs of a service whose schedule the cluster follows."""

    schedule: str = ""  # from which `next_at` was calculated
    next_at: Timestamp = Timestamp(0)  # 0 while it is paused, or has a `problem`
    handled_until: Timestamp = Timestamp(0)  # no time up to this one starts a run any more
    problem: str = ""  # why the leader cannot calculate the next time
    runs: tuple[Run, ...] = ()  # the oldest first
    succeeded_at: Timestamp = Timestamp(0)

    @property
    def last_started(self) -> Run | None:
        """The newest run that was started; only that one can be running."""
        return next((run for run in reversed(self.runs) if run.number), None)

    @property
    def is_running(self) -> bool:
        """Whether a run is under way."""
        return self.last_started is not None and self.last_started.outcome == "running"

    @property
    def trouble(self) -> Run | None:
        """The newest run that did not complete, unless one has completed since."""
        ended = [run for run in self.runs if run.outcome != "running"]
        last = max(reversed(ended), key=lambda run: run.ended_at, default=None)
        return last if last is not None and last.outcome != "completed" else None

    def with_run(self, run: Run) -> Timetable:
        """Return the timetable with `run` added, or in place of the run with the same number."""
        if run.number and any(one.number == run.number for one in self.runs):
            runs = [run if one.number == run.number else one for one in self.runs]
        else:
            runs = [*self.runs, run]
        if len(runs) > KEPT_RUNS:  # drop the oldest run, unless it is the last that was started
            del runs[1 if runs[0] == self.last_started else 0]
        succeeded_at = run.ended_at if run.outcome == "completed" else self.succeeded_at
        return replace(self, runs=tuple(runs), succeeded_at=succeeded_at)


class Schedule(NamedTuple):
    """What the labels of a service ask for; the text may be invalid."""

    text: str
    is_own: bool = True  # else it is from the labels of swarm-cronjob
    skips_running: bool = True  # else a run stops the one before
    replicas: int = 0  # the tasks of a run; 0 for as many as the service has


def schedule_of(labels: Labels) -> Schedule | None:
    """Return the schedule in the labels of a service; our own key precedes swarm-cronjob's."""
    if own := schedule_in(labels):
        return Schedule(own)
    if labels.get(f"{CRONJOB}enable") not in _TRUE:
        return None
    count = labels.get(f"{CRONJOB}replicas", "")
    is_number = count.isdecimal() and len(count) <= _MOST_REPLICA_DIGITS
    return Schedule(
        labels.get(f"{CRONJOB}schedule", ""),
        is_own=False,
        skips_running=labels.get(f"{CRONJOB}skip-running") in _TRUE,
        replicas=max(1, int(count)) if is_number else 1,
    )


_TRUE: Final = frozenset({"1", "t", "T", "true", "True", "TRUE"})  # as for Go's ParseBool

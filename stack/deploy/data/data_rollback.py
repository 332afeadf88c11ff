"""Plans ``stack rollback --with-data``, and follows the leader's job that carries it out.

The rollback returns to the backups that `volume_backups` has made.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple
from urllib.parse import quote

from stack.deploy.data.job_interrupts import Outcome, cancelled_by_interrupt
from stack.deploy.data.volume_backups import follow_backup_job
from stack.deploy.events import AnyEvent, BackupEvent, WarningEvent
from stack.deploy.lease import StackLease
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import EngineError, EngineUnreachable, StackError

_ABOUT_UNDO: Final = {
    "needed": "The present data is backed up, so that this can be undone.",
    "made": "The interrupted rollback has backed up the data, so that this can be undone.",
    "impossible": "The present data is not backed up, so no rollback can undo this one.",
}
"""What the user is told for each state of the backup that undoes a rollback."""

_WITHOUT_JOB: Final = (
    "the leader runs 0.7.0 and cannot do this rollback for this client, so nothing was changed:"
    " run the command with the client of 0.7.0. An earlier rollback is unfinished, or a manager in"
    " `stack node ls` has never been ready"
)
"""A leader of 0.7.0 leaves the steps to its client in these two cases."""


class DataPlan(NamedTuple):
    """What a rollback with data restores, and what the user must know first, a sentence each."""

    stack: str
    revision: int
    backup_id: str
    volumes: list[str]
    consequences: list[str]
    no_backup: bool  # the present data is not backed up
    is_partial: bool = False  # volumes with `before_deploy` may stay as they are


def plan_data_rollback(
    client: EngineClient, stack: str, revision: int, *, no_backup: bool, is_partial: bool = False
) -> DataPlan:
    """Ask the managers for the backups of a revision; 0 lets them choose the revision.

    Raises:
        StackError: there are none that can be restored now.
    """
    answer = client.request(
        "GET", path_of(stack), {"revision": revision, "partial": 1 if is_partial else None}
    )
    if not answer["HasJob"]:
        raise StackError(_WITHOUT_JOB)
    undo = "impossible" if no_backup and answer["Undo"] == "needed" else answer["Undo"]
    return DataPlan(
        stack=stack,
        revision=answer["Revision"],
        backup_id=answer["Backup"],
        volumes=answer["Volumes"],
        consequences=[*answer["Consequences"], _ABOUT_UNDO[undo]],
        no_backup=undo == "impossible",
        is_partial=is_partial,
    )


class RolledBack(NamedTuple):
    """A rollback that the managers have stored; its services may still be starting."""

    service_ids: list[str]
    warnings: list[str]


def roll_back_in_job(
    client: EngineClient,
    plan: DataPlan,
    request: Json,
    lease: StackLease,
    notify: Callable[[AnyEvent], None],
) -> RolledBack:
    """Have the leader carry out a plan; `request` is that of an ordinary rollback.

    Raises:
        StackError: the job has failed, or its end is unknown. The cluster starts what it stopped,
            unless an earlier rollback is unfinished.
    """
    body = {**request, "Backup": plan.backup_id, "NoBackup": plan.no_backup}
    body["Partial"] = plan.is_partial
    begun: Json = {}

    def begin() -> str:
        begun.update(client.request("POST", f"{path_of(plan.stack)}/job", body=body))
        return str(begun["ID"])

    def tell(outcome: Outcome) -> None:
        notify(WarningEvent(message=outcome.sentence))

    with cancelled_by_interrupt(client, begin, tell) as job_id:
        try:
            follow_backup_job(client, job_id, notify, lease.poller)
        except (EngineError, EngineUnreachable) as error:
            error.add_note(
                "The cluster finishes the rollback, or runs the services as before:"
                f" `stack history {plan.stack}` shows which."
            )
            raise
    if begun["Undo"]:
        notify(BackupEvent(message=f"`{begun['Undo']}` undoes this rollback"))
    with past_cancelling(notify):
        ids = [service["ID"] for service in client.stack_services(plan.stack)]
    return RolledBack(ids, begun["Warnings"])


@contextlib.contextmanager
def past_cancelling(notify: Callable[[AnyEvent], None]) -> Iterator[None]:
    """Say that an interrupt ends only the command, once the data has been replaced."""
    try:
        yield
    except KeyboardInterrupt:
        notify(WarningEvent(message="too late to cancel: the data and the revision are restored"))
        raise


def path_of(stack: str) -> str:
    """Return the route of a stack's rollbacks with data."""
    return f"/stacks/{quote(stack, safe='')}/data-rollback"

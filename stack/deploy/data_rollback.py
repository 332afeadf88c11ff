"""Restores the data of a revision, as the first part of ``stack rollback --with-data``.

It stops the services, backs up their present data, and has the managers restore the backups that
`volume_backups` has made. The caller then sends the ordinary rollback, which starts the services.
The managers remember an unfinished rollback, so that the same command can finish it.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator
from typing import Final, NamedTuple
from urllib.parse import quote

from stack.deploy.events import AnyEvent, BackupEvent
from stack.deploy.lease import StackLease, author
from stack.deploy.plan import in_order
from stack.deploy.service_stops import stop_services
from stack.deploy.volume_backups import follow_backup_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import CAN_KEEP, data_rollback_command
from stack.errors import NotFound, StackError
from stack.translate.object_names import stack_label

_ABOUT_UNDO: Final = {
    "needed": "The present data is backed up first, so that this can be undone.",
    "made": "The interrupted rollback has backed up the data, so that this can be undone.",
    "impossible": "The present data is not backed up, so no rollback can undo this one.",
}
"""What the user is told for each state of the backup that undoes a rollback."""


class DataPlan(NamedTuple):
    """What a rollback with data restores, and what the user must know first, a sentence each."""

    stack: str
    revision: int
    backup_id: str
    volumes: list[str]
    consequences: list[str]
    no_backup: bool  # the present data is not backed up
    is_partial: bool = False  # volumes with `before_deploy` may stay as they are

    @property
    def command(self) -> str:
        """The command that carries the plan out."""
        command = data_rollback_command(self.stack, self.revision)
        if self.is_partial:
            command += " --partial"
        return f"{command} --no-backup" if self.no_backup else command


def plan_data_rollback(
    client: EngineClient, stack: str, revision: int, *, no_backup: bool, is_partial: bool = False
) -> DataPlan:
    """Ask the managers for the backups of a revision; 0 lets them choose the revision.

    Raises:
        StackError: there are none that can be restored now.
    """
    is_supported = False
    with contextlib.suppress(NotFound):
        is_supported = CAN_KEEP in client.volumes()
    if not is_supported:
        raise StackError("--with-data needs this release of stackd on the managers: upgrade them")
    answer = client.request(
        "GET", _path(stack), {"revision": revision, "partial": 1 if is_partial else None}
    )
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


class DataRestore:
    """One attempt to restore the data of a plan, under the stack's lease."""

    def __init__(
        self,
        client: EngineClient,
        plan: DataPlan,
        lease: StackLease,
        notify: Callable[[AnyEvent], None],
        timeout_s: float,
    ) -> None:
        self._client = client
        self._plan = plan
        self._lease = lease
        self._notify = notify
        self._timeout_s = timeout_s
        self._said_stopped: set[str] = set()

    def run(self) -> None:
        """Stop the services, back up their data and replace it; the services stay stopped.

        Raises:
            StackError: a step failed. Its notes say what state the stack is in.
        """
        plan = self._plan
        request = {"Revision": plan.revision, "Backup": plan.backup_id, "NoBackup": plan.no_backup}
        begun = self._post("", {**request, "Partial": plan.is_partial})
        former = begun["FormerRevision"]
        specs = [one["Spec"] for one in self._client.services({"label": stack_label(plan.stack)})]
        if begun["NeedsBackup"]:
            dumping = in_order(specs, begun["Dumping"]) if begun["Dumping"] else []
            self._back_up(specs, set(begun["Stop"]) - {spec["Name"] for spec in dumping}, former)
        with noting_way_to_finish(plan):
            self._stop(specs, begun["Stop"])
            self._follow(self._post("/restore", {}))
        if not plan.no_backup:
            self._say(f"`{data_rollback_command(plan.stack, former)}` undoes this rollback")

    def _back_up(self, specs: list[Json], writers: Collection[str], former: int) -> None:
        """Stop the services that may write, and back up; if that fails, start them again."""
        try:
            self._stop(specs, writers)
            self._say("Backing up the present data")
            self._follow(self._post("/backup", {}))
        except StackError as error:
            error.add_note(self._give_up(former))
            raise

    def _give_up(self, former: int) -> str:
        """Start the services as they were, and return what the user can do next."""
        request = {"Revision": former, "Author": author(), "Lease": self._lease.token}
        try:
            self._client.roll_back_stack(self._plan.stack, request)
        except StackError:
            return _way_to_finish(self._plan)
        return (
            f"no data was replaced, and the services of revision {former} start again;"
            f" `{self._plan.command} --no-backup` rolls back without a way to undo that"
        )

    def _stop(self, specs: list[Json], names: Collection[str]) -> None:
        chosen = [spec for spec in specs if spec["Name"] in names]
        poller = self._lease.poller
        stop_services(
            self._client, chosen, self._say_stopped, poller, self._timeout_s, is_interim=True
        )

    def _post(self, step: str, request: Json) -> Json:
        body = {**request, "Lease": self._lease.token}
        return dict(self._client.request("POST", _path(self._plan.stack) + step, body=body))

    def _follow(self, job: Json) -> None:
        follow_backup_job(self._client, job["ID"], self._notify, self._lease.poller)

    def _say_stopped(self, name: str) -> None:
        if name not in self._said_stopped:  # both the backup and the restore stop the writers
            self._said_stopped.add(name)
            self._say(f"{name} stopped")

    def _say(self, message: str) -> None:
        self._notify(BackupEvent(message=message))


@contextlib.contextmanager
def noting_way_to_finish(plan: DataPlan | None) -> Iterator[None]:
    """Add to an error between the stop and the start of the services how to go on, if planned."""
    try:
        yield
    except StackError as error:
        if plan is not None:
            error.add_note(_way_to_finish(plan))
        raise


def _way_to_finish(plan: DataPlan) -> str:
    return f"the rollback is unfinished, and services stay stopped: run `{plan.command}` again"


def _path(stack: str) -> str:
    return f"/stacks/{quote(stack, safe='')}/data-rollback"

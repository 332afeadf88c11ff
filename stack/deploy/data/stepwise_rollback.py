"""Leads a rollback with data step by step, where the cluster's release has no job for all of it.

It stops the services, backs up their present data, and has the managers restore the backups. The
caller then sends the ordinary rollback, which starts the services. The managers remember an
unfinished rollback, so that the same command can finish it. `data_rollback` has the plan.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator

from stack.deploy.data.data_rollback import DataPlan, path_of
from stack.deploy.data.volume_backups import follow_backup_job
from stack.deploy.events import AnyEvent, BackupEvent, WarningEvent
from stack.deploy.lease import StackLease, author
from stack.deploy.planning.plan import in_order
from stack.deploy.stopping.service_stops import stop_services
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import data_rollback_command
from stack.errors import StackError
from stack.translate.object_names import stack_label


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
        with noting_way_to_finish(plan, self._notify):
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
        except KeyboardInterrupt:
            self._client.close()  # Ctrl-C has also ended the ssh that may carry the connection
            self._notify(WarningEvent(message=self._give_up(former)))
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
        return dict(self._client.request("POST", path_of(self._plan.stack) + step, body=body))

    def _follow(self, job: Json) -> None:
        follow_backup_job(self._client, job["ID"], self._notify, self._lease.poller)

    def _say_stopped(self, name: str) -> None:
        if name not in self._said_stopped:  # both the backup and the restore stop the writers
            self._said_stopped.add(name)
            self._say(f"{name} stopped")

    def _say(self, message: str) -> None:
        self._notify(BackupEvent(message=message))


@contextlib.contextmanager
def noting_way_to_finish(
    plan: DataPlan | None, notify: Callable[[AnyEvent], None]
) -> Iterator[None]:
    """Say how to go on if the command ends between the stop and the start of a plan's services."""
    try:
        yield
    except StackError as error:
        if plan is not None:
            error.add_note(_way_to_finish(plan))
        raise
    except KeyboardInterrupt:
        if plan is not None:
            notify(WarningEvent(message=_way_to_finish(plan)))
        raise


def _way_to_finish(plan: DataPlan) -> str:
    return f"the rollback is unfinished, and services stay stopped: run `{plan.command}` again"

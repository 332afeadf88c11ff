"""Follows the logs for ``stack up`` without -d, and stops the services when that ends.

It ends with Ctrl-C, when all tasks have ended, or with the exit of one container if an option such
as ``--abort-on-container-exit`` asks for that. The command is then said to *abort*.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from typing import Final, NamedTuple

import click
import msgspec

from stack.cli.containers.logs import stack_logs
from stack.console.option_groups import option_group, repeated_option, text_option
from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.deploy.stopping.service_stops import change_service
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Task
from stack.engine_api.extensions import schedule_in
from stack.engine_api.rollout_rules import awaited_services
from stack.engine_api.stopping import restart_spec
from stack.errors import NotConverged, StackError, TimedOut, UsageError
from stack.translate.object_names import scoped
from stack.translate.stack_spec import StackSpec

_POLL_S: Final = 1
"""How often the command looks whether tasks have ended, while it follows their logs."""

_LAST_LINES_S: Final = 2
"""How long it then waits for lines that are still on their way."""

_FAILED: Final = ("failed", "rejected")


class Attachment(msgspec.Struct, frozen=True, kw_only=True):
    """The values of the options; services have their short names."""

    attach: tuple[str, ...]
    no_attach: tuple[str, ...]
    attach_dependencies: bool
    no_log_prefix: bool
    timestamps: bool
    abort_on_container_exit: bool
    abort_on_container_failure: bool
    exit_code_from: str

    @property
    def aborts(self) -> bool:
        """Whether the exit of a container can end the command."""
        flags = (self.abort_on_container_exit, self.abort_on_container_failure)
        return any(flags) or bool(self.exit_code_from)

    def check(self, wanted: StackSpec) -> None:
        """Refuse the names of services that the command does not deploy."""
        known = [spec["Name"].removeprefix(f"{wanted.name}_") for spec in wanted.services]
        named = {"--attach": self.attach, "--exit-code-from": (self.exit_code_from,)}
        for option, names in named.items():
            for name in names:
                if name and name not in known:
                    raise UsageError(
                        f"{option}: no such service: {name}; this command has {', '.join(known)}"
                    )

    def shown(self, wanted: StackSpec, named: Sequence[str]) -> list[str]:
        """Return the services whose logs are printed; `named` are the command's, in full."""
        if self.attach:
            named = [scoped(wanted.name, name) for name in self.attach]
        elif self.attach_dependencies:
            named = [spec["Name"] for spec in wanted.services]
        hidden = {scoped(wanted.name, name) for name in self.no_attach}
        return [name for name in named if name not in hidden]


attachment_options = option_group(
    "attachment",
    Attachment,
    repeated_option("--attach SERVICE", "Follow the logs of this service only. Repeatable."),
    repeated_option("--no-attach SERVICE", "Do not follow this service's logs. Repeatable."),
    click.option(
        "--attach-dependencies", is_flag=True, help="Also follow the logs of dependencies."
    ),
    click.option("--no-log-prefix", is_flag=True, help="Do not prefix lines with their task."),
    click.option("--timestamps", is_flag=True, help="Show timestamps in the logs."),
    click.option(
        "--abort-on-container-exit",
        is_flag=True,
        help="Stop the services when a container exits, and exit with its code.",
    ),
    click.option(
        "--abort-on-container-failure",
        is_flag=True,
        help="Like --abort-on-container-exit, but only for an exit code other than 0.",
    ),
    text_option(
        "--exit-code-from SERVICE",
        "Like --abort-on-container-exit, but exit with the code of this service.",
    ),
)


class Exit(NamedTuple):
    """The end of a container, and the full name of its service."""

    service: str
    code: int


class ExitWatch:
    """Finds the exit of a container that aborts the command.

    Cron jobs do not count, and neither does the success of a service that others wait for, such as
    a migration: the command would end before those have started.
    """

    def __init__(
        self,
        client: EngineClient,
        wanted: StackSpec,
        attachment: Attachment,
        earlier: Collection[str],
        timeout_s: float,
    ) -> None:
        """`earlier` are the IDs of the tasks that had ended before the deployment."""
        self._client = client
        self._earlier = earlier
        self._timeout_s = timeout_s
        self._now = Poller().now
        self._deadline_s = self._now() + timeout_s
        self._ignores_success = attachment.abort_on_container_failure
        self._decisive = ""
        if attachment.exit_code_from:
            self._decisive = scoped(wanted.name, attachment.exit_code_from)
        awaited = awaited_services(spec["Labels"] for spec in wanted.services)
        self._awaited = awaited - {self._decisive}
        watched = (spec["Name"] for spec in wanted.services if not schedule_in(spec["Labels"]))
        self._names = {client.service(name)["ID"]: name for name in watched}
        self._exits: list[Exit] = []
        self._code_after_stop: Callable[[], int | None] = lambda: None

    def start_ended_again(self) -> None:
        """Run the services again that had ended before, and that the deployment has left so."""
        for service_id in self._names:
            tasks = self._client.tasks({"service": service_id})
            is_current = bool(self._client.tasks({"service": service_id, "_up-to-date": "true"}))
            if is_current and all(task["ID"] in self._earlier for task in tasks):
                change_service(self._client, service_id, restart_spec)

    def is_over(self) -> bool:
        """Whether a container has aborted the command, or the last one has ended.

        Raises:
            NotConverged: a container cannot start, or has not started in time.
        """
        listed = self._client.tasks({"service": [*self._names]}) if self._names else []
        tasks = [task for task in listed if task["ID"] not in self._earlier]
        tasks.sort(key=lambda task: task["Status"].get("Timestamp", ""))
        self._exits = list(self._exits_of(tasks))
        if any(map(self._aborts, self._exits)):
            return True
        started = (task for task in tasks if has_ended(task) or _runs(task))
        waiting = self._with_replicas() - {task["ServiceID"] for task in started}
        if waiting and self._now() > self._deadline_s:
            late = min(waiting)
            text = f"{self._names[late]} has not started within {self._timeout_s:g} s"
            raise TimedOut(text + _why(tasks, late))
        return not waiting and all(map(has_ended, tasks))

    def expect_stop(self) -> None:
        """Begin to wait for the container of --exit-code-from, whose task a stop removes."""
        if not self._decisive:
            return
        with suppress(StackError):  # `exit_code` then says that there is none
            for task in self._client.tasks({"service": self._decisive}):
                status = task["Status"]
                container = (status.get("ContainerStatus") or {}).get("ContainerID")
                if container and status["State"] in ("starting", "running"):
                    self._code_after_stop = self._client.containers.begin_wait(container)
                    return

    def exit_code(self) -> int:
        """Return the exit code of the command, once `is_over` and the services are stopped.

        Raises:
            StackError: no container of the service of --exit-code-from has run.
        """
        cause = next(filter(self._aborts, self._exits), None)
        if cause is not None:
            say(f"{cause.service} exited with code {cause.code}", err=True)
        if not self._decisive:
            return cause.code if cause else 0
        for one in self._exits:
            if one.service == self._decisive:
                return one.code
        code = self._code_after_stop()
        if code is not None:
            say(f"{self._decisive} was stopped, and exited with code {code}", err=True)
            return code
        raise StackError(
            f"--exit-code-from: {self._decisive} had not ended, so it has no exit code"
        )

    def _exits_of(self, tasks: Iterable[Task]) -> Iterable[Exit]:
        for task in tasks:
            name = self._names[task["ServiceID"]]
            status = task["Status"]
            if (code := _exit_code(task)) is not None:
                yield Exit(name, code)
            elif status["State"] in _FAILED:
                raise NotConverged(f"{name} has failed: {status.get('Err', status['State'])}")

    def _aborts(self, one: Exit) -> bool:
        return bool(one.code) or not (self._ignores_success or one.service in self._awaited)

    def _with_replicas(self) -> set[str]:
        """Return the IDs of the services that have tasks or are about to get some."""
        services = self._client.services({"id": [*self._names]})
        return {
            one["ID"]
            for one in services
            if one["ID"] in self._names and one["Spec"]["Mode"] != {"Replicated": {"Replicas": 0}}
        }


class ExitReport:
    """Prints the exit of each container while the command follows logs without aborting."""

    def __init__(
        self, client: EngineClient, names: Sequence[str], earlier: Collection[str]
    ) -> None:
        """`earlier` are the IDs of the tasks that had ended before the deployment."""
        self._client = client
        self._names = {client.service(name)["ID"]: name for name in names}
        self._known = set(earlier)

    def have_all_ended(self) -> bool:
        """Print the exits since the last call, and return whether no task is left."""
        tasks = self._client.tasks({"service": [*self._names]}) if self._names else []
        for task in tasks:
            status = task["Status"]
            if task["ID"] in self._known or not has_ended(task):
                continue
            self._known.add(task["ID"])
            name = self._names[task["ServiceID"]]
            if (code := _exit_code(task)) is not None:
                say(f"{name} exited with code {code}", err=True)
            elif status["State"] in _FAILED:
                say(f"{name} has failed: {status.get('Err', status['State'])}", err=True)
        return all(map(has_ended, tasks))


def follow_logs(
    ctx: click.Context,
    names: Sequence[str],
    attachment: Attachment,
    since: str,
    is_over: Callable[[], bool],
) -> None:
    """Print the logs of services since a Unix time, until `is_over` or the end of the logs."""

    def print_logs() -> None:
        ctx.invoke(
            stack_logs,
            names=names,
            since=since,
            follow=True,
            raw=attachment.no_log_prefix,
            timestamps=attachment.timestamps,
        )

    say("Following the logs; Ctrl-C stops the services.", err=True)
    thread = ThreadPoolExecutor(1)  # ends with the process
    logs = thread.submit(print_logs if names else lambda: None)
    can_end_early = bool(names) and not attachment.aborts
    while not (can_end_early and logs.done()) and not is_over():
        Poller().sleep(_POLL_S)
    if wait([logs], _LAST_LINES_S).done:
        logs.result()


def _exit_code(task: Task) -> int | None:
    """Return the code with which a task's container has exited by itself, None if it has not."""
    status = task["Status"]
    code: int = (status.get("ContainerStatus") or {}).get("ExitCode", 0)
    has_exited = status["State"] == "complete" or (status["State"] == "failed" and code != 0)
    return code if has_exited else None


def _runs(task: Task) -> bool:
    return bool(task["Status"]["State"] == "running")


def _why(tasks: Iterable[Task], service_id: str) -> str:
    """Return what a service's task says about its delay, after a colon; "" if it says nothing."""
    errors = (task["Status"].get("Err") for task in tasks if task["ServiceID"] == service_id)
    return next((f": {error}" for error in errors if error), "")

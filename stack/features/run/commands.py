"""``stack run``: runs a command once, in a new container with the settings of a service.

`stack.features.run.request` chooses those settings, and the managers drop what a one-off task must
not have. This module starts the task, and connects the terminal to it. The task has a lease:
the managers stop it unless this client keeps renewing that lease.
"""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final

import click

from stack.console.build_node import build_on_option
from stack.console.command_context import pass_client, print_warnings
from stack.console.compose_options import pull_option
from stack.console.consent import accept_option
from stack.console.container_terminal import Session, exit_code
from stack.console.option_groups import default_flag, repeated_option
from stack.console.process_options import Process, process_options
from stack.console.project import source_options
from stack.console.terminal import say
from stack.deploy.job_triggers import check_may_run, jobs_needed_by
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.docker_phrases import NO_SUITABLE_NODE, NON_ZERO_EXIT
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import EngineUnreachable, StackError, Unavailable, Unschedulable
from stack.features.run.container_options import ContainerOptions, container_options
from stack.features.run.own_command import is_command_of_image
from stack.features.run.ports import open_ports
from stack.features.run.request import run_request
from stack.help_layout import SectionedCommand

_RUNS: Final = "/stackyard/runs"

_STATES: Final = (
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
)
"""The states of a task that does not fail, in their order."""

_RENEWAL_S: Final = 5.0
"""How often the task's lease is renewed. The managers stop a task whose client has gone."""

_RETRY_PAUSE_S: Final = 1
_RETRIES: Final = 60
"""Together a minute without a leader, which is far longer than an election takes."""


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": ("--env --user --workdir --entrypoint --volume --no-deps --detach --no-tty"),
        "Container": ("--name --label --env-from-file --publish --service-ports --cap-* --tty"),
        "Image": "--build* --pull --with-registry-auth",
        "Compose files": "--compose-file --env-file --profile --project-directory --accept",
    },
    context_settings={"allow_interspersed_args": False},
)
@click.argument("service", metavar="SERVICE")
@click.argument("command", nargs=-1, metavar="[COMMAND [ARG]...]")
@process_options
@container_options
@repeated_option("-v, --volume SOURCE:TARGET", "Add a mount, as in the file. Repeatable.")
@default_flag("--rm", "this is the default")
@pull_option
@default_flag("--quiet-pull", "the node pulls the image without printing progress")
@click.option("--no-deps", is_flag=True, help="Do not start services or jobs that it depends on.")
@click.option("--build", is_flag=True, help="Build the image first.")
@build_on_option
@click.option("--with-registry-auth", "with_login", is_flag=True, help="Send your registry login.")
@source_options
@accept_option
@pass_client
def run(
    client: EngineClient,
    command: tuple[str, ...],
    process: Process,
    options: ContainerOptions,
    **choice: Any,
) -> int:
    """Run a command in a new container of a service, on the node that has its data.

    The container uses the deployed service's settings. With -c, -v, --build or --pull always, or
    if SERVICE is not deployed, it uses the compose file instead. 'stack run' exits with the
    command's exit code. SERVICE may be one of the file's 'jobs'.
    """
    request = run_request(client, **choice)
    spec = request["Services"][0]["Spec"]
    check_may_run(spec)
    needed_jobs: dict[str, Json] = {}
    if not choice["no_deps"]:
        _add_needed_jobs(client, spec, choice, needed_jobs)
    for name, of_job in needed_jobs.items():
        _run_needed_job(client, name, of_job)
    has_own_command = options.entrypoint is None and (
        not command or is_command_of_image(client, spec, command)
    )
    options.apply(spec, command, process)
    query = {
        "detach": int(process.detach),
        "own-command": int(has_own_command),
        "ports": int(options.has_ports),
        "name": options.name or None,
    }
    with _leased_task(client, request, query, stays=process.detach) as created:
        path = f"{_RUNS}/{created['ID']}"
        task = _wait(client, path, "ready")
        if not process.detach:
            return _attach_until_exit(client, path, task, has_terminal=process.has_terminal)
        say(_start(client, path)["Name"])
        return 0


@contextmanager
def _leased_task(
    client: EngineClient, request: Json, query: Json, *, stays: bool
) -> Iterator[Json]:
    """Create a one-off task, keep its lease, and remove it; one that `stays` only on errors."""
    created = client.request("POST", _RUNS, query, request)
    path = f"{_RUNS}/{created['ID']}"
    is_over = threading.Event()
    keeps_running = False
    threading.Thread(target=_renew, args=(client.another(), path, is_over), daemon=True).start()
    try:
        yield created
        keeps_running = stays
    finally:
        is_over.set()
        if not keeps_running:
            with suppress(StackError), client.another() as fresh:  # else its lease runs out
                fresh.request("DELETE", path)


def _add_needed_jobs(
    client: EngineClient,
    spec: Json,
    choice: Mapping[str, Any],
    requests: dict[str, Json],
    dependents: tuple[str, ...] = (),
) -> None:
    """Add to `requests` those of the jobs that a job depends on, in the order in which they run.

    Their settings come from where the job's own do: from the cluster, or from the files.
    """
    chain = (*dependents, spec["Name"])
    for name in jobs_needed_by(client, spec):
        if name in chain:  # they were deployed from different versions of the files
            raise StackError(f"dependency cycle: {' -> '.join((*chain, name))}: deploy the stack")
        if name in requests:
            continue
        is_full_name = choice["service"] == spec["Name"]
        prefix = "" if is_full_name else f"{spec['Labels'].get(NAMESPACE_LABEL)}_"
        of_job = {**choice, "service": name.removeprefix(prefix), "volume": ()}
        request = run_request(client, **of_job)
        check_may_run(request["Services"][0]["Spec"])
        _add_needed_jobs(client, request["Services"][0]["Spec"], of_job, requests, chain)
        requests[name] = request


def _run_needed_job(client: EngineClient, name: str, request: Json) -> None:
    """Run a job to its end. Its output goes to its log, as the terminal is for the next one.

    Raises:
        StackError: it has failed.
    """
    say(f"Running the job {name} first", err=True)
    with _leased_task(client, request, {"own-command": 1}, stays=False) as created:
        path = f"{_RUNS}/{created['ID']}"
        _wait(client, path, "ready")
        _wait(client, path, "running")  # asking for this state starts the task
        task = _wait(client, path, "complete")
    if code := task["Status"]["ContainerStatus"]["ExitCode"]:
        raise StackError(
            f"job {name} has ended with exit code {code}, so no further job was run:"
            f" see 'stack logs {task['Name']}'"
        )


def _attach_until_exit(client: EngineClient, path: str, task: Json, *, has_terminal: bool) -> int:
    """Attach before the start, so that no output is lost, and return the exit code."""
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    containers = client.containers
    attached = containers.attach(container, has_input=True)
    _start(client, path)
    session = Session(containers, f"containers/{container}", has_terminal, passes_signals=True)
    if not session.converse(*attached):
        raise KeyboardInterrupt
    with suppress(StackError):
        code = exit_code(lambda: containers.inspect(container)["State"])
        if code is not None:
            return code
    print_warnings([f"the connection to {task['Name']} was lost: waiting; Ctrl-C stops it"])
    code = _wait(client, path, "complete")["Status"]["ContainerStatus"]["ExitCode"]
    raise StackError(f"the command ended with exit code {code}, but input or output may be missing")


def _start(client: EngineClient, path: str) -> Json:
    """Start the task and return it; say on which node its ports are, which the user cannot know."""
    task = _wait(client, path, "running")
    print_warnings(task.get("StackyardPortWarnings", ()))
    for line in dict.fromkeys(open_ports(client, task)):
        say(line, err=True)
    return task


def _wait(client: EngineClient, path: str, until: str) -> Json:
    """Return the task once it has reached a state or exited, and say what it waits for."""
    last_shown = ""
    while True:
        task = _poll_task(client, path, until)
        if _has_reached(task, until):
            return task
        if "NodeID" in task and client.node(task["NodeID"])["Status"]["State"] == "down":
            raise StackError(f"the node of {task['Name']} is down: check how far the command got")
        progress = task["Status"].get("Err") or task["Status"]["State"]
        if progress != last_shown:
            say(f"{task['Name']}: {progress}", err=True)
            last_shown = progress


def _has_reached(task: Json, wanted_state: str) -> bool:
    """Whether a task is in a state or past it, or its command has exited.

    Raises:
        StackError: it will never get there.
    """
    name = task["Name"]
    state = task["Status"]["State"]
    error = task["Status"].get("Err", "")
    position = _STATES.index(wanted_state)
    if error.startswith(NO_SUITABLE_NODE):
        raise Unschedulable(f"{name} cannot run: {error}")
    if state in _STATES[position:] or error.startswith(NON_ZERO_EXIT):
        return True
    if state not in _STATES[:position]:
        raise StackError(f"{name}: {error or 'the cluster has stopped it'}")
    return False


def _poll_task(client: EngineClient, path: str, until: str) -> Json:
    """Return the task; the leader delays its response for a while if it is not yet `until`."""
    for _ in range(_RETRIES):
        with suppress(EngineUnreachable, Unavailable):
            return dict(client.request("POST", path, {"until": until}))
        time.sleep(_RETRY_PAUSE_S)
    raise StackError("no leader has responded for a minute: check how far the command got")


def _renew(client: EngineClient, path: str, is_over: threading.Event) -> None:
    """Renew the task's lease until `is_over` is set; a failed renewal is ignored."""
    with client:
        while not is_over.wait(_RENEWAL_S):
            with suppress(StackError):
                client.request("POST", path)

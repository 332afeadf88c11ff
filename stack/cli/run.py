"""``stack run``: runs a command once, in a new container with the settings of a service.

The managers drop what a one-off task must not have. What deploys is imported only when needed, as
that takes as long as a short run.
"""

import json
import shlex
import sys
import threading
import time
from contextlib import redirect_stdout, suppress
from typing import Any

import click
from msgspec.structs import replace

from stack.cli.commands import import_command
from stack.cli.container_terminal import Session, exit_code
from stack.cli.exec import Process, process_options
from stack.console.command_context import if_unsupported, pairs, pass_client, print_warnings
from stack.console.option_groups import repeated_option
from stack.console.project import ProjectOptions, load_project, source_options
from stack.console.project_choice import root_option, stack_here
from stack.console.service_names import find_service, service_called
from stack.console.terminal import say
from stack.deploy.stopping import start_spec
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.well_known import STOPPED_CONSTRAINT, STOPPED_LABEL
from stack.errors import (
    EngineUnreachable,
    NotFound,
    StackError,
    Unavailable,
    Unschedulable,
    UsageError,
)

_RUNS = "/stackyard/runs"
_LIFE = ("new", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running")
_RENEWAL_S = 5.0
_RETRIES = 60  # one a second, while there is no leader


@click.command(context_settings={"allow_interspersed_args": False})
@click.argument("service", metavar="SERVICE")
@click.argument("command", nargs=-1, metavar="[COMMAND [ARG]...]")
@process_options
@click.option("--entrypoint", type=shlex.split, metavar="COMMAND", help="Replace the entrypoint.")
@repeated_option("-l, --label KEY=VALUE", "Label the container. Repeatable.")
@repeated_option("-v, --volume SOURCE:TARGET", "Add a mount, as in the file. Repeatable.")
@click.option("--rm", is_flag=True, expose_value=False, help="Ignored: this is the default.")
@click.option("--no-deps", is_flag=True, help="Do not start the services that it depends on.")
@click.option("--build", is_flag=True, help="Build the image first.")
@click.option("--with-registry-auth", "with_login", is_flag=True, help="Send your registry login.")
@source_options
@pass_client
def run(
    client: EngineClient,
    command: tuple[str, ...],
    process: Process,
    entrypoint: list[str] | None,
    label: tuple[str, ...],
    **choice: Any,
) -> int:
    """Run a command in a new container of a service, on the node that has its data.

    The container uses the deployed service's settings. With -c, -v or --build, or if SERVICE is not
    deployed, it uses the compose file instead. 'stack run' exits with the command's exit code.
    """
    labels = pairs("--label", label)
    request = run_request(client, **choice)
    container = request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]
    has_own_command = not command and entrypoint is None
    if entrypoint is not None:
        container.update(Command=entrypoint or [""], Args=[])
    literal = (one.replace("{{", '{{"{{"}}') for one in process.variables)  # no templates
    env = {one.partition("=")[0]: one for one in (*container.get("Env", ()), *literal)}
    given = {"Args": command, "User": process.user, "Dir": process.workdir, "Env": [*env.values()]}
    container.update({name: value for name, value in given.items() if value})
    container.update(TTY=process.has_terminal, OpenStdin=not process.detach)
    container.setdefault("Labels", {}).update(labels)
    with if_unsupported(StackError("the server cannot run this: see 'stack cluster upgrade'")):
        query = {"detach": int(process.detach), "own-command": int(has_own_command)}
        made = client.request("POST", _RUNS, query, request)
    path = f"{_RUNS}/{made['ID']}"
    is_over = threading.Event()
    stays = False
    threading.Thread(target=_renew, args=(client.another(), path, is_over), daemon=True).start()
    try:
        if has_own_command and not made.get("IsGuarded"):
            _refuse_second_server(client, request["Services"][0]["Spec"]["Name"], container)
        task = _wait(client, path, "ready")
        if not process.detach:
            return _attend(client, path, task, has_terminal=process.has_terminal)
        say(_wait(client, path, "running")["Name"])
        stays = True
        return 0
    finally:
        is_over.set()
        if not stays:
            with suppress(StackError), client.another() as fresh:  # else its lease runs out
                fresh.request("DELETE", path)


def _refuse_second_server(client: EngineClient, name: str, container: Json) -> None:
    """Refuse the service's own command beside its only task, as older managers do not."""
    mounts = (one for one in container.get("Mounts") or () if not one.get("ReadOnly"))
    if paths := ", ".join(one["Target"] for one in mounts if one.get("Source")):
        with suppress(NotFound):  # it is not deployed
            states = [one["Status"]["State"] for one in client.tasks({"service": name})]
            if states.count("running") + states.count("starting") == 1:
                raise StackError(
                    f"{name} already runs its command on the data in {paths}: name a COMMAND,"
                    f" or run 'stack stop {name}' first"
                )


def _attend(client: EngineClient, path: str, task: Json, *, has_terminal: bool) -> int:
    """Attach before the start, so that no output is lost, and return the exit code."""
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    containers = client.containers
    attached = containers.attach(container, has_input=True)
    _wait(client, path, "running")
    session = Session(containers, f"containers/{container}", has_terminal, passes_signals=True)
    if not session.converse(*attached):
        raise KeyboardInterrupt
    with suppress(StackError):
        if (code := exit_code(lambda: containers.inspect(container)["State"])) is not None:
            return code
    print_warnings([f"the connection to {task['Name']} was lost: waiting; Ctrl-C stops it"])
    code = _wait(client, path, "complete")["Status"]["ContainerStatus"]["ExitCode"]
    raise StackError(f"the command ended with exit code {code}, but input or output may be missing")


def _wait(client: EngineClient, path: str, until: str) -> Json:
    """Return the task once it has reached a state or exited, and say what it waits for."""
    earlier = _LIFE[: (*_LIFE, "complete").index(until)]
    said = ""
    while True:
        task = _ask(client, path, until)
        name = task["Name"]
        state = task["Status"]["State"]
        error = task["Status"].get("Err", "")
        if error.startswith("no suitable node"):
            raise Unschedulable(f"{name} cannot run: {error}")
        if state in (*_LIFE[len(earlier) :], "complete") or error.startswith("task: non-zero"):
            return task
        if state not in earlier:
            raise StackError(f"{name}: {error or 'the cluster has stopped it'}")
        if "NodeID" in task and client.node(task["NodeID"])["Status"]["State"] == "down":
            raise StackError(f"the node of {name} is down: check how far the command got")
        if said != (said := error or state):
            say(f"{name}: {said}", err=True)


def _ask(client: EngineClient, path: str, until: str) -> Json:
    for _ in range(_RETRIES):
        with suppress(EngineUnreachable, Unavailable):
            return dict(client.request("POST", path, {"until": until}))
        time.sleep(1)
    raise StackError("no leader has responded for a minute: check how far the command got")


def _renew(client: EngineClient, path: str, is_over: threading.Event) -> None:
    with client:
        while not is_over.wait(_RENEWAL_S):
            with suppress(StackError):
                client.request("POST", path)


def run_request(
    client: EngineClient, service: str, project: ProjectOptions, *, no_deps: bool, **more: Any
) -> Json:
    """Return a deployment of one service; any option in `more` asks for the files' settings."""
    services = client.services()
    found = None
    stack = ""
    with suppress(UsageError):
        stack = stack_here()
    specs = {one["Spec"]["Name"]: one["Spec"] for one in services}
    is_chosen = project.files or project.env_files or root_option("file") or root_option("env_file")
    if not (is_chosen or project.directory or any(more.values())):
        found = service_called(services, service, in_any_stack=not stack)
        if not (found or stack):
            found = find_service(client, service)
        is_new = not found and not any(name.startswith(f"{stack}_") for name in specs)
        if is_new and (other := service_called(services, service)):  # perhaps the same project
            choices = f"{other['Spec']['Name']}, or 'stack -p {stack} run' for a new stack"
            raise UsageError(f"stack {stack} is not deployed: write {choices}")
    if found:
        start_spec(found["Spec"])
        request: Json = {"Services": [{"ID": found["ID"], "Spec": found["Spec"]}]}
    else:
        request = _of_files(client, service, project, None if no_deps else specs, **more)
    needed = dependencies_of(request["Services"][0]["Spec"]["Labels"]).keys() & specs.keys()
    marks = (STOPPED_LABEL, STOPPED_CONSTRAINT)
    if not no_deps and (stopped := [n for n in needed if any(m in str(specs[n]) for m in marks)]):
        _invoke("start", names=stopped)
    return request


def _of_files(
    client: EngineClient,
    service: str,
    project: ProjectOptions,
    deployed: Json | None,
    *,
    volume: tuple[str, ...],
    build: bool,
    with_login: bool,
) -> Json:
    """Also deploy the dependencies that are not `deployed`, unless that is None."""
    from stack.cli.build import built_stack, supply_images
    from stack.cli.deployable import deployable
    from stack.cli.project_paths import create_paths
    from stack.console.image_options import ImageOptions, StackPinning
    from stack.deploy.apply import deployment_request
    from stack.deploy.plan import make_plan
    from stack.deploy.stack_reader import read_stack

    mounts = json.dumps({"services": {service: {"volumes": volume}}}) if volume else ""
    alone = replace(project, services=(service,), no_deps=True, mounts=mounts.replace("$", "$$"))
    images = ImageOptions("always", with_login)
    loaded = load_project(alone, "")
    if build:
        wanted = built_stack(client, alone, "", images, is_dry=False, judge=lambda *_: None)
    else:
        wanted = deployable(loaded, lambda: client, strict=False)
    needed = dependencies_of(wanted.services[0]["Labels"])
    if deployed is not None and (missing := sorted(needed.keys() - deployed.keys())):
        names = tuple(one.removeprefix(f"{wanted.name}_") for one in missing)
        same = {key: getattr(project, key) for key in ("files", "env_files", "directory")}
        _invoke("up", names=names, detach=True, with_login=with_login, **same)
    observed = read_stack(client, wanted)
    if observed.unfilled:
        raise StackError(f"{service} mounts a large directory: run 'stack up -d' first")
    create_paths(wanted)
    pinning = StackPinning(
        images, client, lambda it: supply_images(client, loaded, it, lambda: None)
    )
    steps = make_plan(pinning.pinned(wanted, observed), replace(observed, services={}), prune=False)
    return deployment_request(steps, images.logins(wanted.services))


def _invoke(name: str, **options: object) -> None:
    command = import_command(name)
    assert command is not None
    ctx = command.make_context(name, [], click.get_current_context())
    with ctx, redirect_stdout(sys.stderr):  # standard output belongs to the container
        ctx.forward(command, **options)

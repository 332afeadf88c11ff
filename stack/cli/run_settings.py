"""Finds the settings for ``stack run`` in the cluster or the files, and starts dependencies.

What deploys is imported only when needed, as that takes as long as a short run.
"""

import json
import sys
from contextlib import redirect_stdout, suppress
from typing import Any

import click
from msgspec.structs import replace

from stack.cli.commands import import_command
from stack.console.project import ProjectOptions, load_project
from stack.console.project_choice import root_option, stack_here
from stack.console.service_names import find_service, service_called
from stack.deploy.stopping import start_spec
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.well_known import STOPPED_CONSTRAINT, STOPPED_LABEL
from stack.errors import StackError, UsageError


def run_request(
    client: EngineClient, service: str, project: ProjectOptions, *, no_deps: bool, **more: Any
) -> Json:
    """Return a deployment of one service; any option in `more` asks for the files' settings."""
    services, found, stack = client.services(), None, ""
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
    images, loaded = ImageOptions("always", with_login), load_project(alone, "")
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

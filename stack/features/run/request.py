"""Chooses the settings of a one-off task: those of the deployed service, or of the compose files.

The code that reads the files is in `stack.cli`, which a feature must not import. So the root
command passes a `FromFiles` function as the object of click's context.
"""

import sys
from collections.abc import Callable, Sequence
from contextlib import redirect_stdout, suppress
from typing import NamedTuple

import click

from stack.console.command_context import print_warnings
from stack.console.project import ProjectOptions
from stack.console.project_choice import root_option, stack_here
from stack.console.service_names import find_service, namesakes, service_called
from stack.console.terminal import say
from stack.deploy.images.image_digests import (
    Distribution,
    image_of,
    pusher_lookup,
    with_digest,
)
from stack.deploy.images.pull_policy import Pull
from stack.deploy.images.registry_lookup import RegistryLookup
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.stopping import is_stopped, start_spec
from stack.engine_api.well_known import (
    IMAGE_LABEL,
    NAMESPACE_LABEL,
)
from stack.errors import UsageError


class ServiceOfFiles(NamedTuple):
    """A service of the compose files, and what the command line says about preparing it."""

    name: str
    project: ProjectOptions
    extra_mounts: tuple[str, ...]
    builds_image: bool
    sends_login: bool
    pull: Pull
    deploys_dependencies: bool
    deployed: frozenset[str]  # the names of all services in the cluster


FromFiles = Callable[[EngineClient, ServiceOfFiles], Json]
"""Returns the request that would deploy only this service."""


def run_request(
    client: EngineClient,
    service: str,
    project: ProjectOptions,
    *,
    no_deps: bool,
    volume: tuple[str, ...],
    build: bool,
    with_login: bool,
    pull: Pull,
) -> Json:
    """Return the request for one service, and start the stopped services that it depends on."""
    services = client.services()
    stack = ""
    with suppress(UsageError):
        stack = stack_here()
    specs = {one["Spec"]["Name"]: one["Spec"] for one in services}
    needs_files = _names_files(project) or volume or build or with_login or pull == "always"
    found = None if needs_files else _deployed_service(client, services, service, stack)
    if found:
        start_spec(found["Spec"])
        is_short_name = found["Spec"]["Name"] == f"{stack}_{service}"
        spec = _with_chosen_image(client, found["Spec"], as_compose=is_short_name)
        request: Json = {"Services": [{"ID": found["ID"], "Spec": spec}]}
    else:
        from_files: FromFiles = click.get_current_context().obj
        wanted = ServiceOfFiles(
            name=service,
            project=project,
            extra_mounts=volume,
            builds_image=build,
            sends_login=with_login,
            pull=pull,
            deploys_dependencies=not no_deps,
            deployed=frozenset(specs),
        )
        request = from_files(client, wanted)
    needed = dependencies_of(request["Services"][0]["Spec"]["Labels"]).keys() & specs.keys()
    stopped = [name for name in needed if is_stopped(specs[name])]
    if stopped and not no_deps:
        invoke_command("start", names=stopped)
    return request


def invoke_command(name: str, **options: object) -> None:
    """Run another command of ``stack``, and send its output to standard error."""
    parent = click.get_current_context()
    root = parent.find_root()
    assert isinstance(root.command, click.Group)
    command = root.command.get_command(root, name)
    assert command is not None
    ctx = command.make_context(name, [], parent)
    with ctx, redirect_stdout(sys.stderr):  # standard output belongs to the container
        ctx.forward(command, **options)


def _names_files(project: ProjectOptions) -> bool:
    """Whether the command line names compose files, files of variables, or their directory."""
    before_command = any(map(root_option, ("file", "env_file", "project_directory")))
    return bool(project.files or project.env_files or project.directory or before_command)


def _deployed_service(
    client: EngineClient, services: Sequence[Service], name: str, stack: str
) -> Service | None:
    """Return the deployed service that a name means; None if the compose files must supply it.

    `stack` is the project in the current directory, "" if there is none.

    Raises:
        NotFound: there is neither such a service nor a project.
        UsageError: the project is not deployed, but another stack has such a service.
    """
    if found := service_called(services, name):
        return found
    if not stack:
        return find_service(client, name)
    if any(one["Spec"]["Name"].startswith(f"{stack}_") for one in services):
        return None
    others = sorted(namesakes(services, name))  # perhaps the same project under another name
    if others and not (root_option("project_name") or root_option("file")):
        choices = f"{' or '.join(others)}, or 'stack -p {stack} run' for a new stack"
        raise UsageError(f"stack {stack} is not deployed: write {choices}")
    return None


def _with_chosen_image(client: EngineClient, spec: Json, *, as_compose: bool) -> Json:
    """Return a deployed spec for a run, and say if a newer image waits for the next deployment.

    In the project's directory the run takes that image, `as_compose` does after a build. A script
    that names the service in full keeps to what is deployed.
    """
    newer = _newer_image(client, spec)
    if newer is None:
        return spec
    image = image_of(spec).partition("@")[0]
    if as_compose:
        advice = f"to use the deployed one, write {spec['Name']}"
        say(
            f"note: the command uses the newer {image}, which is not deployed yet; {advice}",
            err=True,
        )
        return with_digest(spec, newer)
    advice = "deploy first, or use the short name in the project's directory"
    print_warnings([f"the command uses the deployed {image}, not the newer one: {advice}"])
    return spec


def _newer_image(client: EngineClient, spec: Json) -> Distribution | None:
    """Return the image by which the next deployment would replace a service's pushed one."""
    image, _, digest = image_of(spec).partition("@")
    labels = spec.get("Labels") or {}
    is_pinned_by_user = "@" in labels.get(IMAGE_LABEL, "")
    if not digest or is_pinned_by_user or not pusher_lookup(client)(digest):
        return None
    found = RegistryLookup(client, labels.get(NAMESPACE_LABEL, ""))(image, "")
    if isinstance(found, Distribution) and found.digest != digest and not found.keeps_running:
        return found
    return None

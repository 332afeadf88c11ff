"""Prepares one service of the compose files as ``stack deploy`` would, for ``stack run``."""

import json

from msgspec.structs import replace

from stack.cli.builds.build import built_stack, supply_images
from stack.cli.projects.deployable import deployable
from stack.cli.projects.existing_preview import as_deployed
from stack.cli.projects.project_paths import create_paths
from stack.compose.jobs import is_job
from stack.compose.resolve import Options, resolve
from stack.console.image_options import ImageOptions, StackPinning
from stack.console.project import ProjectOptions, load_project
from stack.deploy.apply import deployment_request
from stack.deploy.inputs.project_stack import ProjectStack
from stack.deploy.inputs.replaced_env_file import replaced_env_file
from stack.deploy.planning.plan import make_plan
from stack.deploy.planning.stack_reader import read_stack
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.extensions import dependencies_of
from stack.errors import StackError, Unaccepted
from stack.features.run.request import ServiceOfFiles, invoke_command
from stack.translate.declared_networks import with_policies
from stack.translate.stack_spec import StackSpec


def request_from_files(client: EngineClient, service: ServiceOfFiles) -> Json:
    """Return the request that would deploy only this service, and deploy what it depends on."""
    project = as_deployed(_project_of_only(service), "", lambda: client)
    images = ImageOptions(None, service.sends_login, is_for_run=True, pull=service.pull)
    loaded = load_project(project, "", builds=service.builds_image)
    if service.builds_image:
        wanted = built_stack(
            client, loaded, images, strict=project.strict, is_dry=False, judge=lambda *_: None
        )
    else:
        wanted = deployable(loaded, lambda: client, strict=False)
    if losses := client.consent.unaccepted(wanted.losses):
        raise Unaccepted(losses)
    if service.deploys_dependencies:
        _deploy_dependencies(service, wanted)
    observed = read_stack(client, wanted)
    if isinstance(wanted, ProjectStack) and not observed.services:
        wanted.check_new()
    if loaded.reading is not None and not wanted.preview_lifetime_s:
        of_env_file = replaced_env_file(loaded.reading, make_plan(wanted, observed, prune=False))
        if losses := client.consent.unaccepted(of_env_file):
            raise Unaccepted(losses)
    if observed.unfilled:
        raise StackError(f"{service.name} mounts a large directory: run 'stack up -d' first")
    create_paths(wanted)
    pinning = StackPinning(
        images,
        client,
        lambda lacking: supply_images(client, loaded, lacking, lambda: None, is_for_run=True),
    )
    pinned = pinning.pinned(wanted, observed)
    # The run may get ports even if its service has none.
    specs = tuple(with_policies(spec, observed.changed_policies) for spec in pinned.services)
    pinned = replace(pinned, services=specs)
    # Without the deployed services, the plan has the whole spec even if that has not changed.
    steps = make_plan(pinned, replace(observed, services={}), prune=False)
    return deployment_request(steps, images.logins(wanted.services))


def _project_of_only(service: ServiceOfFiles) -> ProjectOptions:
    """Return options that load this service alone, with its extra mounts as one more file."""
    mounts = ""
    if service.extra_mounts:
        mounts = json.dumps(
            {_section_of(service): {service.name: {"volumes": service.extra_mounts}}}
        )
    escaped = mounts.replace("$", "$$")
    return replace(service.project, services=(service.name,), no_deps=True, mounts=escaped)


def _section_of(service: ServiceOfFiles) -> str:
    """Return the top-level key under which the files have the service."""
    options = Options("", service.project.profiles, reads_env_files=False, services=(service.name,))
    services = resolve(service.project.source(), options).root.below("services")
    return "jobs" if is_job(services.below(service.name)) else "services"


def _deploy_dependencies(service: ServiceOfFiles, wanted: StackSpec) -> None:
    needed = dependencies_of(wanted.services[0]["Labels"])
    missing = sorted(needed.keys() - service.deployed)
    if not missing:
        return
    if wanted.preview_lifetime_s:  # only its own command line knows a preview's domain
        raise StackError(
            f"{service.name} depends on {', '.join(missing)}, which the preview lacks: deploy the"
            " preview again first, or add --no-deps"
        )
    invoke_command(
        "up",
        names=tuple(name.removeprefix(f"{wanted.name}_") for name in missing),
        detach=True,
        with_login=service.sends_login,
        pull=service.pull,
        files=service.project.files,
        env_files=service.project.env_files,
        directory=service.project.directory,
    )

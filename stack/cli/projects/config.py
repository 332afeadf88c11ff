"""``stack config``: prints a compose project in canonical form, or parts of it.

`stack.compose.resolve` merges and completes the files, `stack.compose.render` prints the result as
docker-compose does, and `stack.translate` makes the API objects that --objects shows.
"""

import json
import sys
from typing import Any

import click
import msgspec

from stack.compose.loader import Loaded, load
from stack.compose.render import as_written, escaped, render, service_hashes, services_and_jobs
from stack.compose.resolve import Options, Resolved, resolve
from stack.compose.source import Source
from stack.compose.tree import Notice
from stack.compose.yaml_output import write_yaml
from stack.console.command_context import api_client, print_warnings
from stack.console.files import write_private
from stack.console.option_groups import choice_option, option_group
from stack.console.project import ProjectOptions, load_project, project_options, report
from stack.console.stack_or_services import named_services, names_argument, only_stack
from stack.errors import ComposeError, UsageError
from stack.help_layout import SectionedCommand
lazy from stack.check.editor_schema import editor_schema_text
lazy from stack.check.project_paths import first_deployed  # other projects do not need it
lazy from stack.check.refusals import refusals, translated
lazy from stack.translate.stack_spec import StackSpec

_LISTS = ("services", "volumes", "networks", "images", "profiles", "models")


_HELP_OF_LISTS = {
    "schema": "Print the JSON Schema of compose files, for editors.",
    "objects": "Print the Engine API objects that a deployment would create.",
    **{name: f"Print the {name[:-1]} names only." for name in _LISTS},
}
_list_options = option_group(
    "lists",
    lambda lists: lists,
    *(
        click.option(f"--{name}", "lists", flag_value=name, help=text)
        for name, text in _HELP_OF_LISTS.items()
    ),
)


class _Options(msgspec.Struct, frozen=True):
    """The options of the command; `lists` is one of `_LISTS`, "objects", "schema" or None."""

    project: ProjectOptions
    stack: str
    services: tuple[str, ...]  # that the user has named
    form: str
    lists: str | None
    hashed: str | None
    no_interpolate: bool
    no_env_resolution: bool
    builds: bool
    output: str | None
    quiet: bool


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": "--compose-file --quiet --format --output --strict",
        "Compose files": (
            "--env-file --profile --project-directory --no-interpolate --no-env-resolution --build"
        ),
        "What to print instead": (
            "--services --volumes --networks --images --profiles --models --hash --objects --schema"
        ),
    },
)
@names_argument
@project_options
@choice_option("--format", ("yaml", "json"), "Output format.", "form")
@_list_options
@click.option(
    "--hash",
    "hashed",
    metavar="SERVICES",
    help="Print the config hash of these services, separated by commas; '*' for all.",
)
@click.option("--no-interpolate", is_flag=True, help="Do not interpolate environment variables.")
@click.option("--no-env-resolution", is_flag=True, help="Do not read the services' env_file.")
@click.option(
    "--build",
    "builds",
    is_flag=True,
    help="Validate for stack deploy --build, which applies 'build:'. Nothing is built.",
)
@click.option("-o", "--output", metavar="FILE", help="Write to a file instead of standard output.")
@click.option("-q", "--quiet", is_flag=True, help="Only validate the project; print nothing.")
@click.pass_context
def config(
    ctx: click.Context, /, names: tuple[str, ...], project: ProjectOptions, **values: Any
) -> None:
    """Validate a compose project and print it in canonical form.

    The output has all files merged, variables interpolated and defaults filled in, and can be
    loaded again. Nothing is sent to a cluster.

    Given services of the project, it prints only these and their dependencies. Another name, or any
    name together with -c, is the name of the stack.
    """
    services = () if project.files else named_services(names, lambda: api_client(ctx), project)
    stack = "" if services else only_stack(names)
    options = _Options(project=project, stack=stack, services=services, **values)
    if services and options.lists == "objects":
        raise UsageError(f"--objects prints the whole stack: leave out the service {services[0]}")
    if options.lists == "schema":
        text = editor_schema_text()
    elif options.lists == "objects":
        text = _objects(options)
    else:
        text = _project(options)
    if options.quiet:
        return
    if text and not text.endswith("\n"):
        text += "\n"
    if options.output:
        write_private(options.output, (text or "\n").encode())
    else:
        sys.stdout.write(text)  # click would change the encoding


def _project(options: _Options) -> str:
    """Resolve the project, print its warnings, and return the text that the options ask for."""
    project = options.project
    source = project.source()
    # As in Compose, the other lists and the hashes are those of the whole project.
    is_selective = options.lists in (None, "images") and options.hashed is None
    services = options.services if is_selective else ()
    resolved = resolve(
        source,
        Options(
            options.stack,
            project.profiles,
            interpolates=not options.no_interpolate,
            reads_env_files=options.lists is None and not options.no_env_resolution,
            services=services,
        ),
    )
    is_whole = options.lists is None and not (options.no_interpolate or options.no_env_resolution)
    if project.strict:
        _report_as_deployed(source, options, resolved if is_whole else None)
    else:
        report(resolved.notices, strict=False)
        if is_whole and options.hashed is None:
            _report_as_deployed(source, options, resolved, resolved.notices)
    is_deployable = options.lists is None and options.hashed is None and not options.quiet
    if is_deployable and resolved.name != resolved.name.lower():
        print_warnings([_lower_case_warning(resolved.name)])
    if services:
        resolved = _with_dependencies(resolved, services)
    return _text(resolved, options)


def _lower_case_warning(stack: str) -> str:
    """Compose reads the `name` of a file in lower case, whereas its objects keep their names."""
    return (
        f"without a name, this output would deploy a second stack, {stack.lower()}, on the same"
        f" volumes: deploy it with 'stack deploy -c FILE {stack}'"
    )


def _with_dependencies(resolved: Resolved, names: tuple[str, ...]) -> Resolved:
    """Reduce a project to some services and those that they depend on."""
    services = resolved.root.entries_at("services")
    left_out = set(services)
    pending = list(names)
    while pending:
        name = pending.pop()
        if name in left_out:
            left_out.remove(name)
            pending += services[name].value.entries_at("depends_on")
    root = resolved.root.change_maps("services", lambda all_of: all_of.without(*left_out))
    return msgspec.structs.replace(resolved, root=root)


def _report_as_deployed(
    source: Source, options: _Options, resolved: Resolved | None, reported: tuple[Notice, ...] = ()
) -> None:
    """Print what a deployment would warn of, except what is `reported`; with --strict, fail.

    A project that cannot be deployed can still be printed, so its error becomes a warning.
    """
    project = options.project
    try:
        loaded = load(
            source, options.stack, project.profiles, builds=options.builds, resolved=resolved
        )
        wanted, path_warnings = _first_deployed(loaded)
    except ComposeError as error:
        if project.strict:
            raise
        report([f"{error} (stack deploy fails)"], strict=False)
        return
    already_reported = set(reported)
    further = [notice for notice in loaded.notices if notice not in already_reported]
    ending = "" if project.strict else " (stack deploy fails)"
    refused = (f"{one}{ending}" for one in refusals(wanted))
    report([*further, *path_warnings, *wanted.notes, *refused], strict=project.strict)


def _first_deployed(loaded: Loaded) -> tuple[StackSpec, list[Notice]]:
    """Translate a project as for a new stack; also return the warnings about its mounted paths."""
    if not loaded.compose.mounts_own_paths:
        return translated(loaded), []
    loaded, notes = first_deployed(loaded)
    if errors := [str(one) for one in notes if one.level == "error"]:
        raise ComposeError("\n".join(errors))
    return translated(loaded), [one.notice for one in notes if one.level == "warning"]


def _text(resolved: Resolved, options: _Options) -> str:
    lists = options.lists
    hashed = options.hashed
    if lists == "profiles":
        return "\n".join(resolved.all_profiles)
    if options.no_interpolate:
        shown = as_written(resolved.root)
    else:
        shown = render(resolved.root, extensions=options.form == "yaml")
    if lists == "images":
        services = services_and_jobs(shown).items()
        default = f"{resolved.name}-"
        return "\n".join(service.get("image") or f"{default}{name}" for name, service in services)
    if lists:
        return "\n".join(shown.get(lists) or ())
    if hashed is not None:
        return _hashes(shown, hashed)
    return _serialized(shown if options.no_interpolate else escaped(shown), options.form)


def _hashes(shown: Any, names: str) -> str:
    hashes = service_hashes(shown)
    selected = list(hashes) if names == "*" else names.split(",")
    for name in selected:
        if name not in hashes:
            raise UsageError(f"--hash: service {name!r} not found")
    return "\n".join(f"{name} {hashes[name]}" for name in selected)


def _objects(options: _Options) -> str:
    """Return the API objects of a first deployment as text, and print the warnings."""
    loaded = load_project(options.project, options.stack, builds=options.builds)
    spec, path_warnings = _first_deployed(loaded)
    report(path_warnings, strict=options.project.strict)
    refused = refusals(spec)
    if not all(one.is_of_stackd for one in refused):  # no server would create these objects
        raise ComposeError("\n".join(map(str, refused)))
    ending = "" if options.project.strict else " (stack deploy fails)"
    report([*spec.notes, *(f"{one}{ending}" for one in refused)], strict=options.project.strict)
    return _serialized(
        {
            "name": spec.name,
            "networks": list(spec.networks),
            "external_networks": list(spec.external_networks),
            "services": list(spec.services),
        },
        options.form,
    )


def _serialized(value: Any, form: str) -> str:
    if form == "json":
        return json.dumps(value, indent=2, ensure_ascii=False, sort_keys=True)
    return write_yaml(value)

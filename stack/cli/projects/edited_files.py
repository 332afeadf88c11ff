"""Tells the user of ``stack restart`` and ``start`` about edited files, which these do not send.

Under Compose, a restart is the usual way to apply an edit of a mounted file, config or secret.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stack.check.refusals import translated
from stack.cli.projects.project_paths import laid_out
from stack.cli.projects.recorded_files import file_options, paths_here
from stack.compose.loader import Loaded, load
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source
from stack.compose.tree import Mapping as Tree
from stack.console.command_context import print_warnings
from stack.console.project_choice import (
    chosen_source,
    command_here,
    declared_services,
    project_here,
)
from stack.deploy.inputs.record import own_names, remembered
from stack.deploy.planning.file_versions import base_of, with_versions
from stack.deploy.planning.stack_reader import read_stack
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Named, stack_in
from stack.engine_api.deployment_inputs import STANDARD_INPUT
from stack.engine_api.project_files import path_versions, shown_path
from stack.engine_api.wording import name_some
from stack.errors import StackError
from stack.project_files.mounting import mounted
from stack.translate.object_names import full_name

_NAMED_FILES: Final = 3


def warn_of_edits(client: EngineClient, specs: Sequence[Json]) -> None:
    """Warn if the project here has other files than services of its stack run with."""
    with suppress(StackError):  # the command needs no compose file, and no valid one
        stack = project_here()
        own = [spec for spec in specs if stack_in(spec) == stack]
        if not own:
            return
        source, options = _deployed_source(client, stack)
        if edited := _edited_files(client, source, stack, own):
            files = sorted({file for of_service in edited.values() for file in of_service})
            command = command_here(*options, "up", "-d", *edited)
            text = f"the containers do not have your edits of {name_some(files, _NAMED_FILES)}"
            print_warnings([f"{text}: `{command}` sends them"])


def _deployed_source(client: EngineClient, stack: str) -> tuple[Source, list[str]]:
    """Return the files of the running revision unless the user names some, and options for them.

    Raises:
        StackError: those files are not here.
    """
    source = chosen_source()
    inputs = None if source.has_chosen_files else remembered(client, stack)
    if inputs is None or not inputs.files:
        return source, []
    if inputs.files == own_names(source) and not inputs.env_files:
        return source, []
    if STANDARD_INPUT in (*inputs.files, *inputs.env_files):
        raise StackError(f"{stack} was deployed from standard input")
    env_files = () if source.has_chosen_env_files else paths_here(inputs.env_files, source)
    deployed = chosen_source(paths_here(inputs.files, source), env_files)
    return deployed, file_options(inputs, source, "-f")


def _edited_files(
    client: EngineClient, source: Source, stack: str, running: Sequence[Json]
) -> dict[str, set[str]]:
    """Return the files that differ from those in the cluster, by the short names of services."""
    names = {spec["Name"].removeprefix(f"{stack}_") for spec in running}
    declared = declared_services(lambda: source)
    options = Options(stack, services=tuple(sorted(names.intersection(declared))))
    loaded = load(source, stack, resolved=resolve(source, options))  # with their profiles
    from_files = dict(_objects_from_files(loaded))
    if loaded.compose.mounts_own_paths:
        loaded = replace(loaded, compose=mounted(laid_out(loaded, client)))
    wanted = translated(loaded)
    observed = read_stack(client, wanted, is_dry=True)
    wanted = with_versions(wanted, observed.secrets, observed.configs)
    stored: Mapping[str, Named] = {**observed.secrets, **observed.configs}
    objects = {name: one["Spec"] for name, one in stored.items()}
    objects |= {one["Name"]: one for one in (*wanted.secrets, *wanted.configs)}
    described = {spec["Name"]: spec for spec in wanted.services}
    edited = {}
    for spec in (one for one in running if one["Name"] in described):
        before = _versions(spec, objects, from_files)
        after = _versions(described[spec["Name"]], objects, from_files)
        if files := {file for file, version in after.items() if before.get(file) != version}:
            edited[spec["Name"].removeprefix(f"{stack}_")] = files
    return edited


def _objects_from_files(loaded: Loaded) -> Iterator[tuple[str, str]]:
    """Yield the full name and a description of each secret and config that a file holds."""
    compose = loaded.compose
    for kind, declared in (("secret", compose.secrets), ("config", compose.configs)):
        for key, entry in loaded.root.entries_at(f"{kind}s").items():
            if key in declared and isinstance(entry.value, Tree) and entry.value.text_at("file"):
                yield full_name(compose.name, declared[key]), f"{kind} {key}"


def _versions(
    spec: Json, objects: Mapping[str, Json], from_files: Mapping[str, str]
) -> dict[str, str]:
    """Return for each file of a service a text that changes with its content."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    kinds = ("Secret", "Config")
    names = {one[f"{kind}Name"] for kind in kinds for one in container.get(f"{kind}s") or ()}
    versions: dict[str, str] = {}
    for name in names & objects.keys():
        labels = objects[name].get("Labels") or {}
        versions |= {shown_path(path): one for path, one in path_versions(name, labels).items()}
        if description := from_files.get(base_of({"Name": name, "Labels": labels})):
            versions[description] = name
    return versions

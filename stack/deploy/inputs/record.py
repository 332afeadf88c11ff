"""Lists the inputs of a deployment, which the managers store with its revision.

`stack.engine_api.deployment_inputs` defines them, and `lost_variables` compares them with the next
deployment. Only names and the subject of the commit leave this machine.
"""

import os
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from stack.compose.loader import Reading
from stack.compose.source import STDIN_NAME, Source
from stack.deploy.inputs.checkout import commit_of
from stack.deploy.inputs.project_stack import ProjectStack
from stack.deploy.planning.plan import ObservedStack, Step
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.deployment_inputs import STANDARD_INPUT, DeploymentInputs
from stack.errors import NotFound
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.inputs.effects import effect_of  # most deployments miss none

_REFERENCE: Final = re.compile(r"\$\{?(\w+)")
_UNNAMED: Final = (STDIN_NAME, "/dev/", "/proc/")


class ServiceFile(NamedTuple):
    """An item of a service's ``env_file``, and the variables that its containers get from it."""

    service: str  # its key in the compose files
    path: str  # absolute
    name: str  # relative to the project's directory
    values: dict[str, str]

    def __repr__(self) -> str:
        return f"ServiceFile({self.name!r})"  # never the values


def remembered(client: EngineClient, stack: str) -> DeploymentInputs | None:
    """Ask the server how a stack was deployed; None if it does not know."""
    try:
        return remembered_in(client.stack(stack))
    except NotFound:
        return None


def remembered_in(shown: Json) -> DeploymentInputs | None:
    """Return what the response of `EngineClient.stack` says."""
    return msgspec.convert(shown.get("Inputs"), DeploymentInputs | None)


def inputs_after(
    wanted: StackSpec,
    observed: ObservedStack,
    steps: Sequence[Step],
    former: DeploymentInputs | None,
) -> DeploymentInputs | None:
    """Return the inputs of a stack after some steps and removals; None if it is not from files.

    Services and images that stay as they are still have the `former` inputs, so those stay too.
    """
    if not isinstance(wanted, ProjectStack) or wanted.loaded.reading is None:
        return None
    loaded = wanted.loaded
    reading = wanted.loaded.reading
    inputs = own_inputs(reading)
    covered = {step.name for step in steps if step.kind == "service"}
    is_partial = not covered.issuperset(observed.services)
    if wanted.keeps_existing and observed.services:
        is_partial = True
    variables = set(inputs.variables)
    if is_partial:
        variables.update(unset_variables(reading) if former is None else former.variables)
    elif former is not None and not loaded.builds:
        variables.update(_only_in_images(reading, set(former.variables) - variables))
    inputs = msgspec.structs.replace(inputs, variables=tuple(sorted(variables)))
    if is_partial and former is not None:
        files = dict(former.service_files)
        for name, own in inputs.service_files.items():
            files[name] = tuple(sorted({*own, *files.get(name, ())}))
        base = former if loaded.services or wanted.keeps_existing else inputs
        inputs = msgspec.structs.replace(base, variables=inputs.variables, service_files=files)
    commit = former.commit if former is not None else None
    if any(step.action in ("create", "update") for step in steps):  # else a push would write
        is_built = wanted.has_new_images if wanted.built_images else None
        commit = commit_of(reading.source.directory, is_built=is_built)
    return msgspec.structs.replace(inputs, commit=commit).within_limit()


def own_inputs(reading: Reading) -> DeploymentInputs:
    """Return the inputs of a project, whatever was deployed before."""
    source = reading.source
    variables = {name for name, has_value in reading.resolved.used_variables.items() if has_value}
    for env_file in source.env_files:  # a value there may be made of other variables
        variables.update(filter(source.environment.get, _REFERENCE.findall(env_file.text)))
    of_files: dict[str, set[str]] = {}
    for file in service_files(reading):
        for variable in filter(file.values.get, file.values):
            of_files.setdefault(file.name, set()).add(variable)
    return DeploymentInputs(
        files=own_names(source),
        env_files=tuple(_recorded_name(name, source) for name in source.chosen_env_files),
        variables=tuple(sorted(filter(str.isprintable, variables))),
        service_files={name: tuple(sorted(names)) for name, names in of_files.items()},
    )


def own_names(source: Source) -> tuple[str, ...]:
    """Return the names under which the compose files of a source are recorded."""
    return tuple(_recorded_name(file.name, source) for file in source.files)


def unset_variables(reading: Reading) -> list[str]:
    """Return the variables that the compose files use, and that are unset or empty."""
    used = reading.resolved.used_variables
    return sorted(name for name in used if not used[name] and name.isprintable())


def service_files(reading: Reading) -> Iterator[ServiceFile]:
    """Yield the items of ``env_file`` of all enabled services, also those without a file."""
    resolved = reading.resolved
    for service, entry in resolved.root.entries_at("services").items():
        filled = entry.value.entries_at("environment").items()
        for item in resolved.whole.below("services").below(service).items_at("env_file"):
            path = item.text_at("path")
            values = {name: one.value.text for name, one in filled if one.key_mark == item.mark}
            yield ServiceFile(service, path, _in_project(path, reading.source), values)


def _only_in_images(reading: Reading, missing: set[str]) -> Iterator[str]:
    """Yield those variables with which images were built that this deployment does not build."""
    if missing:
        for name in missing:
            effect = effect_of(reading, name)
            if effect is not None and effect.builds:
                yield name


def _recorded_name(name: str, source: Source) -> str:
    """Return a file's name as it was typed, or else relative to the project's directory."""
    if name.startswith(_UNNAMED):
        return STANDARD_INPUT
    if os.path.isabs(name) or name.startswith(os.pardir):
        return _in_project(name, source)
    return _portable(os.path.normpath(name))


def _in_project(path: str, source: Source) -> str:
    try:
        return _portable(os.path.relpath(path, source.directory))
    except ValueError:  # it is on another drive of Windows
        return _portable(os.path.basename(path))


def _portable(path: str) -> str:
    return path.replace(os.sep, "/").encode(errors="replace").decode()

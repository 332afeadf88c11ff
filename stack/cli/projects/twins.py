"""Keeps a checkout in a directory of another name from starting an empty twin of a running stack.

A *twin* has the same services and volume keys as the project. A deploy token is shown only the
services of its own stacks, so it learns nothing of others here.
"""

from collections.abc import Iterable
from shlex import join

import click

from stack.compose.loader import Reading
from stack.console.command_context import ARGUMENTS
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, mounts_of, stack_in
from stack.errors import UsageError
from stack.project_files.names import is_volume_key, relative_path, volume_key


def check_no_twin(client: EngineClient, reading: Reading) -> None:
    """Raise `UsageError` if a stack is new, and another stack looks like the same project."""
    stacks: dict[str, list[Json]] = {}
    for service in client.services():
        if stack := stack_in(service["Spec"]):
            stacks.setdefault(stack, []).append(service["Spec"])
    name = reading.resolved.name
    if name in stacks:
        return
    twins = {stack for stack, specs in stacks.items() if _is_twin(stack, specs, reading)}
    if twins:
        twins -= client.previews().keys()  # they are copies themselves
    if not twins:
        return
    arguments: list[str] = click.get_current_context().meta[ARGUMENTS]
    error = UsageError(
        f"{name} would be a new, empty stack, named after its directory, but the same services and"
        f" volumes already run as {', '.join(sorted(twins))}"
    )
    error.add_note("nothing was changed; for the stack that runs:")
    for twin in sorted(twins):
        error.add_note(f"  {join(['stack', '-p', twin, *arguments])}")
    error.add_note(f"for a second stack:\n  {join(['stack', '-p', name, *arguments])}")
    raise error


def _is_twin(stack: str, specs: list[Json], reading: Reading) -> bool:
    """Whether a stack has the project's services and volumes, with whichever profiles."""
    resolved = reading.resolved
    services = {spec["Name"].removeprefix(f"{stack}_") for spec in specs}
    declared = resolved.whole.entries_at("services")
    usual = {name for name, entry in declared.items() if not entry.value.texts_at("profiles")}
    if not usual <= services <= declared.keys():
        return False
    mounts = (mount for name in services for mount in declared[name].value.items_at("volumes"))
    named = set()
    of_paths: set[str] = set()  # the keys that its paths get if they become volumes
    for mount in mounts:
        source = mount.text_at("source")
        if mount.text_at("type") == "volume" and source:
            volume = resolved.whole.below("volumes").below(source).text_at("name")
            named.add(volume.removeprefix(f"{resolved.name}_").removeprefix(f"{stack}_"))
        elif mount.text_at("type") == "bind":
            path = relative_path(source, reading.source.directory)
            of_paths.update(volume_key(path, is_file=is_file) for is_file in (False, True))
    volumes = {name.removeprefix(f"{stack}_") for name in _volumes(specs)}
    if not all(map(is_volume_key, volumes ^ named)):
        return False
    # Unrelated projects often have just a service "web", and without data nothing starts empty.
    return not volumes.isdisjoint(named | of_paths)


def _volumes(specs: Iterable[Json]) -> set[str]:
    mounts = (mount for spec in specs for mount in mounts_of(spec))
    return {one["Source"] for one in mounts if one.get("Type") == "volume" and one.get("Source")}

"""Removes the images of a project from the managers and the nodes, for ``stack down --rmi``."""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from stack.compose.resolve import Options, resolve
from stack.console.command_context import print_warnings
from stack.console.project_choice import chosen_source, command_here
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.well_known import IMAGE_LABEL
from stack.errors import EngineError, NoComposeFile
from stack.translate.object_names import scoped

_PATH: Final = "/stackyard/images/remove"


class ProjectImage(NamedTuple):
    """The image of a service, and whether the compose files can build it."""

    service: str  # its short name
    name: str
    is_built: bool = False


def images_to_remove(
    stack: str, deployed: Iterable[Service], named: Collection[str], *, is_all: bool
) -> list[ProjectImage]:
    """Return the images of the services with these full names, or of the whole project.

    Unless `is_all`, only those count that have the name which a service without ``image`` gets.
    """
    images = [
        ProjectImage(spec["Name"].removeprefix(f"{stack}_"), spec["Labels"].get(IMAGE_LABEL, ""))
        for spec in (one["Spec"] for one in deployed)
    ]
    with suppress(NoComposeFile):  # the stack was named with -p
        services = resolve(chosen_source(), Options(stack)).root.below("services")
        for key in services.entries:
            service = services.below(key)
            name = service.text_at("image") or _default_name(stack, key)
            images.append(ProjectImage(key, name, is_built=service.map_at("build") is not None))
    chosen = []
    for image in images:
        is_local = image.name == _default_name(stack, image.service)
        is_named = not named or scoped(stack, image.service) in named
        if image.name and is_named and (is_all or is_local):
            chosen.append(image)
    return chosen


def check_removable(client: EngineClient, stack: str) -> None:
    """Refuse before any service is removed if the images would be refused afterwards."""
    try:
        _request(client, stack, ())
    except EngineError as error:
        error.add_note("nothing was removed; leave out --rmi")
        raise


def remove_images(client: EngineClient, stack: str, images: Sequence[ProjectImage]) -> None:
    """Remove images that the stack no longer runs, and say what was removed and what was kept."""
    result = _request(client, stack, images)
    for pushed in result["Removed"]:
        say(f"Removed image {pushed['Name']}")
    for node in result["Nodes"]:
        for name in node["Removed"]:
            say(f"Removed image {name} from {node['Node']}")
    for name in result["Kept"]:
        say(f"Image {name} stays, as another service or stack uses it", err=True)
    if result["Removed"]:
        say(
            "A rollback cannot bring back images that were built or pushed;"
            f" '{command_here('up', '-d')}' builds what is missing.",
            err=True,
        )
    failed = (node for node in result["Nodes"] if node["Error"])
    print_warnings(f"{node['Node']} keeps its images: {node['Error']}" for node in failed)


def _request(client: EngineClient, stack: str, images: Sequence[ProjectImage]) -> Json:
    request = {
        "Stack": stack,
        "Images": sorted({image.name for image in images}),
        "Built": sorted({image.name for image in images if image.is_built}),
    }
    return dict(client.request("POST", _PATH, None, request))


def _default_name(stack: str, service: str) -> str:
    return f"{stack}-{service}".lower()

"""Reports what the managers would refuse in a project, with the file, line and key.

The rules are the managers' own, `cluster.rules`, applied to the requests that `stack.translate`
makes. `stack.check.compose_keys` finds the places.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from stack.check.project import KeyLocation
from stack.compose.loader import Loaded
from stack.compose.tree import Mapping as Tree
from stack.compose.tree import Mark
from stack.engine.payloads import Json
from stack.engine_api.well_known import EXTENSION_LABEL, PLAIN_IMAGE
from stack.errors import ComposeError
from stack.translate.stack_spec import StackSpec, stack_spec
lazy from cluster.rules.images import image_problems  # an unchanged stack needs no rules
lazy from cluster.rules.schedules import request_problem
lazy from cluster.rules.stacks import stack_problems  # not all importers apply the rules
lazy from stack.check.compose_keys import place_of, place_of_key  # most projects have no such text

_INSTEAD: Final = {
    ("service", "Name"): "rename the service; an alias in its networks can keep the old name",
    ("service", "Mode"): "give the service another name, or remove it first",
}
"""Advice that only makes sense in a compose file, by kind of object and member."""

_OF_THE_API: Final = (
    f'Labels["{EXTENSION_LABEL}"]: ',
    "TaskTemplate.StackyardExtensions.container.",
)
"""Names of API members that are cut from the managers' messages, as the compose key is shown."""


class Refusal(msgspec.Struct, frozen=True):
    """Something that the managers refuse. With `is_of_stackd`, Docker Swarm may accept it."""

    place: KeyLocation
    text: str
    is_of_stackd: bool = False

    def __str__(self) -> str:
        path = f"{self.place.path}: " if self.place.path else ""
        return f"{self.place.mark}: {path}{self.text}"


def translated(loaded: Loaded) -> StackSpec:
    """Translate a project; its notes and errors, which begin with a key, get file and line.

    Raises:
        ComposeError: what no request can say.
    """
    try:
        wanted = stack_spec(loaded.compose, loaded.root)
    except ComposeError as error:
        raise ComposeError(_with_line(loaded.root, str(error))) from None
    notes = tuple(
        msgspec.structs.replace(note, mark=_mark_of(loaded.root, note.text))
        for note in wanted.notes
    )
    return msgspec.structs.replace(wanted, notes=notes)


def _with_line(root: Tree, text: str) -> str:
    return f"{_mark_of(root, text)}: {text}"


def _mark_of(root: Tree, text: str) -> Mark:
    """Return the place of the key with which a text begins."""
    return place_of_key(root, text.partition(": ")[0]).mark


def refusals(wanted: StackSpec, present: Iterable[Json] = ()) -> list[Refusal]:
    """Return what the managers of any cluster would refuse in a stack, in the files' order.

    `present` are the specs of the stack's running services, which may keep settings that a new
    service would be refused.
    """
    requests = _requests(wanted)
    found: dict[tuple[str, int, str], Refusal] = {}
    seen: set[tuple[str, int, str]] = set()
    for kind, number, problem in stack_problems(requests, present):
        # A step inherits the settings of its service, and with them their problems.
        is_inherited = ".pre_start[" in problem.place and (kind, number, problem.text) in seen
        seen.add((kind, number, problem.text))
        if is_inherited:
            continue
        request = requests[kind][number]
        earlier = requests[kind][:number] if kind != "service" else ()
        namesakes = sum(other["Name"] == request["Name"] for other in earlier)
        place, text = _placed(wanted, kind, request, problem.place, problem.text, namesakes)
        is_of_stackd = problem.kind in {"limit", "unsupported", "fails"}
        # A key is reported once, but a whole object may have several problems.
        is_key = place.path.count(".") > 1
        subject = place.path if is_key else f"{place.path} {text}"
        refusal = Refusal(place, text, is_of_stackd)
        found.setdefault((place.mark.file, place.mark.line, subject), refusal)
    return [found[key] for key in sorted(found)]


def unfollowed_schedules(wanted: StackSpec) -> Iterator[str]:
    """Yield a note for each service whose labels of swarm-cronjob would start no job."""
    for request in wanted.services:
        if "swarm.cronjob.enable" not in request["Labels"]:
            continue
        if problem := request_problem(request):
            key = request["Name"].removeprefix(f"{wanted.name}_")
            yield f"services.{key}.deploy.labels: the schedule is not followed: {problem}"


def misnamed_images(root: Tree) -> Iterator[str]:
    """Yield an error for each image whose name must not be passed to an engine or a registry."""
    for name, entry in root.entries_at("services").items():
        containers = {"": entry.value}
        for index, step in enumerate(entry.value.items_at("pre_start")):
            containers[f".pre_start[{index}]"] = step
        for path, node in containers.items():
            image = node.text_at("image")
            if image and not re.fullmatch(PLAIN_IMAGE, image):
                for problem in image_problems(f"services.{name}{path}.image", image):
                    yield _with_line(root, f"{problem.place}: {problem.text}")


def refusal_of(wanted: StackSpec, kind: str, name: str, member: str, text: str) -> str:
    """Return the managers' message about an object or the stack, with its place in the files."""
    if wanted.tree is None or kind not in _requests(wanted):
        return text
    for words in _OF_THE_API:
        text = text.replace(words, "")
    named = (one for one in _requests(wanted)[kind] if one["Name"] == name)
    return str(Refusal(*_placed(wanted, kind, next(named, {"Name": name}), member, text)))


def _requests(wanted: StackSpec) -> Mapping[str, tuple[Json, ...]]:
    return {
        "network": wanted.networks,
        "secret": wanted.secrets,
        "config": wanted.configs,
        "service": wanted.services,
    }


def _placed(
    wanted: StackSpec, kind: str, request: Json, member: str, text: str, skipped: int = 0
) -> tuple[KeyLocation, str]:
    assert wanted.tree is not None
    instead = _INSTEAD.get((kind, member))
    place = place_of(wanted.tree, kind, request, member, skipped)
    return place, f"{text}; {instead}" if instead else text

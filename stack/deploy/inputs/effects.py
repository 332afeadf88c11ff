"""Finds the settings of services that depend on a variable, for `lost_variables`.

Nobody knows the value that the variable had. So the project is loaded once more with a *probe*, a
made-up value, and the settings that then differ are the variable's *effect*. That covers every way
by which a value reaches a service, such as includes, environment files and secrets.
"""

import functools
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stack.compose.env_file import read_env_text
from stack.compose.loader import Reading, load
from stack.compose.resolve import Options, Resolved, resolve
from stack.compose.source import Source
from stack.compose.tree import to_plain
from stack.deploy.planning.plan import comparable
from stack.engine.payloads import Json
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import StackError
from stack.translate.object_names import scoped
from stack.translate.stack_spec import stack_spec

Settings = dict[tuple[str, ...], str]
"""The values of a service's spec as texts, by their places."""

_PROBES: Final = (
    "127.0.0.1:", "7", "8", "true", "false", "7s", "127.0.0.7", "/7", "always", "no", "never",
    "ro", "rw", "udp", "tcp", "host", "global", "start-first", "stop-first",
)  # fmt: skip
"""A value for each type of key, and a second one where the first may be the default."""

_MAX_IDLE_PROBES: Final = 2
"""A variable has no effect if so many valid probes change nothing, as only one is its default."""

_CONTAINER: Final = ("TaskTemplate", "ContainerSpec")
_END: Final = "\0"
_NEXT_WORD: Final = re.compile(r"\w*\W")


class Difference(NamedTuple):
    """The texts of one setting without a probe and with it; None where the spec lacks it."""

    present: str | None
    probed: str | None


class Effect(NamedTuple):
    """The settings that depend on a variable by service, and the services whose builds do."""

    settings: Mapping[str, Mapping[tuple[str, ...], Difference]] = {}
    builds: frozenset[str] = frozenset()


class _Outcome(NamedTuple):
    """The settings and builds of a project, by the full names of its services."""

    settings: dict[str, Settings]
    builds: dict[str, object]


@functools.lru_cache(maxsize=1024)  # a deployment is judged several times
def effect_of(reading: Reading, variable: str) -> Effect | None:
    """Return the effect of a variable; None if no probe is valid, as for the name of a file."""
    resolved = reading.resolved
    present = _present_outcome(reading)
    idle_probes = 0
    for probe in _PROBES:
        try:
            source = _with_variable(reading.source, variable, probe)
            probed = _outcome(source, resolve(source, Options(resolved.name, resolved.profiles)))
        except StackError:
            continue
        if probed != present:
            return _effect(present, probed)
        idle_probes += 1
        if idle_probes == _MAX_IDLE_PROBES:
            break
    return Effect() if idle_probes else None


def settings_of(spec: Json, names: Mapping[str, str]) -> Settings:
    """Return the settings of a service; `names` has those of networks by their IDs.

    The image counts as the file names it, which a label keeps, and not with its digest.
    """
    normal, mode_names = comparable(spec, names)
    labels = normal.get("Labels", {})
    if EXTENSION_LABEL in labels:
        labels[EXTENSION_LABEL] = json.loads(labels[EXTENSION_LABEL])
    settings = dict(_flattened(normal, ()))
    settings.pop((*_CONTAINER, "Image"), None)
    settings["Mode",] = " ".join(mode_names)
    return settings


def variable_place(name: str) -> tuple[str, ...]:
    """Return the place of a variable of the container's environment in `Settings`."""
    return ("Env", name)


def is_changed(difference: Difference, running: str | None, wanted: str | None) -> bool:
    """Whether a deployment changes that part of a setting which depends on the variable.

    In ``${REGISTRY:-ghcr.io}/app:${TAG}``, another tag leaves the part of the registry as it is.
    """
    if running == wanted:
        return False
    if running is None or wanted is None or difference.probed is None:
        return True
    if wanted != difference.present:  # the text is not the one of the files, as for a secret
        return True
    texts = [f"{_END}{text}{_END}" for text in (wanted, difference.probed)]
    before = _common_start(*texts)
    rests = [text.removeprefix(before) for text in texts]
    after = _common_start(*(text[::-1] for text in rests))[::-1]
    part = rests[0].removesuffix(after)
    old = f"{_END}{running}{_END}"
    if old.startswith(before) and old.endswith(after):  # nothing else differs
        return True
    is_same_up_to_it = old.startswith(before + part + _next_word(after))
    is_same_from_it = old.endswith(_next_word(before[::-1])[::-1] + part + after)
    return not (is_same_up_to_it or is_same_from_it)


def _common_start(first: str, second: str) -> str:
    for index, (one, other) in enumerate(zip(first, second, strict=False)):
        if one != other:
            return first[:index]
    return min(first, second, key=len)


def _next_word(text: str) -> str:
    found = _NEXT_WORD.match(text)
    return found[0] if found else text


@functools.lru_cache(maxsize=1)
def _present_outcome(reading: Reading) -> _Outcome:
    return _outcome(reading.source, reading.resolved)


def _outcome(source: Source, resolved: Resolved) -> _Outcome:
    stack = stack_spec(load(source, resolved=resolved).compose)
    contents = {one["Name"]: one.get("Data", "") for one in (*stack.secrets, *stack.configs)}
    settings = {}
    for spec in stack.services:
        own = settings_of(spec, {})
        for place, text in own.items():
            if place[-1] in {"SecretName", "ConfigName"}:  # another content gets another name
                own[place] = f"{text} {contents.get(text)}"
        settings[spec["Name"]] = own
    builds = {
        scoped(stack.name, name): to_plain(entry.value.below("build"))
        for name, entry in resolved.root.entries_at("services").items()
    }
    return _Outcome(settings, builds)


def _with_variable(source: Source, variable: str, value: str) -> Source:
    """Return a source in which a variable has a value, also inside the values of ``.env``."""
    environment = {**source.environment, variable: value}
    for file in source.env_files:
        own = {name for name, one in file.values.items() if source.environment[name] == one}
        own.discard(variable)
        outer = {name: one for name, one in environment.items() if name not in own}
        values = read_env_text(file.text, file.name, outer, warn=lambda _: None)
        environment |= {name: values[name] for name in own & values.keys()}
    return replace(source, environment=environment)


def _effect(present: _Outcome, probed: _Outcome) -> Effect:
    settings = {}
    builds = set()
    for service in present.settings.keys() & probed.settings.keys():
        own = present.settings[service]
        other = probed.settings[service]
        places = (place for place in {*own, *other} if own.get(place) != other.get(place))
        settings[service] = {one: Difference(own.get(one), other.get(one)) for one in places}
        if present.builds.get(service) != probed.builds.get(service):
            builds.add(service)
    return Effect(settings, frozenset(builds))


def _flattened(value: Any, place: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the settings in a part of a spec. Items of lists have places if they have names."""
    key = place[-1] if place else ""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _flattened(member, (*place, name))
    elif not isinstance(value, list):
        yield place, str(value)
    elif place == (*_CONTAINER, "Env"):
        for item in value:
            name, _, text = item.partition("=")
            yield variable_place(name), text
    elif key in {"Mounts", "project_files"}:  # a path of the project may become either
        for item in value:
            target = item.get("Target") or item.get("target", "")
            mount = {name: member for name, member in item.items() if name != "archive"}
            yield ("Mounts", target), json.dumps(mount, sort_keys=True)
    elif key in {"Secrets", "Configs"}:
        for item in value:
            yield from _flattened(item, (*place, item.get("File", {}).get("Name", "")))
    elif key == "pre_start":
        for number, item in enumerate(value):
            yield from _flattened(item, (*place, str(number)))
    else:
        yield place, json.dumps(value, sort_keys=True)

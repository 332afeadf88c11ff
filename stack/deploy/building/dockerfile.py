"""Reads what must be known of a Dockerfile before its build starts.

`stack.deploy.building.build_order` asks which images it names,
`stack.deploy.building.build_platforms` whether it runs programs, and
`stack.deploy.building.build_inputs` which files it takes. The builder alone decides whether the
file is valid.
"""

import json
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from stack.compose.builds import Build
from stack.compose.interpolation import BadTemplate, RequiredVariable, interpolate
from stack.user_files import read_if_present

_COMMENT: Final = re.compile(r"^[ \t]*#.*\n?", re.MULTILINE)
_CONTINUATION: Final = re.compile(r"\\[ \t]*\n")
_HERE_DOCUMENT: Final = re.compile(r"""(?:^|\s)<<-?["']?([A-Za-z_]\w*)""")
_SOURCE: Final = re.compile(r"(?:--|[=,])from=([^\s,]+)")
"""Finds the stage or image in ``COPY --from=`` and in ``RUN --mount=from=``."""

_OPTIONS: Final = re.compile(r"(?:\s+--\S+)*")


class Dockerfile(NamedTuple):
    """The images that a Dockerfile names, and whether it runs programs of the image's platform.

    `paths` are the paths and patterns that it may take from the context.
    """

    images: frozenset[str]
    runs_programs: bool
    paths: frozenset[str]


class _Stage(NamedTuple):
    name: str  # in lower case; "" if it has only its number
    parent: str  # an image, or the name of an earlier stage
    has_own_platform: bool  # as with ``FROM --platform=$BUILDPLATFORM``
    sources: list[str]  # the stages and images that it takes files from
    keywords: set[str]  # of its instructions
    paths: set[str]  # that it takes from the context


def read_dockerfile(build: Build) -> Dockerfile | None:
    """Read the Dockerfile of a build; None if it is remote, missing or not understood."""
    try:
        text = build.dockerfile_inline or _file_text(build)
        stages = _stages(text, build.args)
    except OSError, ValueError, BadTemplate, RequiredVariable:
        return None
    if not stages:
        return None
    images = set()
    for number, stage in enumerate(stages):
        if _number_of(stage.parent, stages[:number]) is None:
            images.add(stage.parent)
        images.update(source for source in stage.sources if _number_of(source, stages) is None)
    needed = list(_needed_stages(stages, build.target or str(len(stages) - 1)))
    paths = frozenset(path for stage in needed for path in stage.paths)
    runs = any("RUN" in stage.keywords and not stage.has_own_platform for stage in needed)
    return Dockerfile(frozenset(images), runs, paths)


def dockerfile_path(build: Build) -> str:
    """Return the path of the Dockerfile, which is relative to the context unless that is a URL."""
    if build.dockerfile.startswith("/") or not build.context.startswith("/"):
        return build.dockerfile
    return f"{build.context.rstrip('/')}/{build.dockerfile}"


def _file_text(build: Build) -> str:
    path = dockerfile_path(build)
    content = read_if_present(path, is_limited=False) if path.startswith("/") else None
    return (content or b"").decode("utf-8-sig", errors="replace")


def _stages(text: str, arguments: Mapping[str, str | None]) -> list[_Stage]:
    variables: dict[str, str] = {}
    stages: list[_Stage] = []
    for keyword, rest in _instructions(text):
        if keyword == "FROM":
            stages.append(_new_stage(shlex.split(rest), variables, stages))
        elif stages:
            stages[-1].keywords.add(keyword)
            stages[-1].paths.update(_context_paths(keyword, rest))
            if keyword in {"COPY", "RUN"}:
                stages[-1].sources.extend(_SOURCE.findall(rest))
        elif keyword == "ARG":  # only those before the first stage apply to FROM
            for word in shlex.split(rest):
                name, _, default = word.partition("=")
                given = arguments.get(name)
                variables[name] = _filled(default, variables) if given is None else given
    return stages


def _new_stage(words: list[str], variables: Mapping[str, str], earlier: list[_Stage]) -> _Stage:
    """Return the stage that begins with the `words` after FROM."""
    parent, *naming = (_filled(word, variables) for word in words if not word.startswith("--"))
    has_own_platform = any(word.startswith("--platform") and "TARGET" not in word for word in words)
    number = _number_of(parent, earlier)
    if number is not None:
        has_own_platform = earlier[number].has_own_platform
    name = naming[-1].lower() if naming else ""
    return _Stage(name, parent, has_own_platform, sources=[], keywords=set(), paths=set())


def _context_paths(keyword: str, rest: str) -> list[str]:
    """Return what an instruction takes from the context; all of it, if a variable decides that."""
    options = _OPTIONS.match(rest)
    assert options is not None
    paths = []
    if keyword == "RUN":
        for mount in re.findall(r"--mount=(\S+)", options[0]):
            fields = dict(field.partition("=")[::2] for field in mount.split(","))
            if fields.get("type", "bind") == "bind" and "from" not in fields:
                paths.append(fields.get("source") or fields.get("src") or ".")
    elif keyword in {"COPY", "ADD"} and "--from=" not in options[0]:
        *paths, _ = _arguments(rest[options.end() :]) or [""]
    return ["." if "$" in path else path for path in paths]


def _arguments(text: str) -> list[str]:
    """Split the arguments of an instruction, which may be a list in JSON."""
    if text.lstrip().startswith("["):
        with suppress(ValueError):
            return [str(word) for word in json.loads(text)]
    return [word.strip("\"'") for word in text.split()]


def _filled(word: str, variables: Mapping[str, str]) -> str:
    return interpolate(word, variables.get, lambda _: None)


def _instructions(text: str) -> Iterator[tuple[str, str]]:
    """Yield the keyword and the rest of each instruction, without its here-documents."""
    ends: list[str] = []
    for line in _CONTINUATION.sub("", _COMMENT.sub("", text)).splitlines():
        if ends:
            if line.strip() == ends[0]:
                ends.pop(0)
        elif line.strip():
            keyword = line.split()[0]
            ends = _HERE_DOCUMENT.findall(line)
            yield keyword.upper(), line.strip().removeprefix(keyword)


def _needed_stages(stages: list[_Stage], target: str) -> Iterator[_Stage]:
    """Yield the target and the stages that it needs; BuildKit skips the others."""
    seen = set()
    waiting = [_number_of(target, stages)]
    while waiting:
        number = waiting.pop()
        if number is None or number in seen:
            continue
        seen.add(number)
        stage = stages[number]
        waiting.append(_number_of(stage.parent, stages[:number]))
        waiting += (_number_of(source, stages) for source in stage.sources)
        yield stage


def _number_of(name: str, stages: list[_Stage]) -> int | None:
    """Return the number of the stage that a name or number means; None if it means an image."""
    for number, stage in enumerate(stages):
        if name and name.lower() in {stage.name, str(number)}:
            return number
    return None

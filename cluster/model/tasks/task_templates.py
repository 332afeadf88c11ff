"""Expands templates such as ``{{.Task.Slot}}`` in a service's settings, secrets and configs.

Templates are those of Docker Swarm: Go's text/template (`stack.engine_api.go_template`) with the
data of one task. The API rejects templates that are invalid for every task (`check`), and the
executor expands them (`fill`). Managers execute templates of users, so the work of one template is
limited, and errors never contain parts of a secret.
"""

from collections.abc import Callable, Mapping
from typing import Final

from cluster.errors import InvalidArgument
from cluster.model.abort_flag import abort_if_asked
from cluster.model.spec_struct import Labels
from stack.engine_api.go_template.builtin_functions import ANY, text_of
from stack.engine_api.go_template.execution import Execution
from stack.engine_api.go_template.expressions import Function as TypedFunction
from stack.engine_api.go_template.parser import parse
from stack.engine_api.go_template.values import (
    Record,
    TemplateError,
    UnfitValue,
    UnknownFunction,
    UnknownName,
    Value,
    from_bytes,
    to_bytes,
)

Function = Callable[[str], str]
"""Returns the value of ``{{NAME "TEXT"}}`` for the text."""

NAMES: Final = (
    ".Service.ID",
    ".Service.Name",
    ".Task.ID",
    ".Task.Name",
    ".Task.Slot",
    ".Node.ID",
    ".Node.Hostname",
    ".Node.Platform.OS",
    ".Node.Platform.Architecture",
)
"""The names in a template, besides the service's labels."""

FILE_FUNCTIONS: Final = ("config", "env", "secret")
"""Additional functions in templates of secrets and configs."""

_KNOWN: Final = ", ".join((*NAMES, '.Service.Labels.NAME, index .Service.Labels "NAME"'))
_SHORT: Final = 40


def task_data(values: Mapping[str, str], labels: Labels) -> Record:
    """Return the data of a task's templates: each of `NAMES`, and the labels of the service.

    Missing labels are empty.
    """

    def record(place: str, *names: str, **others: Record | Labels) -> Record:
        return Record({**{name: values[f"{place}.{name}"] for name in names}, **others})

    service = record(".Service", "ID", "Name", Labels=labels)
    platform = record(".Node.Platform", "Architecture", "OS")
    node = record(".Node", "ID", "Hostname", Platform=platform)
    return Record({"Service": service, "Node": node, "Task": record(".Task", "ID", "Name", "Slot")})


_SAMPLE: Final = task_data(dict.fromkeys(NAMES, ""), {"": ""})


def check(text: str, place: str) -> None:
    """Check a template without a task; arguments and errors as in `fill`."""
    if "{{" in text:
        _execute(text, place, {}, _checking(text))


def fill(text: str, place: str, data: Record) -> str:
    """Expand a template.

    Args:
        text: the template; errors show at most the name of a member or function from it.
        place: the name of the setting, for errors.
        data: the task's data.

    Raises:
        InvalidArgument: an invalid template, or one that exceeds the limits.
    """
    if "{{" not in text:
        return text
    return to_bytes(_execute(text, place, {}, _filling(data))).decode(errors="replace")


def check_file(content: bytes, place: str, *, is_secret: bool) -> None:
    """Check a secret or config without a task; arguments and errors as in `fill_file`."""
    functions: dict[str, Function] = dict.fromkeys(FILE_FUNCTIONS, lambda _: "")
    text = from_bytes(content)
    run = _checking(text)
    _execute(text, place, functions, run, is_secret=is_secret)


def fill_file(
    content: bytes,
    place: str,
    data: Record,
    functions: Mapping[str, Function],
    *,
    is_secret: bool,
) -> bytes:
    """Expand the template of a secret or config.

    Args:
        content: the template; bytes that are not UTF-8 stay unchanged.
        place: the name of the file, for errors.
        data: the task's data.
        functions: the implementation of each of `FILE_FUNCTIONS`.
        is_secret: whether errors must not show any content.

    Raises:
        InvalidArgument: an invalid template, or one that exceeds the limits.
        ClusterError: raised by a function.
    """
    run = _filling(data)
    return to_bytes(_execute(from_bytes(content), place, functions, run, is_secret=is_secret))


def _execute(
    text: str,
    place: str,
    functions: Mapping[str, Function],
    run: Execution,
    *,
    is_secret: bool = False,
) -> str:
    abort_if_asked()
    try:
        own = {name: _typed(function) for name, function in functions.items()}
        parse(text, {"join": (_join, 1, ANY), **own})(run)
    except UnknownName as error:
        name = f"{{{{{error.name}}}}}" if error.name and not is_secret else "a name in an action"
        known = ", ".join(error.known) if isinstance(error, UnknownFunction) else _KNOWN
        raise InvalidArgument(
            f"{_place(place, text, error)}: {name} is unknown; there are {known}"
        ) from None
    except TemplateError as error:
        if run.tries_all and isinstance(error, UnfitValue):
            return ""  # it may be valid with the values of a task
        raise InvalidArgument(f"{_place(place, text, error)}: {error.problem}") from None
    return run.text()


def _checking(text: str) -> Execution:
    return Execution(_SAMPLE, missing="", tried=text)


def _filling(data: Record) -> Execution:
    return Execution(data, missing="", is_limited=True)


def _join(separator: Value, *parts: Value) -> str:
    return text_of(separator).join(map(text_of, parts))


def _typed(function: Function) -> TypedFunction:
    return lambda value: function(text_of(value)), 1, 1


def _place(place: str, text: str, error: TemplateError) -> str:
    """Add line and column, unless the text is as short as most settings are."""
    if "\n" not in text and len(text) <= _SHORT:
        return place
    lines = text[: error.at].split("\n")
    return f"{place}, line {len(lines)}, column {len(lines[-1]) + 1}"

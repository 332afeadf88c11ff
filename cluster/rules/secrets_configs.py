"""Validates a secret or config: its name, size and template. Problems never show content."""

import re
from collections.abc import Iterator
from typing import Final

from cluster.errors import InvalidArgument
from cluster.model.abort_flag import abort_if_asked
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.rules.problem import Problem, of_error, unplaced
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES, unpack
from stack.engine_api.text_files import SAVE_AS_UTF_8
lazy from cluster.model.tasks.task_templates import check_file  # `stack` starts faster without it

_MAX_NAME_LENGTH: Final = 255
_LIMITS_BYTES: Final = {"secret": 512_000, "config": 1_024_000}
_WIDE_ACTION: Final = b"{\0{"
_TEMPLATING: Final = "golang"
_NAME: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?")


def secret_or_config_problems(spec: SecretSpec | ConfigSpec) -> Iterator[Problem]:
    """Yield the problems of a spec whose values `value_checks` has checked."""
    if isinstance(spec, SecretSpec) and spec.driver is not None:
        text = "secrets of plugins are not supported"
        message = f"Driver: {text}; send Data"
        yield Problem("Driver", f"{text}: give the content", "unsupported", message)
        return
    kind = "secret" if isinstance(spec, SecretSpec) else "config"
    if not spec.name:
        yield unplaced("Name", "name must be provided")
    elif len(spec.name) > _MAX_NAME_LENGTH or not _NAME.fullmatch(spec.name):
        yield unplaced(
            "Name",
            "invalid name, only 255 [a-zA-Z0-9-_.] characters allowed, and the start and end "
            "character must be [a-zA-Z0-9]",
        )
    if kind == "secret" and ARCHIVE_LABEL in (spec.labels or ()) and spec.templating is None:
        yield from _of_archive(spec.data)
        return
    limit = _LIMITS_BYTES[kind]
    if not 0 < len(spec.data) < limit:
        text = f"{kind} data must be larger than 0 and less than {limit} bytes"
        yield Problem("Data", f"is {'too long' if spec.data else 'empty'}: {text}", message=text)
        return
    templating = spec.templating.name if spec.templating is not None else ""
    if templating == _TEMPLATING and _WIDE_ACTION in spec.data:
        yield Problem("Data", f"is a template in UTF-16, which is not filled in: {SAVE_AS_UTF_8}")
    elif templating == _TEMPLATING:
        try:
            check_file(spec.data, "Data", is_secret=kind == "secret")
        except InvalidArgument as error:
            yield of_error(error, "Data")
    elif templating:
        yield Problem("Templating.Name", f"{templating!r} is unknown: use {_TEMPLATING}")


def _of_archive(data: bytes) -> Iterator[Problem]:
    abort_if_asked()
    if len(data) > MOST_BYTES:
        yield Problem("Data", f"is too long: files of a project may have {MOST_BYTES} bytes")
        return
    try:
        unpack(data)
    except ValueError as error:
        yield Problem("Data", f"{error}: send it without the label {ARCHIVE_LABEL}")

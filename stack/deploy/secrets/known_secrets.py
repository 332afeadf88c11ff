"""Finds the values of a project that are secret, for `stack.deploy.secrets.hidden_values`.

These are the contents of its secrets, the values of variables with revealing names, and the
passwords that `stack.engine_api.redaction` recognizes in other variables, such as those in URLs.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from stack.compose.loader import Loaded
from stack.compose.source import read_from_disk
from stack.deploy.secrets.hidden_values import SHORTEST
from stack.engine_api.redaction import is_secret_name, secrets_in
from stack.errors import ComposeError

_WORD: Final = re.compile("[a-z]{1,9}")
"""Words such as "password" occur in any output, which hiding them would ruin."""

_KEY_ENDINGS: Final = ("_KEY", "_KEY_BASE", "_SALT")
"""These reveal a secret in the name of a variable, although not in that of a label or option."""

_DIRECTORY_VARIABLES: Final = ("PWD", "OLDPWD")
_SETTING: Final = re.compile(r"""(?:export )?["']?([\w.-]++)["']?\s*+[:=](.+)""")


def variable_secrets(variables: Mapping[str, str]) -> set[str]:
    """Return the secret values among variables."""
    return _distinctive(_of_variables(variables))


def project_secrets(loaded: Loaded, outputs: Iterable[bytes] = ()) -> set[str]:
    """Return the secret values of a project; `outputs` are those of its ``x-command``s.

    A value that is part of a name, an image or a domain is left out, as it is public anyway.
    """
    compose = loaded.compose
    found = list(_of_variables(loaded.environment))
    for service in compose.services:
        found += _of_variables(service.environment)
        for step in service.pre_start:
            found += _of_variables(step.container.environment)
    for build in loaded.builds:
        found += _of_variables({name: value or "" for name, value in build.args.items()})
    for secret in compose.secrets.values():
        if secret.content:
            found += _of_file(secret.content)
    for content in (*outputs, *_of_builds(loaded)):
        found += _of_file(content)
    names = "\n".join(_public_names(loaded))
    return {value for value in _distinctive(found) if value not in names}


def file_secrets(content: bytes) -> set[str]:
    """Return the secret values in the content of a secret."""
    return _distinctive(_of_file(content))


def _public_names(loaded: Loaded) -> Iterator[str]:
    """Yield the names that output and printed commands must have as they are."""
    compose = loaded.compose
    for declared in (compose.networks, compose.volumes, compose.configs, compose.secrets):
        yield from (one.name or f"{compose.name}_{key}" for key, one in declared.items())
        yield from declared
    yield from (f"{compose.name}_{name}" for name in compose.disabled)
    for service in compose.services:
        yield from (f"{compose.name}_{service.name}", service.image)
        yield from (route.name for route in service.http)
    for build in loaded.builds:
        yield from (build.image, *build.tags)


def _of_variables(variables: Mapping[str, str]) -> Iterator[str]:
    for name, value in variables.items():
        if name in _DIRECTORY_VARIABLES:
            continue
        if is_secret_name(name) or name.upper().endswith(_KEY_ENDINGS):
            yield from value.splitlines()
        else:
            yield from secrets_in(value)


def _of_builds(loaded: Loaded) -> Iterator[bytes]:
    """Yield the contents of the secrets that builds mount."""
    for place in {place for build in loaded.builds for place in build.secrets.values()}:
        kind, _, name = place.partition("=")
        if kind == "env":
            yield loaded.environment.get(name, "").encode(errors="replace")
        elif os.path.isfile(name):  # noqa: PTH113 (a pipe is read only if a build needs it)
            with suppress(ComposeError):  # the builder says so if it cannot read the file either
                yield read_from_disk(name) or b""


def _of_file(content: bytes) -> Iterator[str]:
    """Yield the lines of a secret, as logs are printed by line, and the passwords in them."""
    # A secret may have any bytes. A program prints one in UTF-16 without its mark and null bytes.
    text = content.decode("utf-8-sig", "replace").lstrip("\ufffd").replace("\0", "")
    lines = [line.strip() for line in text.splitlines()]
    for line in lines:
        setting = _SETTING.fullmatch(line)
        if setting:
            yield from _of_variables({setting[1]: setting[2].strip(" \"',")})
        yield from secrets_in(line)
        is_member_of_json = setting is not None and line.startswith('"')
        if not is_member_of_json:  # such a line may also be part of our own JSON
            yield line


def _distinctive(values: Iterable[str]) -> set[str]:
    stripped = (value.strip() for value in values)
    return {one for one in stripped if len(one) >= SHORTEST and not _WORD.fullmatch(one)}

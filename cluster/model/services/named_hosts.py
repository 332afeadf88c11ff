"""Finds the words in a container's settings that may be names of hosts, all in lower case."""

import re
from typing import Final

from cluster.model.services.service import TaskSpec

_WORD: Final = re.compile(r"[\w.-]+")
_VARIABLE: Final = re.compile(r"\$\{?(\w+)")
_PATH: Final = re.compile(r"(?<!/)/[\w.-]+")
"""A name after a single slash, such as ``api`` in ``http://localhost/api``, is no host."""


def names_of(service_name: str, spec: TaskSpec) -> set[str]:
    """Return the names of a service in its networks."""
    aliases = (alias for network in spec.networks for alias in network.aliases)
    return {name.lower() for name in (service_name, *aliases)}


def hosts_in_check(spec: TaskSpec) -> set[str]:
    """Return the words in the arguments of a health check, and in the variables that these use."""
    _, _, arguments = _check(spec).partition(" ")  # the program may be called like its service
    used = set(_VARIABLE.findall(arguments))
    variables = (entry.partition("=") for entry in spec.container.env)
    text = " ".join([arguments, *(value for name, _, value in variables if name in used)])
    return set(_WORD.findall(_PATH.sub(" ", text.lower())))


def _check(spec: TaskSpec) -> str:
    check = spec.container.health_check
    return " ".join(check.test[1:]).strip() if check is not None else ""

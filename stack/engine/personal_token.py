"""Keeps a personal token in the credential helper that Docker's ``config.json`` names.

The helper takes it for the login of a registry, whose name can never be resolved.
`stack.engine.own_cluster` remembers that the token is there.
"""

import hashlib
from collections.abc import Mapping
from typing import Final

from stack.engine.own_cluster import cluster_file
from stack.engine.registry_logins import RegistryLogins
from stack.errors import UsageError

_DIGEST_LENGTH: Final = 16  # tells the directories of one user apart


def helper_program(environment: Mapping[str, str]) -> str:
    """Return the program that would keep the token, "" if none is configured."""
    return RegistryLogins(environment).helper_program(_key(environment))


def store_token(text: str, environment: Mapping[str, str]) -> None:
    """Give the token to the helper, in place of an earlier one."""
    RegistryLogins(environment).store(_key(environment), "stackyard", text)


def read_token(environment: Mapping[str, str]) -> str:
    """Return the token from the helper.

    Raises:
        UsageError: it does not have the token.
    """
    text = RegistryLogins(environment).login(_key(environment)).get("password")
    if not text:
        raise UsageError(
            "Docker's credential helper does not have your personal token: run 'stack team login'"
            " again, or 'stack team logout'"
        )
    return text


def erase_token(environment: Mapping[str, str]) -> bool:
    """Delete the token from the helper; return whether it was there."""
    logins = RegistryLogins(environment)
    key = _key(environment)
    if not logins.login(key).get("password"):
        return False
    logins.erase(key)
    return True


def _key(environment: Mapping[str, str]) -> str:
    """Return the name of the entry; each DOCKER_CONFIG has its own."""
    path = cluster_file(environment).encode(errors="surrogateescape")
    return f"{hashlib.sha256(path).hexdigest()[:_DIGEST_LENGTH]}.stackyard.invalid"

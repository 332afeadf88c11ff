"""Reads the user's registry logins, as stored by ``docker login``.

They are in ``config.json`` or in the credential helper that it names.  The variable
DOCKER_AUTH_CONFIG, for pipelines, overrides both for the registries in it.

This module matches text of Docker's credential helpers.
"""

import base64
import functools
import json
from collections.abc import Callable, Mapping
lazy import subprocess  # slow to import, and few users have a credential helper

import msgspec

from stack.engine.docker_contexts import config_directory
from stack.engine_api.text_files import file_text
from stack.errors import StackError, reason_of
from stack.user_files import read_if_present

DOCKER_HUB = "https://index.docker.io/v1/"
VARIABLE = "DOCKER_AUTH_CONFIG"
_HELPER_TIMEOUT_S = 30
_TOKEN_USER = "<token>"  # noqa: S105 - the user name of identity tokens
_NOT_FOUND = "credentials not found"


class _Login(msgspec.Struct):
    """A login in the file; `auth` is user and password, in base64."""

    username: str | None = None
    password: str | None = None
    auth: str | None = None
    identity_token: str | None = msgspec.field(default=None, name="identitytoken")
    registry_token: str | None = msgspec.field(default=None, name="registrytoken")


class _Config(msgspec.Struct, rename="camel"):
    """The members of ``config.json`` that are about logins."""

    auths: dict[str, _Login | None] | None = None
    cred_helpers: dict[str, str] | None = None
    creds_store: str | None = None


class _VariableLogin(msgspec.Struct, forbid_unknown_fields=True):
    """A login in the variable: user and password, in base64."""

    auth: str


class _VariableValue(msgspec.Struct, forbid_unknown_fields=True):
    """The value of the variable; like Docker's client, ignored if it has other members."""

    auths: dict[str, _VariableLogin] = {}


class RegistryLogins:
    """The logins by registry; they are read on first use."""

    def __init__(
        self, environment: Mapping[str, str], warn: Callable[[str], None] = lambda _: None
    ) -> None:
        """Create a reader of $DOCKER_CONFIG/config.json, by default in ``~/.docker``.

        `warn` is called once if DOCKER_AUTH_CONFIG is ignored.
        """
        self._path = f"{config_directory(environment)}/config.json"
        self._environment = environment
        self._warn = warn

    def encoded(self, image: str) -> str:
        """Return the login for an image, encoded for ``X-Registry-Auth``; "" if there is none.

        Raises:
            StackError: the file is invalid, or the credential helper failed.
        """
        login = self.login(registry_of(image))
        if not login:
            return ""
        return base64.urlsafe_b64encode(json.dumps(login).encode()).decode()

    def login(self, registry: str) -> dict[str, str]:
        """Return the members of the login at a registry; errors as for `encoded`."""
        if given := self._logins_of_variable.get(registry):
            return {**given, "serveraddress": registry}
        if program := self.helper_program(registry):
            return self._from_helper(program, registry)
        for name, entry in (self._read().auths or {}).items():
            if name == registry or _host(name) == registry:
                return self._from_entry(entry or _Login(), registry)
        return {}

    def helper_program(self, registry: str) -> str:
        """Return the credential helper that keeps the login at a registry, "" for none."""
        config = self._read()
        helper = (config.cred_helpers or {}).get(registry) or config.creds_store
        return f"docker-credential-{helper}" if helper else ""

    def store(self, registry: str, user: str, password: str) -> None:
        """Give a login to the registry's `helper_program`; errors as for `encoded`."""
        login = {"ServerURL": registry, "Username": user, "Secret": password}
        program = self.helper_program(registry)
        if self._ask_helper(program, "store", json.dumps(login)) is None:
            raise StackError(f"{program} store: the login was not stored")

    def erase(self, registry: str) -> None:
        """Delete a login from the registry's `helper_program`; errors as for `encoded`."""
        self._ask_helper(self.helper_program(registry), "erase", registry)

    @functools.cached_property
    def _logins_of_variable(self) -> dict[str, dict[str, str]]:
        """The logins in the variable; like Docker's client, none if any is invalid."""
        text = self._environment.get(VARIABLE)
        if not text:
            return {}
        try:
            logins = msgspec.json.decode(text, type=_VariableValue).auths
            known = {name: _user_and_password(login.auth) for name, login in logins.items()}
            if not all(user and password is not None for user, password in known.values()):
                raise ValueError
        except ValueError, RecursionError:  # their messages may quote the value
            self._warn(
                f"{VARIABLE} is ignored, as by Docker's client: expected only"
                ' {"auths": {"REGISTRY": {"auth": "USER:PASSWORD in base64"}}}'
            )
            return {}
        return {
            name: {"username": user, "password": password or ""}
            for name, (user, password) in known.items()
        }

    def _read(self) -> _Config:
        try:
            text = file_text(read_if_present(self._path) or b"")
            return msgspec.json.decode(text.strip() or "{}", type=_Config)
        except (OSError, ValueError, RecursionError) as error:
            raise StackError(f"{self._path}: cannot read the file: {reason_of(error)}") from None

    def _from_entry(self, entry: _Login, registry: str) -> dict[str, str]:
        user = entry.username or ""
        password = entry.password or ""
        if entry.auth:
            try:
                user, decoded = _user_and_password(entry.auth)
            except ValueError:
                raise StackError(
                    f"{self._path}: invalid login for {registry}: run 'docker login {registry}'"
                ) from None
            password = decoded or ""
        known = {
            "username": user,
            "password": password.rstrip("\0"),
            "identitytoken": entry.identity_token or "",
            "registrytoken": entry.registry_token or "",
        }
        known = {name: value for name, value in known.items() if value}
        return {**known, "serveraddress": registry} if known else {}

    def _ask_helper(self, program: str, action: str, text: str) -> str | None:
        """Return what a credential helper prints, None if it does not have the login."""
        try:
            done = subprocess.run(
                [program, action],
                input=text,
                capture_output=True,
                text=True,
                timeout=_HELPER_TIMEOUT_S,
                check=False,
                env=dict(self._environment),
            )
        except (OSError, ValueError, subprocess.TimeoutExpired) as error:
            reason = getattr(error, "strerror", None) or "timed out"
            raise StackError(f"{program} (from {self._path}): {reason}") from None
        if done.returncode:
            if _NOT_FOUND in done.stdout + done.stderr:
                return None
            raise StackError(f"{program} {action}: exit code {done.returncode}")
        return done.stdout

    def _from_helper(self, program: str, registry: str) -> dict[str, str]:
        printed = self._ask_helper(program, "get", registry)
        if printed is None:
            return {}
        try:
            output = json.loads(printed)
            user = str(output["Username"])
            secret = str(output["Secret"])
        except ValueError, KeyError, TypeError:
            raise StackError(f"{program} get: invalid output") from None
        if user == _TOKEN_USER:
            return {"identitytoken": secret, "serveraddress": registry}
        return {"username": user, "password": secret, "serveraddress": registry}


def registry_of(image: str) -> str:
    """The registry of an image, as host and port: the key of its login."""
    first, slash, _ = image.partition("/")
    has_domain_or_port = "." in first or ":" in first
    has_capitals = first != first.lower()  # which the name of a repository cannot have
    is_host = has_domain_or_port or has_capitals or first == "localhost"
    if not slash or not is_host or first in ("docker.io", "index.docker.io"):
        return DOCKER_HUB
    return first


def _user_and_password(auth: str) -> tuple[str, str | None]:
    """Decode a login; the password is None if there is no colon.

    Raises:
        ValueError: invalid base64 or UTF-8.
    """
    user, colon, password = base64.b64decode(auth, validate=True).decode().partition(":")
    return user, password.rstrip("\0") if colon else None


def _host(name: str) -> str:
    return name.partition("://")[2].partition("/")[0] if "://" in name else name.partition("/")[0]

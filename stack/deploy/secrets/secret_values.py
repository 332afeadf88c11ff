"""Runs the ``x-command`` of secrets, and refuses values that SOPS has not decrypted.

The loader does neither, because people check and print compose files that they do not trust.
"""

import base64
import os
import re
import select
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final
lazy from subprocess import DEVNULL, PIPE, Popen  # slow to import, and few projects need it

from msgspec.structs import replace

from stack.compose.keys import ROOT
from stack.compose.loader import Loaded
from stack.compose.reader import Reader
from stack.compose.tree import fail
from stack.compose.variables import scalars
from stack.deploy.secrets.hidden_values import hide_values
from stack.deploy.secrets.known_secrets import project_secrets
from stack.translate.stack_spec import StackSpec

TIMEOUT_S: Final = 60
_LIMIT_BYTES: Final = 512_000
"""How long a command may run and how much it may print; no secret can be larger."""

_POLL_S: Final = 0.05
"""How often to check whether a command has ended, as a child of it may keep the pipe open."""

_SOPS: Final = "ENC[AES256_GCM,data:"

_CREDENTIALS: Final = (
    "STACK_TOKEN",
    "STACK_UNLOCK_KEY",
    "STACK_BACKUP_PASSPHRASE",
    "STACK_SUDO_PASSWORD",
    "STACK_WORKER_SUDO_PASSWORD",
    "DOCKER_AUTH_CONFIG",
    "DOCKER_CERT_PATH",
)
"""The variables with the client's credentials, which commands do not get."""

_TOKEN: Final = re.compile("stk_[0-9a-z]{25}_[0-9a-z]{25}")


def with_secret_values(
    wanted: StackSpec, loaded: Loaded, announce: Callable[[str], None]
) -> StackSpec:
    """Return the stack with the output of each command in its secret, or raise `ComposeError`.

    `announce` gets a line before each command runs. The outputs are hidden from then on.
    """
    for path, value in scalars(loaded.root.below("services"), "services"):
        if _SOPS in value.text:
            way_out = "take it from a variable, and deploy with --env-file <(sops -d FILE)"
            raise fail(value.mark, path, f"is still encrypted by SOPS: {way_out}")
    requests = {one["Name"]: dict(one) for one in wanted.secrets}
    outputs = []
    for key, secret in Reader(loaded.root, "", ROOT).below("secrets").children():
        read = loaded.compose.secrets.get(key)
        request = requests.get(secret.string("name"))
        if read is None or request is None:
            continue
        if _SOPS.encode() in (read.content or b""):
            way_out = "write 'x-command: sops -d FILE', or deploy with --env-file <(sops -d FILE)"
            raise fail(secret.node.mark, secret.path, f"is still encrypted by SOPS: {way_out}")
        if command := secret.words("x-command"):
            output = _run(command, secret, loaded, announce)
            request["Data"] = base64.b64encode(output).decode()
            outputs.append(output)
    if outputs:
        hide_values(project_secrets(loaded, outputs))
    return replace(wanted, secrets=tuple(requests.values()))


def _run(
    command: Sequence[str], secret: Reader, loaded: Loaded, announce: Callable[[str], None]
) -> bytes:
    """Return the value of a secret. Messages name only the program, as arguments may be secret."""
    if any(_TOKEN.search(word) for word in command):
        raise secret.fail("x-command", "may not get a deploy token: remove it from the command")
    mark = secret.node.entries["x-command"].key_mark
    announce(f"Running {command[0]} for {secret.path} ({mark})")
    try:
        return _output(command, loaded)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", error)
        raise secret.fail("x-command", f"{command[0]}: {reason}") from None


def _without_credentials(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables without `_CREDENTIALS`, and without tokens under other names."""
    return {
        name: value
        for name, value in variables.items()
        if name not in _CREDENTIALS and not _TOKEN.search(value)
    }


def _output(command: Sequence[str], loaded: Loaded) -> bytes:
    """Return what a command prints, without one final line break. It may prompt on a terminal."""
    output = b""
    deadline_s = time.monotonic() + TIMEOUT_S
    stdin = None if os.isatty(0) else DEVNULL
    env = _without_credentials(loaded.environment)
    with Popen(
        command, bufsize=0, stdin=stdin, stdout=PIPE, cwd=loaded.directory, env=env
    ) as process:
        assert process.stdout is not None
        try:
            while time.monotonic() < deadline_s and len(output) <= _LIMIT_BYTES:
                exit_code = process.poll()  # before reading, so that no output is missed
                readable, _, _ = select.select([process.stdout], [], [], _POLL_S)
                chunk = process.stdout.read(_LIMIT_BYTES) if readable else b""
                if chunk:
                    output += chunk
                elif exit_code is not None:
                    return _secret_value(output, exit_code)
        finally:
            process.kill()
    raise ValueError(f"must end within {TIMEOUT_S} s and print less than {_LIMIT_BYTES} bytes")


def _secret_value(output: bytes, exit_code: int) -> bytes:
    """Return the value that a command has printed; raise `ValueError` if it has none."""
    if exit_code != 0:
        raise ValueError(f"failed with exit code {exit_code}")
    value = output.removesuffix(b"\n")
    if not value:
        raise ValueError("printed nothing")
    return value

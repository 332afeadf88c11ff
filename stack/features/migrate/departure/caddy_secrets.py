"""Turns the secrets that `deliveries` has fetched into the form that Caddy needs, on the server."""

import posixpath
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from stack.console.command_context import print_warnings
from stack.console.files import write_private
from stack.engine.endpoint import DOCKER_SOCKET
from stack.engine_api import proxy
from stack.engine_api.text_files import file_text, login_lines
from stack.errors import StackError
from stack.features.migrate.departure import domains
from stack.features.migrate.departure.caddyfile import ACCOUNT_FILES, USER_NAME, Logins
from stack.features.migrate.departure.plan import StackPlan

_MAX_PASSWORD_BYTES: Final = 72  # of bcrypt


def caddy_in(image: str) -> list[str]:
    """Return the command that runs the Caddy of an image of the server."""
    options = ["--rm", "--interactive", "--network=none", "--log-driver=none", "--entrypoint=caddy"]
    return ["docker", f"--host=unix://{DOCKER_SOCKET}", "run", *options, image]


def hashed_logins(plan: StackPlan, caddy: list[str]) -> Logins:
    """Return the logins of a stack's domains, hashed by the command `caddy`.

    Raises:
        StackError: the command has failed.
    """
    of_files: dict[Path, dict[str, str]] = {}
    logins: dict[str, dict[str, str]] = {}
    for route, replica in (one for one in domains.targets_of(plan) if one.route.password):
        target = posixpath.join("/run/secrets", route.password)
        place = next(one.place for one in plan.files_of(replica) if one.target == target)
        file = Path(plan.directory, place)
        if file not in of_files:
            of_files[file] = {user: _hashed(caddy, word) for user, word in _logins_in(file)}
        logins.setdefault(route.name, {}).update(of_files[file])
    return logins


def split_account(plan: StackPlan) -> None:
    """Replace the file of ``--ca-account``, if there is one, by a file for each of its parts."""
    file = Path(plan.directory, domains.secrets_place(plan), proxy.CA_ACCOUNT)
    if not file.exists():
        return
    if parts := re.fullmatch(proxy.ACCOUNT_LINE, file_text(file.read_bytes()), re.ASCII):
        for key, name in ACCOUNT_FILES.items():
            write_private(str(file.with_name(name)), parts[key].encode())
        file.unlink()


def _logins_in(file: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the users and passwords that Caddy can check, and warn of the others."""
    users = set()
    for number, line in enumerate(login_lines(file.read_bytes()), 1):
        name, _, password = line.partition(b":")
        user = name.decode(errors="replace")
        if not password:
            continue
        if user in users:
            reason = "its user has another password already"
        elif not USER_NAME.fullmatch(user):
            reason = "a Caddyfile cannot hold its user's name"
        elif len(password) > _MAX_PASSWORD_BYTES:
            reason = f"its password has more than {_MAX_PASSWORD_BYTES} bytes"
        else:
            users.add(user)
            yield user, password
            continue
        remedy = f"add another to basic_auth in {domains.CADDYFILE}"
        print_warnings(
            [f"Caddy refuses the login in line {number} of {file}, as {reason}: {remedy}"]
        )


def _hashed(caddy: list[str], password: bytes) -> str:
    """Pass the password as input, since every user of the server can see arguments."""
    command = [*caddy, "hash-password"]
    done = subprocess.run(command, input=password + b"\n", capture_output=True, check=False)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise StackError(f"Caddy cannot hash the password of a domain: {reason}")
    return done.stdout.decode().strip()

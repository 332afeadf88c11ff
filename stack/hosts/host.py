"""Runs scripts as root on one host, through one connection of the system's ssh.

Scripts, their values and sudo's password travel on standard input, so that no command line has
them.  Whatever a host prints is bounded here, and made harmless by the code that shows it.
`stack.hosts.fleet` works on many.
"""

from __future__ import annotations

import base64
import contextlib
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Final

from stack.engine.ssh import CONNECT_TIMEOUT_S
from stack.errors import StackError
from stack.hosts.destination import THIS_HOST, Destination

PASSWORD_VARIABLE: Final = "STACK_SUDO_PASSWORD"  # noqa: S105 - its name

_MARK: Final = "=stackyard="
"""Ends the password, which sudo may not have wanted, and what a login prints by itself."""

_READER: Final = (
    f'while read -r l; do [ "$l" = {_MARK} ] && break; done; read -r l && echo {_MARK}; '
    'eval "$(echo "$l" | base64 -d)"'
)
_PRELUDE: Final = """set -eu; umask 022; cd /
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin
export DOCKER_HOST=unix:///var/run/docker.sock; unset DOCKER_CONTEXT STACK_TOKEN
stack() { DOCKER_HOST=unix:///run/stackyard/stackd.sock command stack "$@"; }
fail() { echo "error: $*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
"""
_SUDO: Final = "env LC_ALL=C sudo -k"
_ALWAYS: Final = ("-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
_MAX_OUTPUT_BYTES: Final = 4 << 20
_MAX_REASON: Final = 400  # characters
_SSH_FAILED: Final = 255
_NOT_FOUND: Final = 127


class HostError(StackError):
    """A host cannot be reached, does not suit, or a step has failed there; one line says why."""


class LoginRefused(HostError):
    """The host has accepted no key; ssh might get in if it may ask the user."""


class Host:
    """A host, and the connection to it."""

    def __init__(
        self, destination: Destination, directory: Path, report: Callable[[Host, str], None]
    ) -> None:
        """Keep the files of the connection in `directory`, and pass progress to `report`."""
        self.destination = destination
        self.name = str(destination) or "this host"
        self.reached_at = ""  # the host's own address at which ssh has arrived
        self._directory = directory
        self._report = report
        self._connection: subprocess.Popen[bytes] | None = None
        self._sudo = ""
        self._password = ""

    @property
    def has_password(self) -> bool:
        """Whether sudo needs one."""
        return bool(self._password)

    def say(self, text: str) -> None:
        """Show a line of this host's progress."""
        self._report(self, text)

    def connect(self, *, may_ask: bool = False) -> None:
        """Log in. An unknown host key is kept and shown, unless ssh's configuration forbids that.

        Raises:
            HostError: that failed, or the key has changed.
        """
        if self.destination == THIS_HOST:
            return
        self.close()
        log = self._directory / "log"  # apart from banners, which the host writes
        log.write_text("")
        settings = self._call(["ssh", "-G", *self._target()], b"", None, 60)[1]
        is_strict = "\nstricthostkeychecking true\n" in settings
        options = (
            *("-M", "-S", f"{self._directory}/ssh", "-oControlPersist=no", "-E", str(log)),
            *("-oLogLevel=DEBUG1", f"-oStrictHostKeyChecking={is_strict or 'accept-new'}"),
            *(f"-oConnectTimeout={CONNECT_TIMEOUT_S}", f"-oBatchMode={not may_ask}"),
            *("-oServerAliveInterval=5", "-oServerAliveCountMax=4"),
        )
        # It ends with its input, and so with this process.
        command = ["ssh", *_ALWAYS, *options, *self._target(), f"echo '{_MARK}'; exec cat"]
        self._connection = process = _start(command, errors=subprocess.STDOUT)
        assert process.stdout is not None
        said = b""
        while _MARK.encode() not in said and len(said) < _MAX_OUTPUT_BYTES:
            if not (more := os.read(process.stdout.fileno(), 65536)):
                break
            said += more
        logged = log.read_text(errors="replace")
        key = re.search(r"^debug1: Server host key: (.*)", logged, re.MULTILINE)
        if key and "\nWarning: Permanently added" in logged:
            self.say(f"new host key, kept from now on: {key[1]}")
        if _MARK.encode() not in said:
            raise _login_error(logged, said.decode(errors="replace"))

    def needs_password(self) -> bool:
        """Find out how to become root; return whether `use_password` has to follow.

        Raises:
            HostError: the user is not root, and there is no sudo.
        """
        said = self._shell("""sh -c 'echo; echo $SSH_CONNECTION; id -u'""")[1].splitlines()
        self.reached_at = "".join("".join(said[-2:-1]).split()[2:3])
        if said[-1:] == ["0"]:
            return False
        self._sudo = f"{_SUDO} -n"
        code = self._shell(f"{self._sudo} true")[0]
        if code == _NOT_FOUND:
            raise HostError("the user is not root, and there is no sudo: log in as root")
        return code != 0

    def use_password(self, password: str) -> None:
        """Try sudo's password, once.

        Raises:
            HostError: sudo refuses.
        """
        self._sudo = f"{_SUDO} -S -p ''"
        self._password = password
        code, _, said = self._shell(f"{self._sudo} true", f"{password}\n".encode())
        if code and re.search(r"(Sorry|Authentication failed), try again", said):
            raise HostError(
                "sudo: wrong password"
                if password
                else f"sudo needs a password: use a terminal, or set {PASSWORD_VARIABLE}"
            )
        if code:
            raise HostError(f"sudo refuses: {_reason(said, code).rstrip('.')}: log in as root")

    def run(
        self, script: str, *values: str, data: Path | None = None, timeout_s: float = 300
    ) -> str:
        """Run a script of sh as root, and return its output. It ends at the first error.

        Args:
            script: may call ``fail MESSAGE``, ``has PROGRAM``, and ``stack`` for this node.
            values: its ``$1``, ``$2`` and so on.
            data: a file for its standard input.
            timeout_s: after which the connection is closed.

        Raises:
            HostError: it failed; the message has the end of its error output.
        """
        whole = f"{_PRELUDE}set -- {shlex.join(values)}\n{script}"
        padding = " " * 8192 * self.has_password  # sudo-rs before 0.2.7 discards so much input
        head = (
            f"{self._password}\n{padding}\n{_MARK}\n{base64.b64encode(whole.encode()).decode()}\n"
        )
        command = f"{self._sudo} sh -c '{_READER}'"
        code, output, said = self._shell(command, head.encode(), data, timeout_s)
        if code:
            raise HostError(_reason(said, code))
        if f"{_MARK}\n" not in output:
            raise HostError("sudo or the login shell has not run the command: log in as root")
        return output.partition(f"{_MARK}\n")[2]

    def close(self) -> None:
        """End the connection, and with it all calls."""
        if process := self._connection:
            self._connection = None
            process.terminate()
            with process:
                pass

    def _target(self) -> list[str]:
        host, user, port = self.destination
        return [*(["-l", user] if user else []), *(["-p", str(port)] if port else []), "--", host]

    def _shell(
        self, command: str, head: bytes = b"", data: Path | None = None, timeout_s: float = 120
    ) -> tuple[int, str, str]:
        if self.destination == THIS_HOST:
            return self._call(["sh", "-c", command], head, data, timeout_s)
        # Without the connection ssh would make another, by other rules for host keys.
        shared = ("-S", f"{self._directory}/ssh", "-oControlMaster=no", "-oProxyCommand=false")
        done = self._call(
            ["ssh", *_ALWAYS, *shared, *self._target(), command], head, data, timeout_s
        )
        if done[0] == _SSH_FAILED:
            raise HostError("the connection was lost")
        return done

    def _call(
        self, command: list[str], head: bytes, data: Path | None, timeout_s: float
    ) -> tuple[int, str, str]:
        process = _start(command, errors=subprocess.PIPE)
        with ThreadPoolExecutor(3) as threads:
            threads.submit(_feed, process.stdin, head, data)
            output, said = (threads.submit(_read, one) for one in (process.stdout, process.stderr))
            try:
                process.wait(timeout_s)
            except BaseException as error:  # also Ctrl-C
                process.kill()
                process.wait()
                self.close()  # it has the pipes too
                if isinstance(error, subprocess.TimeoutExpired):
                    raise HostError(f"a step has not ended after {timeout_s:.0f} s") from None
                raise
        return process.returncode, output.result(), said.result()


def _start(command: list[str], *, errors: int) -> subprocess.Popen[bytes]:
    environment = {name: value for name, value in os.environ.items() if name != PASSWORD_VARIABLE}
    try:
        return subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=environment
        )
    except FileNotFoundError:
        raise HostError("ssh not found: install the OpenSSH client") from None


def _feed(pipe: IO[bytes] | None, head: bytes, data: Path | None) -> None:
    assert pipe is not None
    with contextlib.suppress(BrokenPipeError), pipe:  # the exit code says why
        pipe.write(head)
        if data is not None:
            with data.open("rb") as file:
                shutil.copyfileobj(file, pipe)


def _read(pipe: IO[bytes] | None) -> str:
    assert pipe is not None
    with pipe:
        return pipe.read(_MAX_OUTPUT_BYTES).decode(errors="replace")


def _login_error(logged: str, said: str) -> HostError:
    """Explain a failure from ssh's log, and from what a jump host's ssh has printed."""
    if "HOST IDENTIFICATION HAS CHANGED" in logged + said:
        place = re.search(r"Offending \S+ key in (\S+)", logged + said)
        return HostError(
            "the host key has changed: the connection may be intercepted. If the host was "
            f"reinstalled, remove its old key{f' at {place[1]}' if place else ''}"
        )
    lines = [line for line in logged.splitlines() if not line.startswith(("debug", "OpenSSH_"))]
    is_logged = lines and "UNKNOWN" not in lines[-1] and "\nAuthenticated to" not in logged
    reason = _reason("\n".join(lines) if is_logged else said, _SSH_FAILED)
    kind = LoginRefused if "Permission denied" in reason else HostError
    return kind(f"cannot log in: {reason.removeprefix('ssh: ')}")


def _reason(said: str, code: int) -> str:
    """The lines of error output that call themselves errors, else the last."""
    lines = [line.strip() for line in said.splitlines() if line.strip()]
    errors = [line.split(": ", 1)[1] for line in lines if re.match(r"(error|E): .", line)]
    return "; ".join(errors or lines[-1:])[:_MAX_REASON] or f"exit code {code}"

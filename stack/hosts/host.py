"""Runs scripts as root on one host, through a single connection of the system's ssh.

Scripts, their values and sudo's password travel on standard input, so that they appear in no
command line. This module limits the size of a host's output, but does not escape it: the code that
shows it has to do that. `stack.hosts.fleet` works on many hosts at once.

This module matches text of ssh and sudo.
"""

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
from typing import IO, Final, NamedTuple

from stack.engine.ssh import CONNECT_TIMEOUT_S, ssh_advice
from stack.errors import StackError
from stack.hosts.destination import THIS_HOST, Destination

PASSWORD_VARIABLE: Final = "STACK_SUDO_PASSWORD"  # noqa: S105 - its name

_MARK: Final = "=stackyard="
"""Marks where our data begins: after a password that sudo has not read, or after a login banner."""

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
MAX_OUTPUT_BYTES: Final = 4 << 20
_MAX_REASON: Final = 400  # characters
_SSH_FAILED: Final = 255
_NOT_FOUND: Final = 127
_CHUNK_BYTES: Final = 64 * 1024
_PIPES: Final = 3  # standard input, output and error each need a thread

_SETTINGS_TIMEOUT_S: Final = 60
"""For ``ssh -G``, which connects to nothing, but may run commands of the user's configuration."""

_COMMAND_TIMEOUT_S: Final = 120
"""For the short commands that find out how to become root; sudo may ask a slow directory."""

_SCRIPT_TIMEOUT_S: Final = 300
"""The default for scripts; those that install or copy something pass a longer time."""

_SUDO_PADDING: Final = " " * 8192
"""Follows the password, because sudo-rs before 0.2.7 discards this much of its input."""


class Finished(NamedTuple):
    """The result of a command."""

    code: int
    output: str
    errors: str


class HostError(StackError):
    """A host cannot be reached, does not suit, or a step has failed there; one line says why."""


class LoginRefused(HostError):
    """The host has accepted no key; ssh might get in if it may ask the user."""


class ConnectionLost(HostError):
    """The connection has ended; a script that was sent may have run, or may still run."""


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
        self._may_ask = False
        self._sudo = ""
        self._password = ""

    @property
    def has_password(self) -> bool:
        """Whether sudo needs a password."""
        return bool(self._password)

    def typed_command(self, script: str) -> str:
        """Return the line with which the user runs a script of sh on the host, as root."""
        words = ["ssh"]
        if self._sudo:
            words.append("-t")  # for the password
            script = shlex.join(["sudo", "sh", "-c", script])
        if self.destination.port:
            words += ["-p", str(self.destination.port)]
        login = "@".join(filter(None, (self.destination.user, self.destination.host)))
        needs_escapes = re.search(r'["$`\\!]', script)
        quoted = shlex.quote(script) if needs_escapes else f'"{script}"'
        return f"{shlex.join([*words, login])} {quoted}"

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
        self._may_ask = may_ask
        (self._directory / "ssh").unlink(missing_ok=True)  # of a connection that was lost
        log = self._directory / "log"  # apart from banners, which the host writes
        log.write_text("")
        settings = self._call(["ssh", "-G", *self._target()], b"", None, _SETTINGS_TIMEOUT_S).output
        is_strict = "\nstricthostkeychecking true\n" in settings
        options = (
            "-M",  # later commands share this connection, through the socket of -S
            "-S",
            f"{self._directory}/ssh",
            "-oControlPersist=no",
            "-E",
            str(log),
            "-oLogLevel=DEBUG1",
            f"-oStrictHostKeyChecking={'True' if is_strict else 'accept-new'}",
            f"-oConnectTimeout={CONNECT_TIMEOUT_S}",
            f"-oBatchMode={not may_ask}",
            "-oServerAliveInterval=5",
            "-oServerAliveCountMax=4",
        )
        # `cat` ends when its input does, so the connection ends with this process.
        command = ["ssh", *_ALWAYS, *options, *self._target(), f"echo '{_MARK}'; exec cat"]
        self._connection = process = _start(command, errors=subprocess.STDOUT)
        assert process.stdout is not None
        printed = b""
        while _MARK.encode() not in printed and len(printed) < MAX_OUTPUT_BYTES:
            if not (more := os.read(process.stdout.fileno(), _CHUNK_BYTES)):
                break
            printed += more
        logged = log.read_text(errors="replace")
        key = re.search(r"^debug1: Server host key: (.*)", logged, re.MULTILINE)
        if key and "\nWarning: Permanently added" in logged:
            self.say(f"new host key, kept from now on: {key[1]}")
        if _MARK.encode() not in printed:
            raise _login_error(logged, printed.decode(errors="replace"))

    def reconnect(self) -> None:
        """Log in again if the connection was lost, as by a reboot of the host or of a jump host.

        A connection that `close` has ended stays closed.

        Raises:
            HostError: that failed.
        """
        if self._connection is not None and self._connection.poll() is not None:
            self.connect(may_ask=self._may_ask)

    def needs_password(self) -> bool:
        """Find out how to become root; return whether `use_password` has to follow.

        Raises:
            HostError: the user is not root, and there is no sudo.
        """
        lines = self._shell("""sh -c 'echo; echo $SSH_CONNECTION; id -u'""").output.splitlines()
        # A login script may print anything before these two lines, or keep them from being printed.
        *_, connection, user_id = ["", "", *lines]
        fields = connection.split()  # the client's address and port, then the server's
        self.reached_at = fields[2] if len(fields) > 2 else ""
        if user_id == "0":
            return False
        self._sudo = f"{_SUDO} -n"
        code = self._shell(f"{self._sudo} true").code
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
        code, _, errors = self._shell(f"{self._sudo} true", f"{password}\n".encode())
        if code and re.search(r"(Sorry|Authentication failed), try again", errors):
            raise HostError(
                "sudo: wrong password"
                if password
                else f"sudo needs a password: use a terminal, or set {PASSWORD_VARIABLE}"
            )
        if code:
            raise HostError(f"sudo refuses: {_reason(errors, code).rstrip('.')}: log in as root")

    def run(
        self,
        script: str,
        *values: str,
        data: Path | None = None,
        timeout_s: float = _SCRIPT_TIMEOUT_S,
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
        encoded = base64.b64encode(whole.encode()).decode()
        padding = _SUDO_PADDING if self.has_password else ""
        # `_READER` skips its input up to the mark, and runs the next line, which reads the rest.
        head = f"{self._password}\n{padding}\n{_MARK}\n{encoded}\n"
        command = f"{self._sudo} sh -c '{_READER}'"
        code, output, errors = self._shell(command, head.encode(), data, timeout_s)
        if code:
            raise HostError(_reason(errors, code))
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
        """Return the arguments of ssh that name the user, port and host."""
        arguments = []
        if self.destination.user:
            arguments += ["-l", self.destination.user]
        if self.destination.port:
            arguments += ["-p", str(self.destination.port)]
        return [*arguments, "--", self.destination.host]

    def _shell(
        self,
        command: str,
        head: bytes = b"",
        data: Path | None = None,
        timeout_s: float = _COMMAND_TIMEOUT_S,
    ) -> Finished:
        """Run a command line on the host, as the user who has logged in."""
        if self.destination == THIS_HOST:
            return self._call(["sh", "-c", command], head, data, timeout_s)
        # ProxyCommand=false keeps ssh from making a new connection if the shared one is lost, as
        # that would follow other rules for host keys.
        shared = ("-S", f"{self._directory}/ssh", "-oControlMaster=no", "-oProxyCommand=false")
        done = self._call(
            ["ssh", *_ALWAYS, *shared, *self._target(), command], head, data, timeout_s
        )
        if done.code == _SSH_FAILED:
            raise ConnectionLost("the connection was lost")
        return done

    def _call(
        self, command: list[str], head: bytes, data: Path | None, timeout_s: float
    ) -> Finished:
        """Run a local program, whose input is `head` and then the content of the file `data`."""
        process = _start(command, errors=subprocess.PIPE)
        with ThreadPoolExecutor(_PIPES) as threads:
            threads.submit(_feed, process.stdin, head, data)
            output = threads.submit(_read, process.stdout)
            errors = threads.submit(_read, process.stderr)
            try:
                process.wait(timeout_s)
            except BaseException as error:  # also Ctrl-C
                process.kill()
                process.wait()
                self.close()  # the shared connection holds the pipes open too
                if isinstance(error, subprocess.TimeoutExpired):
                    raise HostError(f"a step has not ended after {timeout_s:.0f} s") from None
                raise
        return Finished(process.returncode, output.result(), errors.result())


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
        return pipe.read(MAX_OUTPUT_BYTES).decode(errors="replace")


def _login_error(logged: str, printed: str) -> HostError:
    """Explain a failure from ssh's log, and from what a jump host's ssh has printed."""
    if "HOST IDENTIFICATION HAS CHANGED" in logged + printed:
        place = re.search(r"Offending \S+ key in (\S+)", logged + printed)
        return HostError(
            "the host key has changed: the connection may be intercepted. If the host was "
            f"reinstalled, remove its old key{f' at {place[1]}' if place else ''}"
        )
    lines = [line for line in logged.splitlines() if not line.startswith(("debug", "OpenSSH_"))]
    is_logged = lines and "UNKNOWN" not in lines[-1] and "\nAuthenticated to" not in logged
    reason = _reason("\n".join(lines) if is_logged else printed, _SSH_FAILED)
    kind = LoginRefused if "Permission denied" in reason else HostError
    return kind(f"cannot log in: {reason.removeprefix('ssh: ')}{ssh_advice(reason)}")


def _reason(output: str, code: int) -> str:
    """Return the lines of error output that begin with "error:" or "E:", else the last line."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [line.split(": ", 1)[1] for line in lines if re.match(r"(error|E): .", line)]
    return "; ".join(errors or lines[-1:])[:_MAX_REASON] or f"exit code {code}"

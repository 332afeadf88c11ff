"""Connects to the API on another host through SSH, like Docker's client.

This module matches text of ssh.

It runs the ``ssh`` program, which knows the user's keys, agents, jump hosts and known hosts. On the
other host, ssh starts ``stack system dial-stdio`` (`stack.engine.dial`), which connects to the API.
Connections share one login, which ssh keeps open for a while for the commands that follow.
"""

import errno
import hashlib
import os
import shlex
import socket
import subprocess
import tempfile
import threading
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import IO, Any, Final

from stack.engine.endpoint import Endpoint

CONNECT_TIMEOUT_S: Final = 30
_END_S: Final = 5.0
_MAX_MESSAGE: Final = 2000  # characters
_NOT_FOUND: Final = 127  # exit code of shells
_SSH_FAILED: Final = 255
_SESSIONS_PER_LOGIN: Final = 10  # sshd's default for MaxSessions
_SOCKET_NAME_LENGTH: Final = 32  # a whole digest would make the path too long for some systems
_DEFAULTS: Final = {
    "controlmaster false": "-oControlMaster=auto",
    "controlpersist no": "-oControlPersist=30",  # `ufw limit` counts the logins of 30 seconds
    "serveraliveinterval 0": "-oServerAliveInterval=5",
}
"""Options for what ``ssh -G`` shows as not configured."""

_STACK_OR_DOCKER: Final = 'exec "$(command -v stack || echo docker)" "$@"'
"""Reaches Docker's own socket also on a host that is no node, such as a manager of a Swarm."""

_CHECK_THE_HOST: Final = "check that the host is up, and that firewalls let SSH through"
_ADVICE: Final = {
    "Permission denied": "check the user's name, and add your key to the host with ssh-copy-id",
    "Could not resolve hostname": "check the host's name",
    "Connection refused": "check the address and the port, and that sshd runs there",
    "timed out": _CHECK_THE_HOST,
    "No route to host": _CHECK_THE_HOST,
}

_starting = threading.Lock()
_sessions: dict[int, subprocess.Popen[bytes]] = {}  # by a number that is used again


class SshError(OSError):
    """The SSH connection failed; `strerror` has the reason."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.ECONNRESET, reason)


def ssh_command(endpoint: Endpoint, *options: str) -> list[str]:
    """The command that connects its standard input and output to the API."""
    arguments = ["system", "dial-stdio"]
    if endpoint.path:
        arguments = ["-H", f"unix://{endpoint.path}", *arguments]
    remote = [endpoint.program, *arguments]
    if endpoint.program == "stack" and endpoint.path.endswith("/docker.sock"):
        remote = ["sh", "-c", _STACK_OR_DOCKER, "sh", *arguments]
    return [*login_command(endpoint, *options), shlex.join(remote)]


def login_command(endpoint: Endpoint, *options: str) -> list[str]:
    """The command that logs in to the endpoint's host; the remote command follows it."""
    timeout_s = endpoint.connect_timeout_s or CONNECT_TIMEOUT_S
    command = ["ssh", *options, f"-oConnectTimeout={timeout_s}", "-T"]
    if endpoint.user:
        command += ["-l", endpoint.user]
    if endpoint.port:
        command += ["-p", str(endpoint.port)]
    return [*command, "--", endpoint.address]


def real_host(endpoint: Endpoint) -> str:
    """Return the name or address that ssh's configuration has for a host, which may be an alias."""
    with suppress(OSError):  # without ssh, there are no aliases
        for line in _output(login_command(endpoint, "-G")).splitlines():
            key, _, value = line.partition(" ")
            if key == "hostname":
                return value
    return endpoint.address


def accept_new_host_key(endpoint: Endpoint) -> str:
    """Keep the key of an unknown host, unless ssh's configuration says what to do with such keys.

    Returns ssh's sentence about a key that it has added, or "". A changed key is not accepted. That
    and all other failures are left to the connection that follows.
    """
    if "\nstricthostkeychecking ask\n" not in _output(ssh_command(endpoint, "-G")):
        return ""
    options = (
        "-oStrictHostKeyChecking=accept-new",
        "-oBatchMode=yes",
        "-oControlPath=none",
    )
    command = [*login_command(endpoint, *options), "true"]
    done = subprocess.run(command, input=b"", capture_output=True, check=False)
    lines = done.stderr.decode(errors="replace").splitlines()
    return next((line for line in lines if line.startswith("Warning: Permanently added ")), "")


def ssh_advice(output: str) -> str:
    """Return what helps after an error of ssh, as the end of a message; "" if that is not known."""
    return next((f" ({advice})" for sign, advice in _ADVICE.items() if sign in output), "")


class SshSocket(socket.socket):
    """A socket to the API on another host; its errors have the error output of ssh."""

    def __init__(self, endpoint: Endpoint) -> None:
        """Start ssh, or raise `SshError`. Other errors are raised when the socket is used."""
        mine, theirs = socket.socketpair()
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - `close` closes it
        self._host = endpoint.address
        self._program = endpoint.program
        with mine, theirs:
            try:
                self._process = _start_session(endpoint, theirs.fileno(), self._errors)
            except OSError as error:
                self._errors.close()
                if isinstance(error, FileNotFoundError):
                    raise SshError("ssh not found: install the OpenSSH client") from None
                raise SshError(f"cannot start ssh: {error.strerror}") from None
            super().__init__(mine.family, mine.type, mine.proto, mine.detach())

    def recv(self, bufsize: int, flags: int = 0, /) -> bytes:
        """Like `socket.recv`, but the end of the stream is an error if the process failed.

        Raises:
            SshError: the process failed.
        """
        try:
            data = super().recv(bufsize, flags)
        except ConnectionError:
            data = b""
        if not data and bufsize:
            self._check_end()
        return data

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        """Like `socket.sendall`.

        Raises:
            SshError: the process has ended.
        """
        try:
            super().sendall(data, flags)
        except ConnectionError:
            self._check_end()
            raise SshError("ssh closed the connection without a response") from None

    def close(self) -> None:
        """Close the socket. ssh ends by itself, which takes a round trip that nobody waits for."""
        super().close()
        self._errors.close()

    def _check_end(self) -> None:
        try:
            code = self._process.wait(_END_S)
        except subprocess.TimeoutExpired:
            return  # only its output is closed
        if code == 0:
            return
        self._errors.seek(0)
        text = self._errors.read().decode(errors="replace").strip()
        output = f": {text[-_MAX_MESSAGE:]}" if text else ""
        if code == _NOT_FOUND:
            raise SshError(
                f"command {self._program} not found on {self._host}: it must be in the PATH of a "
                f"login without a terminal{output}"
            )
        if code == _SSH_FAILED:
            raise SshError(f"ssh failed{output or ': the connection was lost'}{ssh_advice(text)}")
        raise SshError(
            f"{self._program} system dial-stdio on {self._host} failed with code {code}{output}"
        )


def _start_session(endpoint: Endpoint, peer: int, errors: IO[bytes]) -> subprocess.Popen[bytes]:
    """Start ssh with the socket `peer` as its input and output.

    sshd limits the sessions of a login. So each session takes the lowest number that no running one
    has, and every `_SESSIONS_PER_LOGIN` numbers share a login.
    """
    with _starting:
        number = next(n for n in count() if n not in _sessions or _sessions[n].poll() is not None)
        login, session = divmod(number, _SESSIONS_PER_LOGIN)
        command = ssh_command(endpoint, *_sharing(endpoint, login))
        if login > 0 and session == 0:  # complete a further login before other threads use it
            _output(command)
        _sessions[number] = subprocess.Popen(command, stdin=peer, stdout=peer, stderr=errors)
        return _sessions[number]


def _sharing(endpoint: Endpoint, login: int) -> list[str]:
    """Return the options that let connections with the same settings and agent share a login."""
    settings = _output(ssh_command(endpoint, "-G", "-oConnectTimeout=1"))  # the first value counts
    options = [_DEFAULTS[line] for line in settings.splitlines() if line in _DEFAULTS]
    key = ascii([settings, login, os.environ.get("SSH_AUTH_SOCK"), os.environ.get("HOME")])
    directory = Path(f"/tmp/stackyard-ssh-{os.geteuid()}")  # noqa: S108 - paths of sockets are short
    with suppress(OSError):  # without a private directory each connection logs in
        directory.mkdir(mode=0o700, exist_ok=True)
        found = directory.lstat()
        is_private = found.st_uid == os.geteuid() and not found.st_mode & 0o77
        if is_private and "\ncontrolpath " not in settings:
            name = hashlib.sha256(key.encode()).hexdigest()[:_SOCKET_NAME_LENGTH]
            options.append(f"-S{directory}/{name}")
    return options


def _output(command: list[str]) -> str:
    null = subprocess.DEVNULL
    done = subprocess.run(command, stdin=null, stdout=subprocess.PIPE, stderr=null, check=False)
    return os.fsdecode(done.stdout)

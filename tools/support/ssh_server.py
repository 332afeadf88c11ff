"""An OpenSSH server that accepts one key, and a client's settings for it."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.support.free_port import free_port

READY_S = 60.0

# sshd needs /run/sshd, and records logins in /var/log: neither is to be the machine's.
_OWN_DIRECTORIES = """
for place in /run /var/log; do mount -t tmpfs -o mode=755 tmpfs $place; done
mkdir -m 755 /run/sshd
exec "$@"
"""


@contextmanager
def ssh_server(
    directory: Path,
    environment: Mapping[str, str],
    address: str = "127.0.0.1",
    prefix: Sequence[str] = (),
) -> Iterator[str]:
    """Serve logins of root as long as the context is open.

    Args:
        directory: for keys, settings and the server's log, `sshd.log`. What `bin/ssh` in it is, takes
            the right key and none of the user's own settings.
        environment: of every login.
        address: on which the server listens.
        prefix: a command that runs the server in the network namespace of that address.

    Yields:
        The endpoint as -H takes it.
    """
    directory.mkdir(mode=0o700)
    for name in ("host_key", "key", "other_key"):
        make = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(directory / name)]
        subprocess.run(make, check=True)
    (directory / "authorized").write_text((directory / "key.pub").read_text())
    port = free_port()
    _write_server_settings(directory, address, port, {"HOME": str(directory), **environment})
    _write_client(directory, address, port)
    sshd = subprocess.check_output(["sh", "-c", "command -v sshd"], text=True).strip()
    log = directory / "sshd.log"
    command = ["unshare", "--mount", "--propagation", "slave", "sh", "-ec", _OWN_DIRECTORIES, "sh"]
    command += [sshd, "-D", "-f", str(directory / "sshd_config"), "-E", str(log)]
    with subprocess.Popen([*prefix, *command]) as server:
        try:
            limit = time.monotonic() + READY_S
            while "Server listening" not in (log.read_text() if log.exists() else ""):
                assert server.poll() is None, log.read_text()
                assert time.monotonic() < limit, log.read_text()
                time.sleep(0.05)
            yield f"ssh://root@{address}:{port}"
        finally:
            for login in _logins_of(server.pid):  # clients keep theirs open for a while
                with suppress(ProcessLookupError):
                    os.kill(login, signal.SIGTERM)
            server.terminate()


def _logins_of(server: int) -> list[int]:
    """Return the child processes of an sshd."""
    found = subprocess.run(["pgrep", "-P", str(server)], capture_output=True, check=False)
    return [int(pid) for pid in found.stdout.split()]


def _write_server_settings(
    directory: Path, address: str, port: int, environment: Mapping[str, str]
) -> None:
    variables = " ".join(f"{name}={value}" for name, value in environment.items())
    lines = (
        f"Port {port}",
        f"ListenAddress {address}",
        f"HostKey {directory / 'host_key'}",
        f"AuthorizedKeysFile {directory / 'authorized'}",
        "PidFile none",
        "Subsystem sftp internal-sftp",
        "UsePAM no",
        "StrictModes no",
        "PasswordAuthentication no",
        "KbdInteractiveAuthentication no",
        "PermitRootLogin prohibit-password",
        f"SetEnv {variables}",
    )
    (directory / "sshd_config").write_text("\n".join([*lines, ""]))


def _write_client(directory: Path, address: str, port: int) -> None:
    host_key = " ".join((directory / "host_key.pub").read_text().split()[:2])
    (directory / "known_hosts").write_text(f"[{address}]:{port} {host_key}\n")
    lines = (
        f"IdentityFile {directory / 'key'}",
        "IdentitiesOnly yes",
        "IdentityAgent none",
        f"UserKnownHostsFile {directory / 'known_hosts'}",
        "StrictHostKeyChecking yes",
        "BatchMode yes",
    )
    (directory / "ssh_config").write_text("\n".join([*lines, ""]))
    (directory / "bin").mkdir()
    client = directory / "bin" / "ssh"
    client.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F "{directory / "ssh_config"}" "$@"\n')
    client.chmod(0o755)

"""A registry on a host of the lab."""

import contextlib
import json
import secrets
import subprocess
import time
import urllib.error
from pathlib import Path

from tools.lab.host import NETNS, LabError, run
from tools.lab.lab import Lab
from tools.lab.programs import tool

PORT = 5000
USER = "alice"
_LIMIT_S = 30
_ASK = """
import sys, urllib.request as u, urllib.error as e
try:
    print(u.urlopen(sys.argv[1], timeout=3).status, end="")
except e.HTTPError as error:
    print(error.code, end="")
"""


class Registry:
    """Debian's docker-registry with one account; `start` and `stop` keep what it holds.

    One that `is_public` asks nobody for a password.
    """

    def __init__(self, lab: Lab, host: int, directory: Path, *, is_public: bool = False) -> None:
        self._program = tool("docker-registry") / "usr/bin/docker-registry"
        self._lab = lab
        self._host = host
        self.address = f"{lab.host(host).address}:{PORT}"
        self._config = directory / "registry.json"
        self._accounts = directory / "htpasswd"
        self.change_password()
        settings = {
            "version": "0.1",
            "log": {"level": "error"},
            "storage": {"filesystem": {"rootdirectory": str(directory / "registry")}},
            "http": {"addr": f"{self.address}"},
            "auth": {"htpasswd": {"realm": "lab", "path": str(self._accounts)}},
        }
        if is_public:
            del settings["auth"]
        self._config.write_text(json.dumps(settings))
        self._process: subprocess.Popen[bytes] | None = None

    def change_password(self) -> None:
        """Let all logins expire; the registry reads its accounts again by itself."""
        self.password = secrets.token_urlsafe(24)
        self._accounts.write_text(f"{USER}:{_bcrypt(self.password)}\n")

    def start(self) -> None:
        """Start it and wait until it answers."""
        # of the host only its network: so the process is this program's child, and ends with a signal
        network = NETNS / self._lab.host(self._host).label
        command = ["nsenter", f"--net={network}", self._program, "serve", self._config]
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        url = f"http://{self.address}/v2/"
        deadline = time.monotonic() + _LIMIT_S
        while time.monotonic() < deadline:
            with contextlib.suppress(LabError, urllib.error.URLError):
                if self._lab.enter(self._host, "python3", "-c", _ASK, url).stdout:
                    return
            time.sleep(0.1)
        raise LabError(f"the registry at {self.address} does not answer")

    def stop(self) -> None:
        """End it, if it runs."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(_LIMIT_S)
            self._process = None


def _bcrypt(password: str) -> str:
    """Hash a password as `htpasswd -B` does; every Debian has perl, and libcrypt behind it."""
    salt = "$2y$05$" + secrets.token_hex(11)
    return run("perl", "-e", "print crypt($ARGV[0], $ARGV[1])", "--", password, salt).stdout

"""The hosts that all steps work on: a laptop, an ordinary host h1, and the real server h2."""

import json
import shlex
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from tools.lab.cluster import wait_for
from tools.lab.host import LabError, environment
from tools.lab.lab import Lab
from tools.lab.real_server import PATIENCE_S, RealServer
from tools.lab.ssh_hosts import SshHosts

PEER: Final = 1
SERVER: Final = 2
DEPLOY: Final = f"stack deploy --resolve-image never --timeout {PATIENCE_S}"
_SETTLING_S: Final = 600
"""A server that has booted runs its containers within this time."""
_STACKD: Final = "unix:///run/stackyard/stackd.sock"
_POLL_S: Final = 3


class Site:
    """It remembers nothing, so that a step can be repeated in a lab that was kept."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.hosts = SshHosts(lab, with_engine=[PEER])
        self.server = RealServer(self.hosts, SERVER)
        self.directory = self.hosts.home / "shop"

    def type(
        self, command: str, *, check: bool = True, on_line: Callable[[str], None] | None = None
    ) -> str:
        """Type a command in the project's directory; show and return both of its streams."""
        print(f"{time.strftime('%T')} $ {command}", flush=True)
        script = f"cd {shlex.quote(str(self.directory))}; exec 2>&1 </dev/null; {command}"
        argv = self.hosts.argv_on_laptop("timeout", str(2 * PATIENCE_S), "sh", "-ec", script)
        lines = []
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=environment()) as typed:
            assert typed.stdout
            try:
                for line in typed.stdout:
                    print(line, end="", flush=True)
                    lines.append(line)
                    if on_line:
                        on_line(line)
                typed.wait()
            finally:
                typed.terminate()
        if check and typed.returncode:
            raise LabError(f"{command} ended with exit code {typed.returncode}")
        return "".join(lines)

    def on_laptop(self, script: str) -> str:
        """Return the output of a script on the laptop, which must succeed."""
        done = self.hosts.on_laptop("sh", "-ec", script)
        if done.returncode:
            raise LabError(f"{script}: exit code {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def query(self, command: str) -> Any:
        """Return the JSON that a command prints on the laptop."""
        return json.loads(self.on_laptop(command))

    def in_container(self, host: int, service: str, script: str) -> str:
        """Return the output of a script in a host's container of a service."""
        container = f"docker ps -q -f label=com.docker.swarm.service.name={service} | head -n 1"
        command = f'docker -H {_STACKD} exec "$({container})" sh -ec {shlex.quote(script)}'
        run = self.server.run if host == SERVER else partial(self.hosts.run, host)
        return run(command)

    def get(self, *, through: int, served_by: int, path: str = "") -> str:
        """Request a page of one host's web server at the published port of any host."""
        url = f"http://{self.lab.host(through).address}:808{served_by}/{path}"
        return self.on_laptop(f"curl -fsS -m 60 --noproxy '*' {url}")


def expect(what: str, found: object, wanted: object) -> None:
    """Raise `LabError` unless two values are equal."""
    if found != wanted:
        raise LabError(f"{what}: found {found!r:.3000}, but expected {wanted!r:.300}")


def eventually(what: str, look: Callable[[], object]) -> None:
    """Wait until `look` returns something true, without keeping the server busy."""
    wait_for(what, look, limit_s=_SETTLING_S, pause_s=_POLL_S)

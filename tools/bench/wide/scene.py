"""What the cases of `scripts/bench/wide` have in common.

A *scene* is a project that is deployed at some size. A *case* is a command that is timed in it,
beside the command of the *peer*: Docker's client against the Swarm, or a plain tool.
"""

import json
import random
import string
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import quote

from tools.bench.compared_clusters import until
from tools.bench.wide.site import ACCESSES, MANAGER, SWARM, WORKER, Client, Sample, Site
from tools.lab.distant_hosts import Meter
from tools.lab.engine import call

DEPLOY = "stack deploy --stable 0"
UNWATCHED = {"update_config": {"monitor": "1ms"}}
"""With both, a release ends when its tasks run. By default it watches them for five seconds more."""

DOCKER_DEPLOY = "docker stack deploy --detach=true -c compose.yaml $STACK"


@dataclass(frozen=True)
class Case:
    """A command, as a script of sh that runs in the project's directory.

    Attributes:
        peer: the peer's script, if it has one. Both may use `Scene.variables` and $SERVER.
        is_change: `Scene.change` comes before each run.
        is_for_people: a deploy token may not do it, so the token is a personal one.
    """

    name: str
    ours: str
    peer: str = ""
    is_change: bool = False
    is_for_people: bool = False


class Scene:
    """A project on the laptop, once for Stackyard and once for the peer.

    Attributes:
        usual: its usual size, in `unit`.
    """

    usual: ClassVar[int]
    unit: ClassVar[str]
    cases: ClassVar[tuple[Case, ...]]

    def __init__(self, site: Site, size: int, rng: random.Random) -> None:
        self.site = site
        self.size = size
        self.rng = rng
        self.stack = f"wide{self.word()}"

    def set_up(self, *, is_peer: bool) -> None:
        """Write the project and deploy it, while the link has no delay."""

    def change(self, *, is_peer: bool) -> None:
        """Make the edit that a case then releases."""

    def settle(self, *, is_peer: bool) -> None:
        """Wait until the cluster has finished what a command has begun."""

    def measure(self, meter: Meter, client: Client, case: Case, *, is_peer: bool) -> Sample:
        """Run a case once."""
        if case.is_change:
            self.change(is_peer=is_peer)
        script = self.script(case.peer if is_peer else case.ours)
        sample = self.site.measure(meter, client, self.directory(is_peer=is_peer), script)
        self.settle(is_peer=is_peer)
        return sample

    def tear_down(self, *, is_peer: bool) -> None:
        """Remove what `set_up` has deployed."""
        if not self.services(is_peer=is_peer):
            return
        self.run("docker stack rm $STACK" if is_peer else "stack down -v --yes", is_peer=is_peer)
        hosts = (SWARM,) if is_peer else (MANAGER, WORKER)
        listing = f"/containers/json?filters={self._of_stack()}"
        until(
            lambda: not any(self.site.lab.engine(host, "GET", listing) for host in hosts),
            "the containers are gone",
        )

    def variables(self) -> dict[str, str]:
        """Return the variables that the scripts use; CONTAINER is that of the peer's service `app`."""
        variables = {"STACK": self.stack}
        named = quote(json.dumps({"name": [f"{self.stack}_app"]}))
        for container in self.site.lab.engine(SWARM, "GET", f"/containers/json?filters={named}"):
            variables["CONTAINER"] = container["Id"]
        return variables

    def script(self, text: str) -> str:
        """Return a script with the scene's variables before it."""
        return "".join(f"{name}={value}; " for name, value in self.variables().items()) + text

    def directory(self, *, is_peer: bool) -> Path:
        """Return the project's directory, which has the name of the stack."""
        directory = self.site.projects / ("peer" if is_peer else "ours") / self.stack
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    def run(self, text: str, *, is_peer: bool) -> str:
        """Run a script in the project's directory with the login over SSH, without measuring it."""
        clients = self.site.peers if is_peer else self.site.ours
        return self.site.run(clients["ssh"], self.directory(is_peer=is_peer), self.script(text))

    def run_with_each_access(self, text: str, *, is_peer: bool) -> None:
        """Run a script as each user whose commands are timed, as each has a cache of its own."""
        clients = self.site.peers if is_peer else self.site.ours
        for access in ACCESSES:
            self.site.run(clients[access], self.directory(is_peer=is_peer), self.script(text))

    def write_compose_file(self, model: Mapping[str, Any], *, is_peer: bool) -> None:
        """Write the project's compose file as JSON, which is YAML."""
        (self.directory(is_peer=is_peer) / "compose.yaml").write_text(json.dumps(model, indent=1))

    def services(self, *, is_peer: bool) -> list[dict[str, Any]]:
        """Return the stack's services."""
        return self._listed("services", is_peer=is_peer)

    def wait_for_tasks(
        self, count: int, is_wanted: Callable[[dict[str, Any]], bool] = bool, *, is_peer: bool
    ) -> None:
        """Wait until so many of the stack's running tasks are wanted ones."""

        def are_running() -> bool:
            tasks = self._listed("tasks", is_peer=is_peer)
            running = [task for task in tasks if task["Status"]["State"] == "running"]
            return sum(map(is_wanted, running)) == count

        until(are_running, f"{count} tasks of {self.stack} run", look_s=0.3)

    def word(self) -> str:
        """Return a new word of lower-case letters."""
        return "".join(self.rng.choices(string.ascii_lowercase, k=self.rng.randint(6, 10)))

    def _listed(self, kind: str, *, is_peer: bool) -> list[dict[str, Any]]:
        lab = self.site.lab
        socket = lab.host(SWARM).engine_socket if is_peer else lab.host(MANAGER).stackd_socket
        listed: list[dict[str, Any]] = call(socket, "GET", f"/{kind}?filters={self._of_stack()}")
        return listed

    def _of_stack(self) -> str:
        return quote(json.dumps({"label": [f"com.docker.stack.namespace={self.stack}"]}))

"""The scenes of `scripts/bench/wide` whose size is a number of services."""

import random
from typing import Any

from tools.bench.wide.first_page import open_first_page
from tools.bench.wide.scene import DEPLOY, DOCKER_DEPLOY, UNWATCHED, Case, Scene
from tools.bench.wide.site import Client, Sample, Site
from tools.lab.distant_hosts import Meter

LOG_LINES = 2000

_SESSION = "ssh -o ControlMaster=auto -S /run/bare-login $SERVER"
_ONE_REQUEST = (
    'if [ "$STACK_TOKEN" ]; then curl -sk https://${SERVER#*@}:2372/_ping; '
    rf"else printf 'GET /_ping HTTP/1.0\r\n\r\n' | {_SESSION} stack system dial-stdio; fi"
)
_FOLLOW = (
    "rm -f lines; mkfifo lines; stack logs -f --tail 1 >lines & "
    "head -n $SERVICES lines; kill $!; wait"
)
_DOCKER_LOGS = (
    "docker stack services -q $STACK | xargs -n 1 -P 8 docker service logs --tail 100 --no-resolve"
)


class Application(Scene):
    """Ten services that run. Each further one has a task that finds no node, to spare the machine.

    Every ten services share a network, a secret and a config, and one of them has a volume.
    """

    usual = 10
    unit = "services"
    cases = (
        Case("connection", _ONE_REQUEST),
        Case("ls", "stack ls", "docker stack ls"),
        Case("status", "stack status", "docker stack services $STACK"),
        Case("ps", "stack ps", "docker stack ps $STACK"),
        Case("diff", "EDITED=yes stack diff || [ $? = 10 ]"),
        Case("unchanged", "stack deploy --detach", DOCKER_DEPLOY),
        Case("variable", "stack deploy --detach", DOCKER_DEPLOY, is_change=True),
        Case("doctor", "stack cluster doctor || [ $? = 1 ]", is_for_people=True),
        Case("dashboard", "stack dashboard --no-browser", is_for_people=True),
    )

    def __init__(self, site: Site, size: int, rng: random.Random) -> None:
        super().__init__(site, size, rng)
        self._model: dict[str, Any] = {
            kind: {} for kind in ("services", "networks", "secrets", "configs", "volumes")
        }
        self._releases: dict[bool, str] = {}
        for first in range(0, size, self.usual):
            self._add_group(min(self.usual, size - first), is_placed=first == 0)

    def set_up(self, *, is_peer: bool) -> None:
        for name in (*self._model["secrets"], *self._model["configs"]):
            (self.directory(is_peer=is_peer) / name).write_text(f"{name}\n" * 20)
        self.change(is_peer=is_peer)
        self.run(DOCKER_DEPLOY if is_peer else "stack deploy --detach", is_peer=is_peer)
        self.wait_for_tasks(min(self.size, self.usual), is_peer=is_peer)
        if not is_peer:
            self.run(f"{_SESSION} true", is_peer=is_peer)

    def measure(self, meter: Meter, client: Client, case: Case, *, is_peer: bool) -> Sample:
        if case.name == "dashboard":
            return open_first_page(self.site, meter, client, case.ours)
        return super().measure(meter, client, case, is_peer=is_peer)

    def change(self, *, is_peer: bool) -> None:
        self._releases[is_peer] = self.word()
        first, *_ = self._model["services"].values()
        first["environment"] |= {"RELEASE": self._releases[is_peer], "EDITED": "${EDITED:-no}"}
        self.write_compose_file(self._model, is_peer=is_peer)

    def settle(self, *, is_peer: bool) -> None:
        variable = f"RELEASE={self._releases[is_peer]}"
        self.wait_for_tasks(
            1, lambda task: variable in task["Spec"]["ContainerSpec"]["Env"], is_peer=is_peer
        )

    def _add_group(self, count: int, *, is_placed: bool) -> None:
        network, secret, config, volume = (self.word() for _ in range(4))
        self._model["networks"][network] = {}
        self._model["secrets"][secret] = {"file": f"./{secret}"}
        self._model["configs"][config] = {"file": f"./{config}"}
        self._model["volumes"][volume] = {}
        for number in range(count):
            names = [self.word().upper() for _ in range(self.rng.randint(2, 12))]
            service: dict[str, Any] = {
                "image": self.site.image,
                "environment": {name: self.word() for name in names},
                "networks": [network],
            }
            if number % 3 == 0:
                service["secrets"] = [secret]
            if number % 4 == 1:
                service["configs"] = [config]
            if number == count - 1:
                service["volumes"] = [f"{volume}:/data"]
            if not is_placed:
                service["deploy"] = {"placement": {"constraints": ["node.hostname == none"]}}
            self._model["services"][self.word()] = service


class RunningApplication(Scene):
    """Services that all run, and have each written `LOG_LINES` lines.

    `follow` ends when it has the last line of each service, and `release` when the new task runs.
    """

    usual = 3
    unit = "services"
    cases = (
        Case("logs", "stack logs --tail 100", _DOCKER_LOGS),
        Case("follow", _FOLLOW),
        Case("exec", "stack exec app true", "docker exec $CONTAINER true"),
        Case("waiting", "stack deploy"),
        Case("release", DEPLOY, is_change=True),
    )

    def __init__(self, site: Site, size: int, rng: random.Random) -> None:
        super().__init__(site, size, rng)
        self._services: dict[str, Any] = {}
        for name in ("app", *(self.word() for _ in range(size - 1))):
            line = f"GET /{self.word()}/{self.word()} 200"
            script = f"for n in `seq {LOG_LINES}`; do echo {line} $$n; done"
            command = ["sh", "-c", f"{script}; trap 'exit 0' TERM; sleep 100000 & wait"]
            self._services[name] = {"image": site.image, "command": command, "deploy": UNWATCHED}

    def set_up(self, *, is_peer: bool) -> None:
        self.change(is_peer=is_peer)
        self.run(DOCKER_DEPLOY if is_peer else "stack deploy", is_peer=is_peer)
        self.wait_for_tasks(self.size, is_peer=is_peer)

    def change(self, *, is_peer: bool) -> None:
        self._services["app"]["environment"] = {"RELEASE": self.word()}
        self.write_compose_file({"services": self._services}, is_peer=is_peer)

    def variables(self) -> dict[str, str]:
        return super().variables() | {"SERVICES": str(self.size)}

"""The scenes of `scripts/bench/wide` whose size is a number of services."""

import random
from typing import Any

from tools.bench.wide.scene import Case, Scene
from tools.bench.wide.site import Site

DOCKER_DEPLOY = "docker stack deploy --detach=true -c compose.yaml $STACK"


class Application(Scene):
    """Ten services that run. Each further one has a task that finds no node, to spare the machine.

    Every ten services share a network, a secret and a config, and one of them has a volume.
    """

    usual = 10
    unit = "services"
    cases = (
        Case("ls", "stack ls", "docker stack ls"),
        Case("status", "stack status", "docker stack services $STACK"),
        Case("ps", "stack ps", "docker stack ps $STACK"),
        Case("diff", "EDITED=yes stack diff || [ $? = 10 ]"),
        Case("unchanged", "stack deploy --detach", DOCKER_DEPLOY),
        Case("variable", "stack deploy --detach", DOCKER_DEPLOY, is_change=True),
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

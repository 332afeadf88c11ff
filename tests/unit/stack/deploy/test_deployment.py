"""A whole deployment with a clock of its own."""

from pathlib import Path
from typing import Any

from stack.console.image_options import ImageOptions, StackPinning
from stack.deploy.deployment import Deployment, DeployOptions
from stack.deploy.options import StackOptions, WaitOptions
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.engine_server import Failure, serving
from tests.unit.stack.project import load_texts
from tests.unit.stack.stacks_server import StacksServer

LABELS = {"com.docker.stack.namespace": "shop"}


class SlowToFree(StacksServer):
    """Its network is in use until the lease has been prolonged."""

    is_leased = False
    is_prolonged = False

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if path.endswith("/lease") and method == "POST":
            self.is_prolonged = self.is_leased
            self.is_leased = True
        if method == "DELETE" and "/networks/" in path and not self.is_prolonged:
            raise Failure(403, "network is in use")
        return super().answer(method, path, query, body)


def test_the_lease_is_held_while_surplus_networks_are_removed(tmp_path: Path) -> None:
    server = SlowToFree()
    server.networks["n9"] = {"Id": "n9", "Name": "shop_old", "Labels": LABELS, "Scope": "swarm"}
    server.rollouts = [{"Revision": 5, "Former": 4, "State": "held"}]
    moment = [0.0]

    def sleep(seconds: float) -> None:
        moment[0] += seconds

    wanted = stack_spec(load_texts("services: {web: {image: i}}", stack="shop").compose)
    with serving(server, tmp_path) as host, EngineClient.at(host) as client:
        choices = DeployOptions(
            images=StackPinning(ImageOptions("never", with_login=False), client),
            waiting=WaitOptions(timeout_s=60, stable_s=0),
            stack=StackOptions(prune=True),
        )
        poller = Poller(now=lambda: moment[0], sleep=sleep)
        Deployment(client, wanted, lambda _: None, choices, poller).run()
    assert not server.networks

"""A stack is removed while leadership changes."""

from pathlib import Path
from typing import Any

from stack.deploy.poller import Poller
from stack.deploy.stopping.removal import remove_stack
from stack.engine.client import EngineClient
from tests.unit.stack.engine_server import EngineServer, Failure, serving

LABELS = {"com.docker.stack.namespace": "shop"}


class LosingItsLeader(EngineServer):
    """Without a leader for the first look at tasks that end, and for the first removal."""

    def __init__(self) -> None:
        super().__init__()
        self.left = {"GET tasks", "POST remove"}

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Any:
        request = f"{method} {path.rpartition('/')[2]}"
        if request in self.left and "label" not in query.get("filters", ""):
            self.left.remove(request)
            raise Failure(503, "the leader has changed", IsCutOff=True)
        return super().answer(method, path, query, body)


def test_the_removal_waits_for_a_new_leader(tmp_path: Path) -> None:
    server = LosingItsLeader()
    spec = {"Name": "shop_web", "Labels": LABELS}
    server.services["s1"] = {"ID": "s1", "Version": {"Index": 1}, "Spec": spec}
    server.tasks = [{"ID": "t1", "ServiceID": "s1", "Status": {"State": "running"}}]
    server.networks["n1"] = {"Id": "n1", "Name": "shop_front", "Labels": LABELS, "Scope": "swarm"}
    poller = Poller(now=lambda: 0.0, sleep=lambda _: None)
    with serving(server, tmp_path) as host, EngineClient.at(host) as client:
        assert remove_stack(client, "shop", timeout_s=9, report=lambda _: None, poller=poller)
    assert server.left == set()
    assert server.networks == {}

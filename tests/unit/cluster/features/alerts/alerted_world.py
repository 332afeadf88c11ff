"""A cluster whose doctor and alerter run in virtual time."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

from msgspec.structs import replace

from cluster.dispatcher.node_queries import Response
from cluster.features.alerts import leader
from cluster.features.alerts.findings import receiver_findings
from cluster.features.doctor.leader.queries import Doctor
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import NetworkDiagnosis, NodeDiagnosis, finding
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import VirtualClock
from tests.unit.cluster.dispatcher.peers import CLUSTER
from tools.support.builders import make_node, make_service, make_task

WEB = make_service("web")
CHAT = AlertReceiver(url="chat")


class World:
    """A real doctor and alerter, with nodes that report `firewall`, and receivers that record."""

    def __init__(self) -> None:
        self.sent, self.further, self.errors = [], [], {}
        self.firewall, self.queries, self.checks = (), 0, 0
        cluster = replace(CLUSTER, receivers={"chat": CHAT}, stored_format=3)
        self.store = MemoryStore(cluster, make_node("h1"), make_node("h2"), WEB)
        dispatcher = SimpleNamespace(queries=self, lagging=tuple)
        features = self.find, receiver_findings
        self.doctor = Doctor(self.store, dispatcher, VirtualClock(), str, features)

    def find(self, *_):
        self.checks += 1
        return self.further

    async def run(self, orders, *_, **__):
        self.queries += 1
        await asyncio.sleep(5)
        network = NetworkDiagnosis(firewall=self.firewall)
        content = NodeDiagnosis(asked_at=0, answered_at=0, network=network)
        ready = (one for one in orders if self.store.view().node(one).status.state == "ready")
        return dict.fromkeys(ready, Response(sent_at=0, received_at=0, content=content))

    async def send(self, receiver, message):
        if receiver.url not in self.errors:
            self.sent.append(message)
        return self.errors.get(receiver.url, "")

    def change(self, **members):
        self.store.put(replace(self.store.view().cluster, **members))

    def wait_for_node(self):
        self.store.put(make_task("t", WEB, state=TaskState.PENDING, error="no suitable node"))

    @asynccontextmanager
    async def term(self):
        async with asyncio.TaskGroup() as group:
            alerter = leader.Alerter(self.store, VirtualClock(), self.doctor.monitor())
            duty = group.create_task(alerter.run())
            yield
            duty.cancel()

    async def within(self, seconds):
        before = len(self.sent)
        await asyncio.sleep(seconds)
        return [(one["firing"], one["resolved"]) for one in self.sent[before:]]


def problems(texts, code="volumes.stale", severity="warning"):
    return [finding(severity, code, None, text, "").about(key=text) for text in texts]


def fail_services(world, stack, names):
    for name in names:
        service = make_service(f"{stack}_{name}")
        service = replace(service, spec=replace(service.spec, labels={NAMESPACE_LABEL: stack}))
        task = make_task(f"t{service.id}", service, state=TaskState.PENDING, error="no node")
        world.store.put(service, task)

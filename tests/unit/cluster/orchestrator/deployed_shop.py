"""A model with a deployed stack, and reports of its tasks."""

from msgspec.structs import replace

from cluster.locality.claims import observe
from cluster.model.meta import Meta
from cluster.model.stack import Stack, StackRevision
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import Dependency, Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import make_node, make_service

NEVER_STARTS = Behaviour(start_s=1e6)


def labels(*needs, port=0):
    http = (HttpRoute(name="shop.test", port=port),) if port else ()
    settings = Extensions(depends_on=dict.fromkeys(needs, Dependency()), http=http)
    return {"com.docker.stack.namespace": "shop", EXTENSION_LABEL: label_text(settings)}


def service(name, *needs, port=0, **more):
    return make_service(name, labels=labels(*needs, port=port), image=f"{name}:1", **more)


def deployed(*services, by_stack=True):
    specs = tuple(one.spec for one in services) if by_stack else ()
    revision = StackRevision(id="r", meta=Meta(), stack="shop", number=1, services=specs)
    stack = Stack(id="s", meta=Meta(), name="shop", revision=1)
    model = ClusterModel(make_node("a"), stack, revision, *services)
    model.run_for(600)
    return model


def report(model, tasks, **status):
    tx = Transaction(model.state, model.now)
    for task in tasks:
        stored = model.state.task(task.id)
        observe(tx, stored, replace(stored.status, **status))
    model.put(*(change.item for change in tx.changes))

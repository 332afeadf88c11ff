"""The leader's work for a deploy token grows with the size of its stack, not with the square of it.

Each case is a stack with many objects of one shape, beside as many other stacks. It is tried,
deployed, changed, renamed, rolled back and removed. The test counts calls of functions.
"""

import cProfile
import json
from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import Sizes
from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.deployments.stack_removal import Removal, remove_from_stack
from cluster.commands.deployments.stack_trial import try_deployment
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.daemon.feature_list import FEATURES
from cluster.features.proxy.rules import proxy_files
from cluster.model.meta import Meta
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.container import ContainerSpec
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.model.stack import Stack
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import FILES_LABEL, FILES_VERSION
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.growth import no_garbage_collection
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.api.ingress_node import INGRESS, NODE
from tests.unit.cluster.commands.access.scoped_token import TOKEN
from tools.support.random_cases import slow_after

pytestmark = pytest.mark.with_features

Json = dict[str, Any]
SHOP = {NAMESPACE_LABEL: "shop"}
STEP = 5
PROXY = TaskSpec(container_spec=ContainerSpec(labels={FILES_LABEL: FILES_VERSION}))


def extended(**document: Any) -> Json:
    return {"Labels": {EXTENSION_LABEL: json.dumps(document)}}


def mount(source: str, kind: str = "volume") -> Json:
    return {"Container": {"Mounts": [{"Type": kind, "Source": source, "Target": "/data"}]}}


def port(**members: Any) -> Json:
    return {"EndpointSpec": {"Ports": [{"TargetPort": 80, **members}]}}


START_FIRST = {"UpdateConfig": {"Order": "start-first"}}
SHAPES: dict[str, Callable[[int], Json]] = {
    "domains": lambda n: extended(http=[{"name": f"d{n}.a.test", "port": 80}]),
    "paths": lambda n: extended(http=[{"name": "d.a.test", "path": f"/{n}", "port": 80}]),
    "ports": lambda n: port(PublishedPort=2000 + n),
    "chosen ports": lambda n: port(),
    "one host port": lambda n: port(PublishedPort=2000, PublishMode="host"),
    "aliases": lambda n: {"Aliases": ["all", f"a{n}"]},
    "volumes": lambda n: mount(f"shop_{n}") | START_FIRST,
    "one volume": lambda n: mount("shop_data"),
    "bind mounts": lambda n: mount(f"/srv/{n}", "bind") | START_FIRST,
    "dependencies": lambda n: extended(depends_on={f"shop_a{n + 1}": {}}),
    "secrets": lambda n: {
        "Container": {
            "Secrets": [{"SecretName": f"shop_{n}", "File": {"Name": "a", "UID": "0", "GID": "0"}}]
        }
    },
    "schedules": lambda n: {
        "Labels": {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"},
        "Mode": {"Replicated": {"Replicas": 0}},
    },
}


def spec_of(name: str, shape: Json) -> ServiceSpec:
    template = {
        "ContainerSpec": {"Image": "i", **shape.get("Container", {})},
        "Networks": [{"Target": "shop_default", "Aliases": shape.get("Aliases", [])}],
    }
    labels = SHOP | shape.get("Labels", {})
    members = {**shape, "Name": name, "Labels": labels, "TaskTemplate": template}
    return msgspec.convert(members, ServiceSpec)


def live_through(shape: Callable[[int], Json], count: int) -> None:
    others = (Stack(id=f"o{n}", meta=Meta(), name=f"other{n}") for n in range(count))
    store, new_id = MemoryStore(INGRESS, NODE, *others), counting_ids()
    store.admission = tuple(one.admission for one in FEATURES)
    token = replace(TOKEN, allowed=("http=*.a.test", "host-binds"))

    def deploy(prefix: str, shift: int, **members: Any) -> None:
        services = []
        for number in range(count):
            one = WantedService(spec=spec_of(f"shop_{prefix}{number}", shape(number + shift)))
            if stored := store.view().service_by_name(one.spec.name):
                one = replace(one, service_id=stored.id, version=stored.meta.version)
            services.append(one)
        wanted = Deployment(services=tuple(services), named=(), **members)

        def work(tx: Transaction) -> None:
            tried = try_deployment(tx.state, tx.now, "shop", wanted, new_id, token, Sizes())
            assert not tried.refusals
            deploy_stack(tx, "shop", wanted, new_id)
            for one in store.admission:
                one.on_write(tx)

        store.commit(work)
        proxy_files(store.view(), PROXY)

    def all_services() -> tuple[str, ...]:
        return tuple(one.id for one in store.view().services)

    secrets = tuple(SecretSpec(name=f"shop_{n}", labels=SHOP, data=b"a") for n in range(count + 1))
    network = NetworkSpec(name="shop_default", driver="overlay", labels=SHOP)
    deploy("a", 0, secrets=secrets, networks=(network,))
    deploy("a", 1)
    deploy("b", 1, prunes=True, outgoing=all_services())
    store.commit(lambda tx: roll_back_stack(tx, "shop", 1, new_id, author="", lease=""))
    store.commit(lambda tx: remove_from_stack(tx, "shop", Removal(services=all_services())))


def calls_of(shape: str, count: int) -> Counter[str]:
    with no_garbage_collection(), cProfile.Profile(builtins=False) as profile:
        live_through(SHAPES[shape], count)
    calls: Counter[str] = Counter()
    for one in (one for one in profile.getstats() if not isinstance(one.code, str)):  # not of C
        calls[f"{one.code.co_filename.rpartition('/')[2]} {one.code.co_qualname}"] += one.callcount
    return calls


@pytest.mark.parametrize("shape", slow_after(2, SHAPES))
def test_no_function_is_called_for_each_pair_of_services(shape: str) -> None:
    live_through(SHAPES[shape], 1)  # fills the caches
    small, middle, large = (calls_of(shape, STEP * times) for times in (1, 2, 3))
    for_a_pair = {name: (large[name] - 2 * middle[name] + small[name]) // STEP**2 for name in large}
    assert [name for name, calls in for_a_pair.items() if calls > 0] == []

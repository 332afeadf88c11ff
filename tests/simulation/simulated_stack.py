"""A stack that is deployed to a cluster in virtual time."""

import random
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from cluster.commands.deployments.stacks import (
    Deployment,
    WantedService,
    Watch,
    deploy_stack,
)
from cluster.model.networks.network import Network
from cluster.model.nodes.node import NETWORK_PLUGIN, Node
from cluster.model.services.endpoint import PortConfig
from cluster.model.services.service import RestartPolicy, ServiceSpec, UpdateConfig
from cluster.model.stack import Rollout
from cluster.model.units import SECOND_NS
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import make_cluster, make_node, make_service

LABELS = {NAMESPACE_LABEL: "shop"}
TIMEOUT_S, STABLE_S = 60, 5
BEHAVIOURS = {
    "crashing": Behaviour(crash_after_s=0.5),
    "missing": Behaviour(is_missing=True),
    "slow": Behaviour(prepare_s=200),
    "late": Behaviour(crash_after_s=7),
    "once": Behaviour(finish_after_s=2),
}


class Stack:
    """A cluster of two nodes, and one stack on it."""

    def __init__(self, *more: Network) -> None:
        self.model = ClusterModel(
            make_cluster(), *more, node("n1"), node("n2"), behaviours=BEHAVIOURS
        )

    def deploy(
        self,
        images: dict[str, str],
        published: str = "",
        surplus: tuple[str, ...] = (),
        **more: Any,
    ) -> None:
        model = self.model
        services, networks = model.state.services, model.state.networks
        watch = Watch(
            timeout=TIMEOUT_S * SECOND_NS,
            stable=STABLE_S * SECOND_NS,
            prune_services=tuple(one.id for one in services if one.spec.name in surplus),
            prune_networks=tuple(one.id for one in networks if one.spec.name in surplus),
        )
        wanted = []
        for name, image in images.items():
            known = model.state.service_by_name(name)
            wanted.append(
                WantedService(
                    service_id=known.id if known else "",
                    version=known.meta.version if known else 0,
                    spec=spec(name, image, ports=(8080,) if name == published else ()),
                )
            )
        tx = Transaction(model.state, model.now)
        deployment = Deployment(services=tuple(wanted), watch=watch, **more)
        deploy_stack(tx, "shop", deployment, model.new_id)
        model._commit(tx)
        model.settle()

    @property
    def rollout(self) -> Rollout:
        stack = self.model.state.stack_by_name("shop")
        assert stack is not None
        assert stack.rollout is not None
        return stack.rollout

    def images(self) -> dict[str, str]:
        return {one.spec.name: image_of(one.spec) for one in self.model.state.services}

    def id_of(self, name: str) -> str:
        found = self.model.state.service_by_name(name)
        assert found is not None
        return found.id

    def numbers_and_notes(self) -> list[tuple[int, str]]:
        return [(one.number, one.message) for one in self.model.state.revisions_of("shop")]

    def ports_of(self, name: str) -> tuple[PortConfig, ...]:
        found = self.model.state.service_by_name(name)
        assert found is not None
        return found.endpoint.ports

    def wait(self, rng: random.Random) -> None:
        """Let time pass until the deployment is decided, with new leaders now and then."""
        self.go_on(rng, lambda: not self.rollout.is_pending)

    def go_on(self, rng: random.Random, is_done: Callable[[], bool]) -> None:
        """Let time pass until something is so, with new leaders now and then."""
        for _ in range(200):
            if is_done():
                return
            if rng.random() < 0.3:
                self.model.run_leaderless_for(rng.uniform(0, 4))
            self.model.run_for(rng.uniform(0, 5))
        raise AssertionError(f"not so far: {self.rollout}")

    def all_run(self) -> bool:
        model = self.model
        return all(
            image_of(one.spec) == "once" or len(model.running(one.id)) == one.spec.replicas
            for one in model.state.services
        )


def node(name: str) -> Node:
    made = make_node(name)
    assert made.description is not None
    engine = replace(made.description.engine, plugins=(NETWORK_PLUGIN,))
    return replace(made, description=replace(made.description, engine=engine))


def spec(name: str, image: str, ports: tuple[int, ...] = ()) -> ServiceSpec:
    made = make_service(
        name,
        image=image,
        replicas=2,
        constraints=["node.labels.none==x"] if image == "unplaceable" else [],
        update=UpdateConfig(monitor=SECOND_NS, parallelism=0),
        ingress_ports=ports,
    )
    template = made.spec.task_template
    if image == "once":
        template = replace(template, restart_policy=RestartPolicy(condition="none"))
    return replace(made.spec, name=name, labels=LABELS, task_template=template)


def image_of(one: ServiceSpec) -> str:
    assert one.task_template.container_spec is not None
    return one.task_template.container_spec.image

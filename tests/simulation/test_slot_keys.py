"""Under random events, reconciling single slots decides what reconciling whole services does."""

import json
import random

import pytest
from msgspec.structs import replace

from cluster.model.services.service import (
    GlobalJobMode,
    ReplicatedJobMode,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceMode,
    UpdateConfig,
)
from cluster.model.units import SECOND_NS
from cluster.orchestrator.affected_services import SlotKeys
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import counting_ids, make_cluster, make_node, make_service
from tools.support.random_cases import cases, seeds

SEEDS_OF_FORMER_BUGS = (223, 272, 356, 360, 423, 543, 546, 596, 634, 1088, 1792, 1888)
BEHAVIOURS = {
    "bad": Behaviour(crash_after_s=1),
    "none": Behaviour(is_missing=True),
    "ends": Behaviour(finish_after_s=2),
}


@pytest.mark.parametrize("seed", [*seeds(cases(100)), *SEEDS_OF_FORMER_BUGS])
def test_slots_do_no_more_and_no_less_than_their_service(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    reconcile = SlotKeys.reconcile

    def compared(self, state, key, now, new_id):
        plan = reconcile(self, state, key, now, new_id)
        if " " in key and not plan.is_empty:
            whole = reconcile(self, state, key.split()[0], now, counting_ids("x"))
            if not any(isinstance(one, Service) for one in whole.update):  # else that comes next
                assert all(task in whole.update for task in plan.update)
                created = [replace(task, id="") for task in whole.create]
                assert all(replace(task, id="") in created for task in plan.create)
        return plan

    monkeypatch.setattr(SlotKeys, "reconcile", compared)
    rng = random.Random(seed)
    nodes = (make_node(name, labels={"zone": "x"}) for name in "abc")
    model = ClusterModel(make_cluster(task_history=2), *nodes, behaviours=BEHAVIOURS)
    model.checks.append(ClusterModel.check_at_rest)
    model.put(make_service("db"), random_service(rng))
    for _ in range(15):
        model.run_for(rng.choice([0, 0.3, 2, 7]))
        happen(rng, model)
    model.remove_service("web")
    model.run_for(5)


def random_service(rng: random.Random) -> Service:
    depends = {"depends_on": {"db": {"condition": "service_healthy"}}}
    job = ReplicatedJobMode(max_concurrent=rng.choice([2, 4]), total_completions=4)
    return make_service(
        "web",
        **rng.choice(
            [{"replicas": 3}, {"is_global": True}] * 2 + [{"job": job}, {"job": GlobalJobMode()}]
        ),
        update=UpdateConfig(
            parallelism=rng.randrange(3),
            delay=rng.choice([0, SECOND_NS]),
            order=rng.choice(["stop-first", "start-first"]),
            failure_action=rng.choice(["pause", "continue", "rollback"]),
        ),
        labels=rng.choice([{}, {EXTENSION_LABEL: json.dumps(depends)}]),
        steps=rng.choice([(), (), (PreStartStep(),)]),
        restart=rng.choice([None, RestartPolicy(max_attempts=1), RestartPolicy(condition="none")]),
        constraints=["node.labels.zone==x"],
        cpus=rng.choice([0, 2.5]),
    )


def happen(rng: random.Random, model: ClusterModel) -> None:
    node_id, running = rng.choice("abc"), model.running("web") + model.running("db")
    match rng.randrange(10):
        case 0:
            model.lose_node(node_id)
        case 1:
            model.restore_node(min(model.unreachable, default=node_id))
        case 2:
            model.set_node(node_id, availability=rng.choice(["active", "pause", "drain"]))
        case 3:
            model.set_node(node_id, labels={"zone": rng.choice("xy")})
        case 4 if model.service("web").spec.mode_name == "replicated":
            mode = ServiceMode(replicated=ReplicatedMode(replicas=rng.randrange(5)))
            model.change_service("web", mode=mode)
        case 5 | 6:
            model.change_image("web", rng.choice(["web:1", "web:2", *BEHAVIOURS]))
        case 7 | 8 if running:
            model.kill_container(rng.choice(running))
        case _:
            model.change_leader()

"""The trials of scaling and rolling back say what the real request does, and change nothing."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.reconcilers import Reconcilers
from cluster.locality.anonymous import hand_down, record_anonymous
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from cluster.store.change import Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.well_known import LEASE_HEADER, NAMESPACE_LABEL, PAGE_HEADER
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_node

PAGE = {PAGE_HEADER: "1"}
SCALE = "/stackyard/services/shop_web/scale"
ROLL_BACK_SERVICE = "/stackyard/services/shop_web/rollback/try"
ROLL_BACK_STACK = "/stacks/shop/rollback"
TRIALS = {
    f"{SCALE}/try": {"Replicas": 2},
    ROLL_BACK_SERVICE: None,
    f"{ROLL_BACK_STACK}/try": {"Revision": 1},
}


class Shop:
    """The stack `shop` on the nodes h1 and h2, whose tasks start at once."""

    def __init__(self, api: HeaderClient, node: MemoryNode) -> None:
        self.api = api
        self._node = node

    @property
    def state(self) -> ClusterState:
        return self._node.store().view()

    async def deploy(self, *specs: dict[str, Any]) -> None:
        services = []
        for spec in specs:
            old = self.state.service_by_name(spec["Name"])
            known = {"ID": old.id, "Version": old.meta.version} if old else {}
            services.append({"Spec": spec, **known})
        path = "/stacks/shop/deploy?acceptDataLoss=data"
        status, said = await self.api("POST", path, {"Services": services})
        assert status == 200, said
        await self._node.memory.update(start_tasks)

    def node_of(self, slot: int) -> str:
        [task] = [one for one in self.state.tasks if one.name == f"shop_web.{slot}"]
        return task.node_id

    async def write(self, slot: int, name: str = "") -> None:
        """Let a replica write to a named volume, or else to its anonymous one."""
        volume = NodeVolume(
            name=name or anonymous_name("shop_web", slot, "/data"),
            labels={} if name else anonymous_labels("shop", "shop_web", slot, "/data"),
            content="written",
        )

        def report(tx: Transaction) -> None:
            before = tx.state
            node = before.node(self.node_of(slot))
            node = replace(node, volumes=(*node.volumes, volume))
            tx.update(node)
            record_anonymous(tx, node)
            hand_down(tx, before)

        await self._node.memory.update(report)

    async def tried(self, path: str, body: object = None) -> dict[str, Any]:
        """Make a trial as the dashboard does, and check that nothing is stored or audited."""
        before = self.state
        status, answer = await self.api("POST", path, body, **PAGE)
        assert status == 200, answer
        assert self.state is before
        return answer

    async def effects(self, path: str, body: object = None) -> dict[str, tuple[str, str]]:
        answer = await self.tried(path, body)
        assert answer["Refusals"] == []
        return {one["Name"]: (one["Outcome"], one["Text"]) for one in answer["Effects"]}

    async def scaled(self, replicas: int) -> tuple[str, str]:
        return (await self.effects(f"{SCALE}/try", {"Replicas": replicas}))["shop_web"]


def start_tasks(tx: Transaction) -> None:
    played = Reconcilers(tx.now).follow(tx.state, map(Updated, tx.state.services))
    for task in played.tasks:
        if task.id not in tx.state.tasks and task.desired_state is TaskState.RUNNING:
            status = replace(task.status, state=TaskState.RUNNING)
            tx.create(replace(task, id=f"{task.name}-{tx.revision}", status=status))
    tx.update(played.cluster)


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    node = MemoryNode()

    def add_nodes(tx: Transaction) -> None:
        [manager] = tx.state.nodes
        tx.update(replace(manager, volumes=(), spec=replace(manager.spec, availability="drain")))
        for name in ("h1", "h2"):
            tx.create(make_node(name))

    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        await node.memory.update(add_nodes)
        yield Shop(client, node)


def service(
    name: str = "web", volume: str | None = None, replicas: int = 1, image: str = "app:1", **more
) -> dict[str, Any]:
    """A spec with a volume at /data, which is anonymous if its name is ""."""
    mounts = [] if volume is None else [{"Type": "volume", "Source": volume, "Target": "/data"}]
    return {
        "Name": f"shop_{name}",
        "Labels": {NAMESPACE_LABEL: "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": mounts}, **more},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


async def test_scaling_says_which_tasks_start_wait_and_stop(shop: Shop) -> None:
    await shop.deploy(service(Placement={"MaxReplicas": 1}))
    [free] = {"h1", "h2"} - {shop.node_of(1)}
    assert await shop.effects(f"{SCALE}/try", {"Replicas": 1}) == {}
    assert await shop.scaled(2) == ("grows", f"The cluster starts 1 new task, probably on {free}.")
    outcome, text = await shop.scaled(4)
    assert outcome == "waits"
    assert "2 new tasks would wait: no suitable node (" in text
    assert "max replicas per node" in text
    assert "New tasks would wait" in (await shop.scaled(100_000))[1]
    assert await shop.scaled(0) == ("stops", "It runs nowhere afterwards. shop_web.1 stops.")


async def test_scaling_up_names_the_node_that_has_the_data_of_all_replicas(shop: Shop) -> None:
    await shop.deploy(service(volume="shop_files"))
    await shop.write(1, "shop_files")
    where = f"{shop.node_of(1)}, because their data is there: volume shop_files."
    assert await shop.scaled(3) == ("grows", f"All its tasks run on {where}")


async def test_scaling_down_names_only_the_data_that_no_replica_goes_on_with(shop: Shop) -> None:
    await shop.deploy(service(volume="", replicas=3))
    await shop.write(1)
    await shop.write(3)
    assert await shop.scaled(2) == ("shrinks", "shop_web.2 stops.")
    left = f"on {shop.node_of(3)}, in volume {anonymous_name('shop_web', 3, '/data')}."
    text = f"shop_web.2, shop_web.3 stop. The data of shop_web.3 stays behind {left}"
    assert await shop.scaled(1) == ("leaves data", text)


async def test_replicas_on_one_volume_leave_no_data_behind(shop: Shop) -> None:
    await shop.deploy(service(volume="shop_files", replicas=2))
    await shop.write(1, "shop_files")
    assert await shop.scaled(1) == ("shrinks", "shop_web.2 stops.")


async def test_a_trial_has_the_warnings_of_the_real_request(shop: Shop) -> None:
    await shop.deploy(service(volume=""))
    await shop.write(1)
    [warning] = (await shop.tried(f"{SCALE}/try", {"Replicas": 2}))["Warnings"]
    assert "anonymous volume" in warning
    assert await shop.api("POST", SCALE, {"Replicas": 2}) == (200, {"Warnings": [warning]})


async def test_a_second_replica_of_a_database_is_refused_as_by_the_real_request(shop: Shop) -> None:
    database = service(volume="shop_rows", image="postgres:17")
    database["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Target"] = "/var/lib/postgresql/data"
    await shop.deploy(database)
    await shop.write(1, "shop_rows")
    answer = await shop.tried(f"{SCALE}/try", {"Replicas": 2})
    status, refusal = await shop.api("POST", SCALE, {"Replicas": 2})
    assert status == 400
    assert answer["Refusals"] == [one["Message"] for one in refusal["Losses"]]
    assert "--accept shop_rows" in answer["WayOut"]


async def test_a_rollback_names_the_volume_that_changes_or_is_refused_for_its_data(shop: Shop):
    await shop.deploy(service(volume="shop_old"))
    await shop.deploy(service(volume="shop_new"))
    change = "It gets volume shop_old at /data, in place of volume shop_new."
    rollbacks = {ROLL_BACK_SERVICE: None, f"{ROLL_BACK_STACK}/try": {"Revision": 1}}
    for path, body in rollbacks.items():
        outcome, text = (await shop.effects(path, body))["shop_web"]
        assert (outcome, text.endswith(change)) == ("other data", True)
    await shop.write(1, "shop_new")
    for path, body in rollbacks.items():
        [refusal] = (await shop.tried(path, body))["Refusals"]
        assert "no longer gets its data at /data, which stays in volume shop_new" in refusal


async def test_a_rollback_of_a_stack_names_the_services_that_it_removes_and_stops(shop: Shop):
    await shop.deploy(service("idle", replicas=0), service("same"), service("gone"))
    assert (await shop.api("DELETE", "/services/shop_gone"))[0] == 200
    await shop.deploy(service("idle"), service("same"), service(volume="shop_files"))
    await shop.write(1, "shop_files")
    effects = await shop.effects(f"{ROLL_BACK_STACK}/try", {"Revision": 1})
    outcomes = {name: outcome for name, (outcome, _) in effects.items()}
    assert outcomes == {"shop_gone": "starts", "shop_idle": "stops", "shop_web": "removed"}
    assert f"stays behind on {shop.node_of(1)}, in volume shop_files" in effects["shop_web"][1]


@pytest.mark.parametrize(("replicas", "outcome"), [(1, "restarts"), (2, "updated")])
async def test_a_rollback_says_whether_the_service_is_down_meanwhile(
    shop: Shop, replicas: int, outcome: str
) -> None:
    await shop.deploy(service(replicas=replicas, image="app:1"))
    await shop.deploy(service(replicas=replicas, image="app:2"))
    await shop.deploy(service(replicas=replicas, image="app:1"))
    assert (await shop.effects(ROLL_BACK_SERVICE))["shop_web"][0] == outcome


async def test_a_rollback_says_that_a_job_runs_again(shop: Shop) -> None:
    for image in ("app:1", "app:2"):
        await shop.deploy(service(image=image) | {"Mode": {"ReplicatedJob": {}}})
    assert (await shop.effects(ROLL_BACK_SERVICE))["shop_web"][0] == "runs again"


async def test_a_trial_is_refused_while_another_client_deploys(shop: Shop) -> None:
    await shop.deploy(service(image="app:1"))
    await shop.deploy(service(image="app:2"))
    _, lease = await shop.api("POST", "/stacks/shop/lease", {"Holder": "ada", "Seconds": 60})
    for path, body in TRIALS.items():
        [refusal] = (await shop.tried(path, body))["Refusals"]
        assert "ada" in refusal
    own = {LEASE_HEADER: lease["Token"]}
    assert (await shop.api("POST", f"{SCALE}/try", {"Replicas": 2}, **own))[1]["Refusals"] == []


@pytest.mark.parametrize(
    ("grant", "status"),
    [({"ReadOnly": True}, 403), ({"Stacks": ["blog"]}, 403), ({"Stacks": ["shop"]}, 200)],
)
async def test_a_trial_needs_the_permission_of_its_action(
    shop: Shop, grant: dict[str, Any], status: int
) -> None:
    await shop.deploy(service(image="app:1"))
    await shop.deploy(service(image="app:2"))
    _, made = await shop.api("POST", "/stackyard/tokens/create", {"Name": "ci", **grant})
    shop.api.token = made["Token"]
    for path, body in TRIALS.items():
        assert (await shop.api("POST", path, body, **PAGE))[0] == status

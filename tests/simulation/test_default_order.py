"""A service with a domain and without data is replaced start-first, if its file names no order."""

import json

import pytest
from msgspec.structs import replace

from cluster.api.convert.services import service_json
from cluster.api.payloads.stacks import decode_deployment
from cluster.api.versions import NEWEST
from cluster.commands.deployments.stacks import deploy_stack
from cluster.commands.service_effects import service_effects
from cluster.conditions.progress import Window
from cluster.conditions.verdicts import Wait, judge, progress_in
from cluster.dispatcher.network_endpoints import service_endpoint
from cluster.model.tasks.task_state import TaskState
from cluster.store.transaction import Transaction
from stack.deploy.apply import deployment_request
from stack.deploy.planning.plan import ObservedStack, make_plan
from tests.simulation.many_sites import Sites
from tests.support.cluster_model import Behaviour
from tests.unit.cluster.locality.reporting_hosts import anonymous
from tests.unit.cluster.rules.shop_project import wanted_by

DOMAIN = {"x-stack": {"http": "shop.test:80"}}
SETTLING_S = 60


class Shop(Sites):
    """One node of 8 GiB. `overlaps` says whether two containers of a slot have been at work."""

    overlaps = False
    was_down = False

    def __init__(self, **web):
        super().__init__(a=8)
        self.web_file = DOMAIN | web
        self.release("web:1")
        self.checks.append(Shop._look)

    @property
    def web(self):
        return self.state.service_by_name("shop_web")

    def plan(self, image):
        file = {"services": {"web": {"image": image} | self.web_file}, "volumes": {"files": {}}}
        file["networks"] = {"default": {"ipam": {"config": [{"subnet": "10.9.0.0/24"}]}}}
        services = {one.spec.name: service_json(one, self.state) for one in self.state.services}
        networks = {one.spec.name: one.id for one in self.state.networks}
        observed = ObservedStack(services, networks)
        return make_plan(wanted_by(json.dumps(file)), observed, prune=False)

    def release(self, image):
        """Deploy an image, and return the outcomes that a trial would have named."""
        body = json.dumps(deployment_request(self.plan(image), {})).encode()
        tx = Transaction(self.state, self.now)
        deploy_stack(tx, "shop", decode_deployment(body, NEWEST), self.new_id)
        effects = service_effects(self.state, tx)
        self._commit(tx)
        self.run_for(SETTLING_S)
        return [effect.outcome for effect in effects]

    def images(self):
        return [task.spec.container.image for task in self.running(self.web.id)]

    def _look(self):
        tasks = self.tasks(self.web.id)
        started = [t for t in tasks if TaskState.STARTING <= t.status.state <= TaskState.RUNNING]
        self.overlaps |= len({task.place for task in started}) < len(started)
        self.was_down |= not any(task.is_serving for task in tasks)
        addresses = [place.key for task in started for place in task.networks]
        assert len(set(addresses)) == len(addresses)


@pytest.fixture(autouse=True)
def _project_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def reserving(memory):
    return {"deploy": {"resources": {"reservations": {"memory": memory}}}}


@pytest.mark.parametrize(
    "web",
    [
        {},
        {"deploy": {"replicas": 3}},
        {"deploy": {"mode": "global"}},
        {"deploy": {"update_config": {"delay": "1s"}, "rollback_config": {"delay": "1s"}}},
        {"deploy": {"placement": {"max_replicas_per_node": 2}}},
        {"volumes": ["/srv/files:/files:ro"], "tmpfs": ["/tmp"], "ports": ["8080:80"]},
        reserving("3G"),
    ],
    ids=str,
)
def test_an_update_a_rollback_and_a_restart_start_first(web):
    shop = Shop(**web)
    assert shop.release("web:2") == ["updated"]
    assert set(shop.images()) == {"web:2"}
    for replace_tasks in (
        lambda: shop.roll_back(shop.web.id),
        lambda: shop.restart(shop.running(shop.web.id)[0].id),
    ):
        assert shop.overlaps
        shop.overlaps = False
        replace_tasks()
        shop.run_for(SETTLING_S)
    assert (shop.overlaps, shop.was_down, set(shop.images())) == (True, False, {"web:1"})
    shown = service_json(shop.web, shop.state, insert_defaults=True)
    assert shown["Spec"]["UpdateConfig"]["Order"] == "start-first"


@pytest.mark.parametrize(
    "web",
    [
        {"x-stack": {}},
        {"deploy": {"update_config": {"order": "stop-first"}}},
        {"volumes": ["files:/files"]},
        {"volumes": ["/files"]},
        {"volumes": ["/srv/files:/files"]},
        {"ports": [{"target": 80, "published": 8080, "mode": "host"}]},
        {"container_name": "web"},
        {"networks": {"default": {"ipv4_address": "10.9.0.9"}}},
        {"deploy": {"placement": {"max_replicas_per_node": 1}}},
        reserving("5G"),
    ],
    ids=str,
)
def test_other_services_stop_first_without_waiting(web):
    shop = Shop(**web)
    assert shop.release("web:2") == ["restarts"]
    assert (shop.images(), shop.web.update_status.state) == (["web:2"], "completed")
    shop.roll_back(shop.web.id)
    shop.run_for(SETTLING_S)
    assert (shop.images(), shop.overlaps) == (["web:1"], False)


def test_a_volume_of_the_image_makes_it_stop_first():
    shop = Shop()
    shop.put(replace(shop.node("a"), volumes=(anonymous("shop_web", content="empty"),)))
    shop.release("web:2")
    assert (shop.images(), shop.overlaps) == (["web:2"], False)


@pytest.mark.parametrize(
    ("behaviour", "changes"),
    [
        (Behaviour(is_missing=True), {}),
        (Behaviour(start_s=1000), {}),
        (Behaviour(), reserving("9G")),
    ],
)
def test_the_old_task_outlasts_a_replacement_that_never_runs(behaviour, changes):
    shop = Shop()
    shop.behaviours["web:2"] = behaviour
    shop.web_file |= changes
    shop.release("web:2")
    assert (shop.images(), shop.was_down) == (["web:1"], False)


def test_the_name_leads_to_the_replica_and_any_remembered_address_stays_with_the_service():
    shop = Shop()
    network_id = shop.state.network_by_name("shop_default").id
    remembered = set()
    for number in range(2, 22):
        [task] = shop.running(shop.web.id)
        names = service_endpoint(shop.web, network_id)
        assert names.address in {place.address.partition("/")[0] for place in task.networks}
        remembered.add(names.address)
        assert remembered <= set(names.named_addresses)
        shop.release(f"web:{number}")
    assert not shop.was_down


def test_an_order_that_an_earlier_release_filled_in_goes_without_a_restart():
    shop = Shop(deploy={"update_config": {"delay": "1s"}})
    before = shop.running(shop.web.id)
    filled_in = replace(shop.web.spec.update_config, order="stop-first")
    shop.change_service(shop.web.id, update_config=filled_in)
    assert shop.release("web:1") == []
    assert (shop.running(shop.web.id), shop.web.spec.update_config.order) == (before, "")
    shop.web_file["deploy"]["update_config"]["order"] = "stop-first"
    shop.release("web:1")
    assert (shop.running(shop.web.id), shop.web.spec.update_config) == (before, filled_in)


@pytest.mark.parametrize("order", ["", "start-first", "stop-first"])
def test_a_failure_beside_the_old_task_names_the_other_order_unless_the_file_has_one(order):
    shop = Shop(deploy={"update_config": {"order": order}} if order else {})
    wait = Wait(Window(shop.now, is_watched=True), shop.now, timeout_ns=0)
    shop.behaviours["web:2"] = Behaviour(start_s=1000)
    shop.release("web:2")
    shop.kill_container(shop.wanted(shop.web.id)[-1])
    shop.run_for(1)
    failure = judge(progress_in(shop.state, [shop.web], wait, shop.now), wait, shop.now)
    assert ("`order: stop-first`" in failure.reason) == (not order), failure.reason

"""The forecast of a node's loss says what the leader then does."""

import json
import random
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.backups.dependences import KEPT_S_A_TASK, RecentDependences
from cluster.features.backups.rules.node_loss import Effect, LossForecast
from cluster.model.ids import NodeId
from cluster.model.nodes.node import ManagerStatus
from cluster.model.services.service import ReplicatedJobMode, RestartPolicy, Service
from cluster.model.services.timetable import Timetable
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.proxy import SERVICE, STACK
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, PAGE_HEADER
from tests.compat.memory_node import MANAGER_ID
from tests.support.cluster_model import ClusterModel
from tests.support.storage_cases import bind, host, mounting
from tests.support.storage_cases import volume as plain_volume
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.backups.backed_up_site import (
    DATA,
    Site,
    anonymous,
    service,
    volume,
)
from tools.support.builders import make_cluster, make_node, make_service, make_task

PINNED = "web:1@sha256:" + "0" * 64
LEASED = volume("data", backups=1, failover_after_s=60)


def site_of(*services: Service, managers: str = "abc") -> Site:
    """The services run on node a, and b has their backups."""
    site = Site(*services)
    for raft_id, name in enumerate(managers, 1):
        site.change(name, manager_status=ManagerStatus(raft_id=raft_id, addr=f"{name}:2377"))
    return site


def forecast(site: Site, node: str = "a") -> dict[str, Effect]:
    effects = LossForecast(site.state, site.clock.now()).effects(site.node(node), has_images=True)
    return {effect.name: effect for effect in effects}


def outcomes(site: Site, node: str = "a") -> dict[str, str]:
    effects = forecast(site, node).values()
    return {one.name: one.outcome for one in effects if one.kind in ("service", "data")}


def mark(site: Site, name: str, state: Any) -> None:
    site.change(name, status=replace(site.node(name).status, state=state))


@pytest.mark.parametrize("seed", range(8))
def test_the_forecast_is_what_all_reconcilers_and_agents_then_do(seed: int) -> None:
    rng = random.Random(seed)
    nodes = [host(name, cpus=4, labels={"zone": rng.choice("xy")}) for name in "abcd"]
    nodes[3] = replace(nodes[3], manager_status=ManagerStatus(raft_id=1, addr="d:2377"))
    model = ClusterModel(make_cluster(), *nodes)
    for number in range(10):
        mounts = [plain_volume(f"data{number}")] if rng.random() < 0.3 else []
        made = mounting(
            f"s{number}",
            *mounts,
            image=PINNED,
            replicas=rng.choice([1, 1, 2, 3]),
            is_global=rng.random() < 0.1,
            cpus=rng.choice([0, 1, 2]),
            max_replicas=rng.choice([0, 1]),
            constraints=rng.choice([[], [], ["node.labels.zone==x"]]),
            restart=rng.choice([None, None, RestartPolicy(condition="none")]),
        )
        model.put(made)
    model.run_for(30)
    before = {one.id: len(model.running(one.id)) for one in model.state.services}
    effects = LossForecast(model.state, model.now).effects(model.node("a"), has_images=False)
    foretold = {one.name: one.outcome for one in effects if one.kind == "service"}
    there = {task.service_id for task in model.state.tasks_of_node(NodeId("a")) if task.is_serving}
    assert foretold.keys() == there
    model.lose_node("a")
    model.run_for(300)
    for name, outcome in foretold.items():
        running = sum(task.node_id != "a" for task in model.running(name))
        if outcome == "stops":
            assert running == 0, name
        elif outcome == "reduced" or model.service(name).spec.is_global:
            assert 0 < running < before[name], name
        elif outcome == "keeps running":
            assert running >= before[name], name
        else:
            assert (outcome, running > 0) == ("moves", True), name


def test_data_keeps_a_service_waiting_and_its_backup_is_named_with_the_command() -> None:
    site = site_of(service("db", DATA), service("web", image=PINNED))
    site.clock.advance(600)
    found = forecast(site)
    assert outcomes(site) == {
        "shop_db": "stops",
        "shop_web": "moves",
        "shop_data": "restore by hand",
    }
    assert found["shop_db"].text == "It waits for volume shop_data."
    assert found["shop_data"].text.startswith("The backup on b is 10 minutes old")
    assert found["shop_data"].command == "stack backup restore shop_data"
    assert found["registry"].outcome == "keeps running"
    [dependence] = LossForecast(site.state, site.clock.now()).dependences(site.node("a"))
    assert (dependence.stack, [one.name for one in dependence.effects]) == ("shop", ["shop_db"])
    assert outcomes(site, "b") == {}
    assert "shop_data" in forecast(site, "b")["backups"].text
    assert "backups" not in forecast(site, "c")


def test_services_compete_for_the_room_that_is_left() -> None:
    site = site_of(*(service(name, image=PINNED, cpus=3) for name in "xyz"))
    assert sorted(outcomes(site).values()) == ["moves", "moves", "stops"]
    [stopped] = [one for one in forecast(site).values() if one.outcome == "stops"]
    assert "insufficient resources on 2 nodes" in stopped.text


@pytest.mark.parametrize(
    ("made", "outcome", "words"),
    [
        (service("x", on="a"), "stops", "constraints not satisfied on 2 nodes"),
        (service("x", restart=RestartPolicy(condition="none")), "stops", "restart policy"),
        (service("x", is_global=True), "stops", "global service"),
        (service("x", image="local:1"), "may move", "can pull the image local:1"),
        (service("x", image=f"127.0.0.1:5000/{PINNED}"), "may move", "can pull"),
        (
            replace(service("x", image=PINNED), nodes_with_paths=(NodeId("a"),)),
            "may move",
            "lacked a path",
        ),
        (service("x", job=ReplicatedJobMode()), "interrupted", "cut off"),
        (
            replace(service("x", DATA), timetable=Timetable(schedule="@daily")),
            "stops",
            "Its runs need volume shop_data",
        ),
    ],
)
def test_what_ties_a_service_is_named(made: Service, outcome: str, words: str) -> None:
    effect = forecast(site_of(made))["shop_x"]
    assert (effect.outcome, words in effect.text) == (outcome, True), effect.text


def test_a_bind_mount_keeps_its_service_waiting_and_has_no_backup() -> None:
    nodes = [replace(host("a"), manager_status=ManagerStatus(raft_id=1, addr="a:2377")), host("b")]
    model = ClusterModel(make_cluster(), nodes[1], mounting("db", bind("/srv")))
    model.run_for(30)
    model.put(nodes[0])
    found = LossForecast(model.state, model.now).effects(model.node("b"), has_images=False)
    assert [(one.name, one.outcome) for one in found[1:]] == [
        ("db", "stops"),
        ("path /srv", "lost"),
    ]
    assert found[1].text == "It waits for path /srv."


def test_a_failover_is_promised_only_if_it_would_happen() -> None:
    site = site_of(service("db", LEASED))
    assert outcomes(site) == {"shop_db": "fails over", "shop_data": "fails over"}
    assert "down for over 60s" in forecast(site)["shop_data"].text
    site.change("b", spec=replace(site.node("b").spec, availability="drain"))
    assert outcomes(site) == {"shop_db": "stops", "shop_data": "restore by hand"}
    assert "no automatic failover, as b has the backup, but" in forecast(site)["shop_data"].text

    site = site_of(service("db", LEASED, volume("media", is_off=True)))
    assert outcomes(site) == {
        "shop_db": "stops",
        "shop_data": "restore by hand",
        "shop_media": "lost",
    }


def test_without_a_majority_nothing_moves_and_leases_run_out() -> None:
    site = site_of(service("db", LEASED), service("web", image=PINNED), managers="ac")
    assert outcomes(site) == {
        "shop_db": "stops",
        "shop_web": "stops",
        "shop_data": "restore by hand",
    }
    assert forecast(site)["managers"].outcome == "no majority"
    assert outcomes(site, "c") == {"shop_db": "stops"}
    assert "after 60s without a leader" in forecast(site, "c")["shop_db"].text
    assert LossForecast(site.state, site.clock.now()).dependences(site.node("c"))
    assert forecast(site_of(managers="a"))["registry"].outcome == "down"


def test_nodes_that_are_down_already_count() -> None:
    site = site_of(service("db", DATA))
    mark(site, "b", "down")
    found = forecast(site)
    assert (found["managers"].outcome, found["shop_data"].outcome) == ("no majority", "blocked")
    assert "on b, which is down" in found["shop_data"].text
    mark(site, "b", "ready")
    mark(site, "a", "down")
    assert forecast(site)["shop_data"].outcome == "restore by hand"
    assert LossForecast(site.state, site.clock.now()).dependences(site.node("a")) == []


def test_backups_on_the_same_node_do_not_count_and_off_site_ones_do() -> None:
    site = site_of(service("db", DATA))
    older = site.node("b").backups
    site.back_up()
    site.change("a", backups=site.node("b").backups)
    site.change("b", backups=older)
    assert forecast(site)["shop_data"].backup_at == older[0].taken_at
    site.change("b", backups=())
    assert forecast(site)["shop_data"].text == "Its only backups are on the same node."
    saved = {"shop_data": Saved(at=site.clock.now())}
    site.record(
        offsite=Offsite(
            destination=Destination(url="s3:bucket"), key="key", line=0, keep={}, saved=saved
        )
    )
    found = forecast(site)["shop_data"]
    assert (found.outcome, found.backup_at) == ("off-site only", site.clock.now())
    assert found.command == "stack backup restore shop_data"


async def test_files_of_the_project_are_made_anew_until_a_container_writes_to_them() -> None:
    site = site_of(service("web", volume("conf", is_off=True), paths=["conf"], image=PINNED))
    await site.report(NodeVolume(name="shop_conf", content="given"))
    assert outcomes(site) == {"shop_web": "moves", "./conf": "made anew"}
    await site.report(NodeVolume(name="shop_conf", content="written"))
    assert outcomes(site) == {"shop_web": "stops", "./conf": "lost"}


async def test_a_service_leaves_its_cache_after_a_while() -> None:
    site = site_of(service("db", image=PINNED))
    await site.report(anonymous("/var/cache/pages"))
    assert sorted(outcomes(site).values()) == ["lost", "moves"]
    assert "after 90 seconds, and with an empty cache" in forecast(site)["shop_db"].text


async def test_a_service_waits_for_its_anonymous_data() -> None:
    site = site_of(service("db", image=PINNED))
    await site.report(anonymous())
    assert sorted(outcomes(site).values()) == ["lost", "stops"]


def test_replicas_go_on_but_lose_the_data_of_their_own_volume() -> None:
    web = service("web", volume("cache"), replicas=2, image=PINNED)
    site = site_of(web)
    site.record(volume_homes={})
    site.store.put(make_task("second", web, slot=2, node="b", state=TaskState.RUNNING))
    assert outcomes(site) == {"shop_web": "keeps running", "shop_cache": "lost"}
    assert LossForecast(site.state, site.clock.now()).dependences(site.node("a")) == []


def test_domains_go_down_with_their_service_or_with_the_proxy() -> None:
    routed = {EXTENSION_LABEL: json.dumps({"http": [{"name": "shop.example.com", "port": 80}]})}
    proxy = make_service(SERVICE, labels={NAMESPACE_LABEL: STACK}, constraints=["node.hostname==c"])
    site = site_of(service("db", DATA, labels=routed))
    site.store.put(make_node("d"), proxy)
    site.store.put(make_task("proxy", proxy, node="c"))
    assert "as their services stop: shop.example.com" in forecast(site)["domains"].text
    assert forecast(site, "c")["domains"].text.startswith("All domains are down")
    assert forecast(site, "d")["domains"].outcome == "keeps running"


@pytest.mark.parametrize(
    ("mounts", "is_required", "outcome"),
    [
        ([DATA], True, "down"),
        ([LEASED], True, "interrupted"),
        ([], True, "keeps running"),
        ([DATA], False, "keeps running"),
    ],
)
def test_a_domain_is_listed_with_its_database(mounts: Any, is_required: bool, outcome: str) -> None:
    extensions = {
        "http": [{"name": "a.test", "port": 80}],
        "depends_on": {"shop_db": {"required": is_required}},
    }
    web = service("web", labels={EXTENSION_LABEL: json.dumps(extensions)})
    proxy = make_service(SERVICE, labels={NAMESPACE_LABEL: STACK})
    site = site_of(service("db", *mounts, image=PINNED))
    site.store.put(web, proxy, make_task("w", web, node="c"), make_task("p", proxy, node="c"))
    domains = forecast(site)["domains"]
    assert domains.outcome == outcome
    assert ("a.test (needs shop_db)" in domains.text) == is_required


async def test_dependences_are_kept_for_a_time_that_grows_with_the_tasks() -> None:
    site = site_of(service("db", DATA))
    recent = RecentDependences()
    first = await recent.find(site.state, site.clock)
    assert [one.stack for one in first[0]] == ["shop"]
    site.store.put(make_task("other", site.state.service("shop_db"), slot=2, node="b"))
    site.clock.advance(KEPT_S_A_TASK)
    assert await recent.find(site.state, site.clock) == first
    site.clock.advance(2 * KEPT_S_A_TASK)
    assert await recent.find(site.state, site.clock) == ([], site.clock.now())


async def test_an_answer_during_an_election_says_that_it_is_uncertain_and_is_not_kept() -> None:
    site = site_of(service("web", image=PINNED))
    recent = RecentDependences()
    mark(site, "b", "unknown")
    assert "registered with the leader again: b." in forecast(site)["nodes"].text
    assert (await recent.find(site.state, site.clock))[0]
    mark(site, "b", "ready")
    assert "nodes" not in forecast(site)
    assert not (await recent.find(site.state, site.clock))[0]


async def test_the_routes_answer_the_dashboard(manager: Client) -> None:
    async with manager.session.get(
        f"http://d/stackyard/nodes/{MANAGER_ID}/loss", headers={PAGE_HEADER: "1"}
    ) as answer:
        loss = await answer.json()
    assert answer.status == 200, loss
    assert (loss["NodeID"], loss["Effects"][0]["Outcome"]) == (MANAGER_ID, "no majority")
    _, listed = await manager("GET", "/stackyard/dependences")
    assert ([one["NodeID"] for one in listed["Managers"]], listed["Stacks"]) == ([MANAGER_ID], [])
    assert (await manager("GET", "/stackyard/nodes/nobody/loss"))[0] == 404

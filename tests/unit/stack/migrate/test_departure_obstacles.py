"""A return to Compose is refused if it would lose data or could not run."""

from dataclasses import replace

import pytest

from stack.engine_api import proxy
from stack.features.migrate.departure.obstacles import obstacles, unfit_stacks
from stack.features.migrate.departure.report import what_ends
from stack.version import source_version
from tests.unit.stack.migrate.departing import facts_of, mount_path, plan_of, server, volume

DB = """
    services: {db: {image: db, volumes: [data:/data], networks: [shared]}}
    volumes: {data: }
    networks: {shared: {external: true}}
"""


def refusal(facts, stacks=("shop",), **of_server):
    return "\n".join(obstacles([plan_of(facts, one) for one in stacks], server(**of_server)))


def test_data_on_another_ready_node_is_no_obstacle():
    assert refusal(facts_of({"shop": DB}, [volume("shop_data", "h2")])) == ""


@pytest.mark.parametrize(
    ("release", "is_refused"), [("0.7.0", True), (source_version(), False), ("99.0.0", False)]
)
def test_a_server_of_an_older_release_would_write_another_project(release, is_refused):
    facts = facts_of({"shop": DB}, [volume("shop_data")])
    node = {**facts.node, "Description": {**facts.node["Description"], "StackdVersion": release}}
    assert ("stack cluster upgrade" in refusal(replace(facts, node=node))) is is_refused


@pytest.mark.parametrize(
    ("entries", "way_out"),
    [
        ([volume("shop_data", "h2", NodeState="down")], "stack backup restore shop_data"),
        ([volume("shop_data", "h2", IsMissing=True)], "stack backup restore"),
        ([volume("shop_data", IsInDoubt=True)], "stack cluster doctor"),
        ([volume("shop_data", node, "own") for node in ("h2", "h3")], "stack volume use shop_data"),
        ([volume("shop_data", "h2", Options={"device": "/mnt/x"})], "is /mnt/x on h2"),
    ],
)
def test_compose_never_starts_without_data_that_the_cluster_has(entries, way_out):
    assert way_out in refusal(facts_of({"shop": DB}, entries))


def test_replicas_with_a_volume_on_each_node_get_the_servers_or_are_refused():
    text = DB.replace("image: db,", "image: db, deploy: {replicas: 2},")
    elsewhere = volume("shop_data", "h2", "own", IsHome=True)
    assert "scale its service to 1" in refusal(facts_of({"shop": text}, [elsewhere]))
    facts = facts_of({"shop": text}, [elsewhere, volume("shop_data", "h1", "own")])
    assert refusal(facts) == ""
    assert plan_of(facts).moved() == []
    assert "the different data on h2 stays there" in "".join(what_ends(plan_of(facts)))


def test_an_absolute_path_must_be_on_the_server_with_its_data():
    text = "services: {db: {image: db, volumes: [/srv/db:/data, /etc/x:/x:ro]}}"
    path = {"Name": "/srv/db", "Node": "h2", "NodeID": "id-h2", "Services": ["shop_db"]}
    said = refusal(facts_of({"shop": text}, paths=[path]), existing={"/srv/db"})
    assert "'stack volume use /srv/db h1'" in said
    assert "shop mounts /etc/x, which h1 does not have" in said


def test_stacks_that_share_something_return_together():
    facts = facts_of({"shop": DB, "blog": DB}, [volume("shop_data", services=["blog_db"])])
    assert "shares the network shared and the volume shop_data with shop: name blog too" in refusal(
        facts
    )
    assert refusal(facts, ("shop", "blog")) == ""


@pytest.mark.parametrize(
    ("of_server", "way_out"),
    [
        ({"has_compose": False}, "install Compose 2"),
        ({"occupied": {"/srv/compose/shop"}}, "another --directory"),
        ({"projects": {"shop"}}, "docker compose -p shop down"),
        ({"complaints": {"shop": "post_start is not allowed"}}, "install a newer Compose"),
        ({"free_bytes": 999}, "another disk"),
    ],
)
def test_a_server_that_does_not_suit_is_refused(of_server, way_out):
    facts = facts_of({"shop": DB}, [volume("shop_dir-files", Size=1000)])
    mount_path(facts, "shop_dir-files", "files", "/files")
    assert way_out in refusal(facts, **of_server)


def test_an_image_for_another_processor_is_refused():
    text = "services: {web: {image: web, platform: linux/%s}}"
    assert "does not run on the processor" in refusal(facts_of({"shop": text % "arm64"}))
    assert refusal(facts_of({"shop": text % "amd64"})) == ""


def test_only_a_lasting_stack_of_a_user_returns():
    facts = facts_of({"shop": DB, "branch": DB, proxy.STACK: DB})
    facts.services[1]["Spec"]["Labels"]["com.stackyard.preview"] = "shop"
    lines = list(unfit_stacks(facts, ["shop", "branch", proxy.STACK, "typo"]))
    assert [line.partition(":")[0].partition(",")[0] for line in lines] == [
        "branch is a preview",
        f"{proxy.STACK} is the built-in reverse proxy",
        "the cluster has no stack typo",
    ]

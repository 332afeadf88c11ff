"""After a server's death, one printed command brings back what is lost, and nothing else."""

import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.features.backups.convert import backups_json
from cluster.features.backups.rules.groups import last_backup_at
from cluster.features.backups.rules.offers import offer_findings
from cluster.features.doctor.findings.services import service_findings
from cluster.locality.homes import homes_of
from stack.engine_api.anonymous_volumes import anonymous_name
from tests.simulation.data_cluster import DataCluster
from tests.simulation.shop_checkouts import Shop

pytestmark = pytest.mark.with_features

HOSTS = ("h1", "h2", "h3", "h4")  # the last one is the manager


@pytest.fixture
def shop() -> Iterator[Shop]:
    cluster = DataCluster(dict.fromkeys(HOSTS, 0))
    with cluster.running():
        yield Shop(cluster)


def only_on(shop: Shop, *hosts: str) -> None:
    """Let only some hosts take new tasks and backups."""
    for host in HOSTS:
        availability = "active" if host in hosts else "pause"
        shop.stack("node", "update", "--availability", availability, host)


def deploy_on(shop: Shop, host: str, volumes: Any, **services: Any) -> None:
    only_on(shop, host)
    shop.describe(volumes, **services)
    shop.deploy()


def back_up(shop: Shop, *names: str) -> None:
    for name in names:
        shop.container_writes(name, {"text": "saved"})
    only_on(shop, *HOSTS)
    shop.stack("backup", "run", *names)


def lose(shop: Shop, *hosts: str) -> None:
    for host in hosts:
        shop.cluster.cut(shop.cluster.hosts[host])
        shop.cluster.hosts[host].power_off()
    shop.cluster.run_for(40)


def restored(shop: Shop) -> list[str]:
    """Return the volumes whose data has come from a backup."""
    return sorted(name for name, home in homes_of(shop.cluster.state).items() if home.origin)


def restore_commands(text: str) -> list[str]:
    return re.findall("`stack (backup restore [^`]*)`", text)


def the_command(shop: Shop) -> list[str]:
    """Return the words of the only command, which status, ps and the doctor must all have once."""
    state = shop.cluster.state
    now = shop.cluster.clock.now()
    found = (*offer_findings(state, now), *service_findings(state, now))
    [command] = restore_commands(shop.stack("status", "shop"))
    assert restore_commands(shop.stack("ps", "shop")) == [command]
    assert restore_commands(" ".join(one.text + one.remedy for one in found)) == [command]
    return shlex.split(command)


@pytest.mark.parametrize("is_removed", [False, True])
def test_one_command_restores_all_kinds_of_volumes_and_no_live_one(
    shop: Shop, is_removed: bool
) -> None:
    volumes = {"rows": {}, "log": {}, "live": {}, "part": {"name": "part-{{.Task.Slot}}"}}
    deploy_on(shop, "h2", volumes, live=["live:/live"])
    services = {
        "live": ["live:/live"],
        "db": ["rows:/rows", "log:/log", "/anonymous"],
        "web": ["./uploads:/uploads"],
        "shard": {"volumes": ["part:/part"], "deploy": {"replicas": 2}},
        "front": {"depends_on": ["db"]},
    }
    deploy_on(shop, "h1", volumes, **services)
    anonymous = anonymous_name("shop_db", 1, "/anonymous")
    lost = sorted(["shop_rows", "shop_log", "shop_dir-uploads", "part-1", "part-2", anonymous])
    back_up(shop, *lost, "shop_live")
    shop.container_writes("shop_live", {"text": "newer"})
    lose(shop, "h1")
    if is_removed:
        shop.stack("node", "rm", "--force", "h1")

    command = the_command(shop)
    assert command == ["backup", "restore", *lost]
    _, paragraph, *others = shop.stack("status", "shop").split("\n\n")
    assert paragraph.startswith("Stack shop lacks the data of shop_db, shop_shard, shop_web. ")
    assert "lacks the writes since 2023-11-14 22:1" in paragraph
    assert not [text for text in others if "`" in text]

    shop.stack(*command)
    assert all(shop.tasks(name) for name in services)
    assert restored(shop) == lost
    shop.container_writes("shop_rows", {"text": "newer"})
    assert "is not lost" in shop.stack(*command, code=1)
    assert shop.files("shop_rows") == shop.files("shop_live") == {"text": "newer"}
    assert not restore_commands(shop.stack("status", "shop"))


def test_a_command_that_is_typed_late_leaves_what_is_back_by_then(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}, "files": {}}, db=["rows:/rows"], web=["files:/files"])
    back_up(shop, "shop_rows", "shop_files")
    lose(shop, "h1")
    command = the_command(shop)
    said = shop.stack("backup", "restore", "shop_rows")
    assert restore_commands(said)[0] == "backup restore shop_files"
    shop.container_writes("shop_rows", {"text": "newer"})
    assert the_command(shop) == ["backup", "restore", "shop_files"]
    assert "Volume shop_rows is not lost, and stays as it is." in shop.stack(*command)
    assert shop.files("shop_rows") == {"text": "newer"}
    assert restored(shop) == ["shop_files", "shop_rows"]


def test_a_second_command_advises_no_removal_of_the_restored_volume(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}}, db=["rows:/rows"])
    only_on(shop, "h1", "h2")
    shop.stack("backup", "run", "shop_rows")
    lose(shop, "h1")
    command = the_command(shop)
    shop.stack(*command)
    assert "volume shop_rows is not lost: its data is on h2" in shop.stack(*command, code=1)


def test_a_volume_without_a_backup_is_named_and_holds_no_other_back(shop: Shop) -> None:
    volumes = {"rows": {}, "files": {"x-stack": {"backups": 0}}}
    deploy_on(shop, "h1", volumes, db=["rows:/rows"], web=["files:/files"])
    shop.container_writes("shop_files", {"text": "unsaved"})
    back_up(shop, "shop_rows")
    lose(shop, "h1")
    missing = "shop_files has no backup, and its services wait: begin without its data with `stack"
    assert shop.stack("status", "shop").count(missing) == 1
    assert missing in shop.stack(*the_command(shop))
    assert shop.tasks("db")
    assert "`stack volume use shop_files NODE`" in shop.stack("status", "shop")


def test_two_dead_nodes_have_one_command(shop: Shop) -> None:
    volumes = {name: {"x-stack": {"backups": 3}} for name in ("rows", "files")}
    deploy_on(shop, "h1", volumes, db=["rows:/rows"])
    deploy_on(shop, "h2", volumes, db=["rows:/rows"], web=["files:/files"])
    back_up(shop, "shop_rows", "shop_files")
    lose(shop, "h1", "h2")
    shop.stack(*the_command(shop))
    assert restored(shop) == ["shop_files", "shop_rows"]


def test_an_older_backup_needs_consent_while_a_newer_one_is_out_of_reach(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {"x-stack": {"backups": 2}}}, db=["rows:/rows"])
    shop.container_writes("shop_rows", {"text": "saved"})
    only_on(shop, "h1", "h2", "h3")
    shop.stack("backup", "run", "shop_rows")
    shop.cluster.cut(shop.cluster.hosts["h3"])
    shop.cluster.run_for(10)
    shop.container_writes("shop_rows", {"text": "newer"})
    shop.stack("backup", "run", "shop_rows", code=None)
    shop.cluster.hosts["h3"].is_connected = True
    shop.cluster.hosts["h3"].wake.set()
    lose(shop, "h1", "h2")
    command = the_command(shop)
    assert re.search("on h3, .*a newer .* is on h2, which is down", shop.stack("status", "shop"))
    assert "it takes --yes" in shop.stack(*command, code=2)
    shop.stack(*command, "--yes")
    assert shop.nodes("db") == {"h3"}


def test_a_backup_on_a_dead_node_is_named_and_gets_no_command(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}}, db=["rows:/rows"])
    only_on(shop, "h1", "h2")
    shop.stack("backup", "run", "shop_rows")
    only_on(shop, *HOSTS)
    lose(shop, "h1", "h2")
    said = shop.stack("status", "shop")
    assert "The newest backup of volume shop_rows is on h2, which is down: see `" in said
    assert not restore_commands(said)


@pytest.mark.parametrize("survivor", ["h2", "h1"], ids=["one is left", "all are lost"])
def test_a_member_goes_back_only_together_with_all_others(shop: Shop, survivor: str) -> None:
    def member(name: str, other: str) -> dict[str, Any]:
        return {"volumes": [f"{name}:/data"], "environment": {"PEERS": f"http://{other}:2380"}}

    volumes: dict[str, Any] = {"one": {}, "two": {}, "rows": {}}
    deploy_on(shop, survivor, volumes, two=member("two", "one"))
    members = {"one": member("one", "two"), "two": member("two", "one")}
    deploy_on(shop, "h1", volumes, db=["rows:/rows"], **members)
    assert homes_of(shop.cluster.state)["shop_two"].node_name == survivor
    back_up(shop, "shop_one", "shop_two", "shop_rows")
    forecast = shop.stack("cluster", "doctor", "--if-lost", "h1", code=1)
    assert ("stack volume use shop_one" in forecast) == (survivor == "h2")
    lose(shop, "h1")
    is_warned = "shop_one must not go back to a backup" in shop.stack("status", "shop")
    state = shop.cluster.state
    listed = backups_json(state, shop.cluster.clock.now())
    behind = [one["Name"] for one in listed if one.get("IsBehindMembers")]
    assert behind == ["shop_one"] * is_warned, "`stack node add --replace` passes over these"
    if survivor == "h1":
        assert (the_command(shop)[2:], is_warned) == (["shop_one", "shop_rows", "shop_two"], False)
    else:
        assert (the_command(shop)[2:], is_warned) == (["shop_rows"], True)


def test_a_service_that_names_its_lost_host_is_told_that_a_restore_is_not_all(shop: Shop) -> None:
    placement = {"placement": {"constraints": ["node.hostname == h1"]}}
    deploy_on(shop, "h1", {"rows": {}}, db={"volumes": ["rows:/rows"], "deploy": placement})
    back_up(shop, "shop_rows")
    lose(shop, "h1")
    assert the_command(shop)[2:] == ["shop_rows"]
    status = " ".join(shop.stack("status", "shop").split())
    assert "shop_rows start on h4 only once their constraints allow that" in status


def test_choosing_the_node_that_has_the_data_keeps_its_backups(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}}, db=["rows:/rows"])
    back_up(shop, "shop_rows")
    shop.stack("volume", "use", "shop_rows", "h1")
    lose(shop, "h1")
    assert the_command(shop)[2:] == ["shop_rows"]


def test_a_restore_after_an_earlier_loss_holds_no_later_one_back(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}, "uploads": {}}, db=["rows:/rows"], web=["uploads:/up"])
    back_up(shop, "shop_rows", "shop_uploads")
    lose(shop, "h1")
    shop.stack("backup", "restore", "shop_uploads")
    shop.cluster.hosts["h1"].is_connected = True
    shop.cluster.hosts["h1"].wake.set()
    shop.cluster.run_for(60)
    state = shop.cluster.state
    away = homes_of(state)["shop_uploads"].node_name
    for name in ("shop_rows", "shop_uploads"):
        shop.container_writes(name, {"text": "newer"})
    only_on(shop, "h1", away)  # so that each is backed up to the other's node
    shop.stack("backup", "run", "shop_rows")
    newest_at = last_backup_at(shop.cluster.state, "shop_rows")
    lose(shop, "h1")
    shop.stack(*the_command(shop))
    assert homes_of(shop.cluster.state)["shop_rows"].origin.taken_at == newest_at


def test_each_stack_and_each_service_outside_of_stacks_has_its_own_command(shop: Shop) -> None:
    deploy_on(shop, "h1", {"rows": {}}, db=["rows:/rows"])
    for name in ("one", "two"):
        options = ("--detach", "--no-resolve-image", "--mount", f"src={name}_data,dst=/data")
        shop.stack("service", "create", "--name", name, *options, "i")
    back_up(shop, "shop_rows", "one_data", "two_data")
    lose(shop, "h1")
    state = shop.cluster.state
    errors = {task.service_name: task.status.error for task in state.tasks if task.is_wanted}
    assert {name: restore_commands(error) for name, error in errors.items()} == {
        "shop_db": ["backup restore shop_rows"],
        "one": ["backup restore one_data"],
        "two": ["backup restore two_data"],
    }
    assert len(list(offer_findings(state, shop.cluster.clock.now()))) == 3


def test_a_long_command_is_never_cut(shop: Shop) -> None:
    keys = [f"{'long-' * 10}{number}" for number in range(20)]
    deploy_on(shop, "h1", dict.fromkeys(keys), db=[f"{key}:/{key}" for key in keys])
    names = sorted(f"shop_{key}" for key in keys)
    only_on(shop, *HOSTS)
    shop.stack("backup", "run", names[0])
    lose(shop, "h1")
    assert the_command(shop)[2:] == names

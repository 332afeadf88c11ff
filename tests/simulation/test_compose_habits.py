"""Commands and warnings behave as users of Compose expect, with the real client and leader."""

import pytest

from cluster.locality.host_names import naming_of
from stack.engine_api.host_names import MIGRATED_LABEL
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]


def lines_with(printed: str, text: str) -> list[str]:
    return [line for line in printed.splitlines() if text in line]


def test_warnings_of_one_kind_take_one_line(shop: Shop) -> None:
    names = ("api", "db", "web")
    services = {
        name: {"restart": "on-failure", "volumes": [f"{name}:/own", "db:/all", f"./{name}:/path"]}
        for name in names
    }
    shop.describe({name: {} for name in names}, **services)
    printed = shop.deploy()
    [jobs] = lines_with(printed, "still running")
    assert "shop_api, shop_db, shop_web are" in jobs
    [paths] = lines_with(printed, "kept in")
    assert "./web are kept in volumes" in paths


def test_a_restart_waits_for_the_services_that_follow_and_ps_lists_only_the_new_task(
    shop: Shop,
) -> None:
    how = {"condition": "service_started", "restart": True}
    shop.deploy(db={}, api={"depends_on": {"db": how}}, web={"depends_on": {"api": how}})
    before = shop.task_ids("db", "api", "web")
    code, printed = shop.cluster.type(("-p", "shop", "restart", "--stable", "0", "db"))
    after = shop.task_ids("db", "api", "web")
    assert (code, len({*before, *after})) == (0, 6), printed
    project = ("-f", str(shop.here / "compose.yml"))
    assert shop.stack(*project, "ps", "-q", "db").split() == [after[0][:12]]
    assert len(shop.stack(*project, "ps", "-aq", "db").split()) == 2
    fields = "{{.Project}} {{.Service}} {{.State}} {{.Health}} {{.ExitCode}}"
    assert shop.stack(*project, "ps", "--format", fields, "db") == "shop db running healthy 0\n"


def test_a_short_name_that_begins_several_ids_means_the_projects_service(shop: Shop) -> None:
    shop.deploy(one={}, two={})
    [name] = {service.id[0] for service in shop.cluster.state.services}
    shop.deploy(one={}, two={}, **{name: {}})
    assert f"shop_{name} stopped" in shop.stack("-p", "shop", "stop", name)


@pytest.mark.parametrize("length", [54, 62])
def test_a_preview_with_a_long_name_gets_files_and_their_edits(shop: Shop, length: int) -> None:
    for content in ("1", "2"):
        shop.write({"site.conf": content})
        shop.deploy("--preview", "p" * length, web=["./site.conf:/site.conf:ro"])
    names = [secret.spec.name for secret in shop.cluster.state.secrets]
    assert [name.partition("_")[0] for name in names] == ["p" * length] * 2


def test_the_leader_knows_a_migrated_name_after_a_stop_for_data_without_a_record(
    shop: Shop,
) -> None:
    name = "0123456789ab"
    labels = {MIGRATED_LABEL: f"1={name} 2=db"}
    shop.deploy(mq={"volumes": ["./data:/data"], "deploy": {"labels": labels, "replicas": 2}})
    assert MIGRATED_LABEL not in shop.stack("service", "inspect", "shop_mq")
    shop.stack("-p", "shop", "stop")
    shop.stack("-p", "shop", "start")
    namings = {task.slot: naming_of(shop.cluster.state, task) for task in shop.tasks("mq")}
    assert {slot: one and one.last_name for slot, one in namings.items()} == {1: name, 2: ""}

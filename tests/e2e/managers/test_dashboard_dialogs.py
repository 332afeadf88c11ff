"""The dashboard's actions in a real browser: what their questions say, and what they change.

All tests share one cluster, one stack and one page.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.e2e.managers.dashboard_shop import (
    MARKUP,
    QUICK,
    TAG,
    Shop,
    View,
    paused,
    push,
    shop,
    view,
)
from tools.lab.cluster import Container, lean, wait_for
from tools.lab.engine import image_archive
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup
from tools.workloads.real_databases import PGDATA, PSQL, postgres

if TYPE_CHECKING:
    from playwright.sync_api import Route

__all__ = ["shop", "view"]


def test_buttons_change_services_and_nodes(shop: Shop, view: View) -> None:
    group = shop.group
    view.go(shop.service("shop_web"), "2 of 2")
    before = {container.id for container in group.wait_running("shop_web", 2)}
    view.act("Restart", said="restarts")
    first, *others = group.wait_running("shop_web", 2, without=before)
    [restarted] = [one for one in group.running_tasks("shop_web") if one.id == first.task]
    view.act(f"Restart web.{restarted.slot}", said=f"web.{restarted.slot} restarts")
    after = group.wait_running("shop_web", 2, without=[first.id])
    assert {one.id for one in others} < {one.id for one in after}
    view.act("Scale", replicas="1", said="1 of 1")
    view.act("Roll back", said="rolls back")
    group.wait_running("shop_web", 2)

    worker = WORKERS[-1]
    view.go(shop.node(worker), f"h{worker}")
    view.act("Drain", said=f"h{worker} is drained")
    assert group.node_of(worker)["Spec"]["Availability"] == "drain"
    view.act("Activate", said=f"h{worker} is active")
    assert group.node_of(worker)["Spec"]["Availability"] == "active"
    view.act("Promote to manager", said=f"h{worker} becomes a manager")
    group.wait_role(worker, "manager")
    view.act("Demote to worker", said=f"h{worker} becomes a worker")
    group.wait_role(worker, "worker")
    assert view.watched.wrong == []

    entries = group.rows("audit", "--limit", "4")
    assert {one["Who"] for one in entries} == {"user root"}


def test_a_number_cannot_be_confirmed_before_its_own_trial_is_shown(shop: Shop, view: View) -> None:
    page = view.watched.page
    held: list[Route] = []

    def type_and_hold(number: str) -> Route:
        count = len(held)
        field.fill(number)
        assert button.is_disabled()
        assert "task" not in question.locator(".trial").inner_text()
        wait_for("the trial", lambda: page.title() and len(held) > count)  # lets handlers run
        return held[-1]

    view.go(shop.service("shop_web"), "2 of 2")
    question = view.ask("Scale", "The cluster starts 1 new task", replicas="3")
    field = question.get_by_label("Number of tasks")
    button = question.locator("button[type=submit]")
    page.route("**/scale/try", lambda route: held.append(route))  # noqa: PLW0108 - needs a function
    with shop.group.unchanged("shop_web"):
        outdated = type_and_hold("5")
        field.press("Enter")
        type_and_hold("0").continue_()
        view.see("It runs nowhere afterwards")
        outdated.continue_()
        type_and_hold("4").fulfill(status=503, json={"message": MARKUP})
        view.see(f"could not check what would happen: {MARKUP}", "Scale anyway")
        assert field.input_value() == "4"
        field.fill("-1")
        assert button.is_disabled()
        view.cancel()
    page.unroute("**/scale/try")
    assert view.watched.wrong == []


@pytest.mark.variant(of="test_buttons_change_services_and_nodes")
def test_a_rollback_shows_the_volume_that_changes_first(shop: Shop, view: View) -> None:
    group = shop.group
    for volume, others in (("old", {}), ("new", {"extra": lean()})):
        services = {"app": {**lean(**QUICK), "volumes": [f"{volume}:/data"]}, **others}
        file = group.compose_file({"services": services, "volumes": {volume: {}}})
        options = ("--stable", "0", "--resolve-image", "never", "--accept", "old")
        group.stack("deploy", *options, "-c", file, "swap")
    change = "It gets volume swap_old at /data, in place of volume swap_new."
    [container] = group.wait_running("swap_app", 1)
    with group.unchanged("swap_app", "swap_extra"):
        view.go(shop.service("swap_app"), "1 of 1")
        view.ask("Roll back", change)
        view.cancel()
        view.go("stacks/swap", "Revision 2")
        view.ask("Roll back to this", change, "It is removed. swap_extra.1 stops.")
        view.cancel()
        group.enter(container, "touch", "/data/new")
        trial = "/stackyard/services/swap_app/rollback/try"
        wait_for("the report of the write", lambda: group.api("POST", trial)["Refusals"])
        view.is_refused("Roll back to this", because="which stays in volume swap_new")
    group.stack("rm", "swap")
    group.stack("volume", "rm", "--yes", "swap_old", "swap_new")


@dataclass
class Asked:
    """The stacks `asked` and `loose`, which have written all their data on `host`."""

    group: ManagerGroup
    host: int
    path: Path

    def run(self, service: str, script: str) -> str:
        """Run a script in the only container of a service, once that runs."""
        [container] = self.group.wait_running(service, 1)
        return self.run_in(container, script)

    def run_in(self, container: Container, script: str) -> str:
        """Return what a script prints in a container, or "" if it fails."""
        done = self.group.enter(container, "sh", "-c", script)
        return "" if done.returncode else done.stdout.strip()


@pytest.fixture
def asked(shop: Shop, tmp_path: Path) -> Iterator[Asked]:
    """PostgreSQL on a path that all nodes have, and services on a named and an anonymous volume.

    The last is in a stack of its own, as anonymous data stays with the other data of its stack.
    """
    group = shop.group
    host = WORKERS[0]
    group.lab.load_images(host, image_archive("guestbook"))
    (path := tmp_path / "db").mkdir()
    services = {
        "db": postgres(f"{path}:{PGDATA}"),
        "files": {**lean(**QUICK), "volumes": ["files:/data"]},
    }
    file = group.compose_file({"services": services, "volumes": {"files": {}}})
    with paused(group, [one for one in (*MANAGERS, *WORKERS) if one != host]):
        group.stack("deploy", "--stable", "0", "--resolve-image", "never", "-c", file, "asked")
        group.deploy("loose", {"notes": {**lean(**QUICK), "volumes": ["/data"]}})
    made = Asked(group, host, path)
    for service in ("loose_notes", "asked_files"):
        made.run(service, "echo kept > /data/note")
    trial = "/stackyard/services/loose_notes/scale/try"
    wait_for(
        "the report of the write", lambda: group.api("POST", trial, {"Replicas": 2})["Warnings"]
    )
    yield made
    group.stack("rm", "asked", "loose")
    volumes = {one["Name"] for one in group.api("GET", "/stackyard/volumes")["Volumes"]}
    own = (name for name in volumes if name.startswith(("asked_", "loose_")))
    group.stack("volume", "rm", "--yes", *own)


@pytest.mark.variant(of="test_buttons_change_services_and_nodes")
def test_scaling_and_draining_say_first_what_they_do_to_data(
    shop: Shop, view: View, asked: Asked
) -> None:
    check_scaling(shop, view, asked)
    check_drain(shop, view, asked)


def check_scaling(shop: Shop, view: View, asked: Asked) -> None:
    """The question shows a refusal, a warning and the place of the data while nothing has changed."""
    group = shop.group
    table = f"{PSQL} -c 'create table items as select generate_series(1, 100)' -c 'select 1'"
    wait_for("PostgreSQL to serve", lambda: asked.run("asked_db", table))
    warning = "start without what it has written to /data"
    audited = group.api("GET", "/stackyard/audit?limit=1")
    with group.unchanged("asked_db", "loose_notes", "asked_files"):
        view.go(shop.service("asked_db"), "1 of 1")
        view.is_refused("Scale", replicas="2", because=f"--accept {asked.path}")
        view.go(shop.service("asked_files"), "1 of 1")
        place = f"run on h{asked.host}, because their data is there: volume asked_files"
        view.ask("Scale", place, replicas="2")
        view.cancel()
        view.go(shop.service("loose_notes"), "1 of 1")
        view.ask("Scale", warning, replicas="2")
        view.cancel()
    assert group.api("GET", "/stackyard/audit?limit=1") == audited
    assert asked.run("asked_db", f"{PSQL} -c 'select count(*) from items'") == "100"

    view.act("Scale", replicas="2", shows=[warning], said="now wants 2 tasks")
    assert warning not in view.watched.page.locator(".toasts").inner_text()
    group.wait_running("loose_notes", 2)
    view.act("Scale", replicas="1", shows=["loose_notes.2 stops"], said="now wants 1 task")
    assert view.watched.wrong == []


def check_drain(shop: Shop, view: View, asked: Asked) -> None:
    """The question and the overview name what stops and moves, and anonymous data goes along."""
    group = shop.group
    name = f"h{asked.host}"
    [before] = group.wait_running("loose_notes", 1)
    view.go(shop.node(asked.host), name)
    question = view.ask("Drain", "loose_notes")
    row = question.locator("li[data-name=loose_notes]").inner_text()
    assert "moves with data" in row
    assert "anonymous volume at /data" in row
    for service, data in (("db", str(asked.path)), ("files", "volume asked_files")):
        row = question.locator(f"li[data-name=asked_{service}]").inner_text()
        assert ("stops" in row, data in row) == (True, True)
    view.cancel()
    assert group.node_of(asked.host)["Spec"]["Availability"] == "active"

    try:
        with stalled(group, asked.host):  # so that the move is still under way
            view.act("Drain", shows=["moves with data"], said=f"{name} is drained")
            view.go("stacks", "its replacement waits", f"drain of {name} moves volume loose_notes")
            view.go("", "Needs attention")
            problems = view.watched.page.locator(".problems li")
            for service in ("db", "files"):
                down = problems.filter(has_text=f"asked_{service} 0 of 1")
                down.filter(has_text=f"{name}, which is drained").wait_for()
        [moved] = group.wait_running("loose_notes", 1, without=[before.id])
        assert moved.host != asked.host
        assert asked.run_in(moved, "cat /data/note") == "kept"
    finally:
        view.go(shop.node(asked.host), name)
        view.act("Activate", said=f"{name} is active")
    assert asked.run("asked_files", "cat /data/note") == "kept"
    assert view.watched.wrong == []


@contextmanager
def stalled(group: ManagerGroup, host: int) -> Iterator[None]:
    """Keep a node from doing anything, while it still counts as ready."""
    with group.long_heartbeats():
        group.lab.freeze(host)
        try:
            yield
        finally:
            group.lab.thaw(host)


@pytest.mark.variant(of="test_buttons_change_services_and_nodes")
def test_a_cron_job_shows_its_runs_and_is_run_by_a_button(shop: Shop, view: View) -> None:
    job = {**lean(), "command": [MARKUP], "x-stack": {"schedule": "0 3 29 2 *"}}
    del job["deploy"]
    shop.group.deploy("night", {"job": job})
    view.go(shop.service("night_job"), "scheduled", "0 3 29 2 *", "next run", "No runs yet")
    view.act("Run now", said="night_job runs")
    view.go(shop.service("night_job"), "last run failed", "by hand", MARKUP)
    view.go("", "night_job", "last run failed")
    # Docker's client does not wait for replicas.
    shop.group.docker("service", "update", "--no-resolve-image", "--env-add", "A=1", "night_job")
    shop.group.docker("service", "rollback", "night_job")
    shop.group.stack("rm", "night")


@pytest.mark.variant(of="test_buttons_change_services_and_nodes")
def test_redeploy_gets_a_moved_tag_and_rollback_returns_to_the_old_image(
    shop: Shop, view: View
) -> None:
    [old] = shop.group.wait_running("shop_db", 1)
    push(shop.group, "new")
    view.go(shop.service("shop_db"), "1 of 1")
    view.act("Redeploy", said="gets its newest image")
    view.see("Rolling out:")
    assert shop.content("shop_db", without=[old.id]) == "new"
    view.see("rolled out")
    view.act("Redeploy", said="has the newest image already")
    [new] = shop.group.wait_running("shop_db", 1)
    view.go("stacks/shop", "differs from its revision")
    view.act("Roll back to this", shows=["shop_db", "Image", TAG], said="returns to revision 1")
    assert shop.content("shop_db", without=[new.id]) == "old"
    assert view.watched.wrong == []

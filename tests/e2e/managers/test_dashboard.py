"""The dashboard in a real browser: all views, backups, the loss of a node, and signing in.

All tests share one cluster, one stack, one browser and mostly one page.
"""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.managers.dashboard_shop import MARKUP, PHONE, Shop, View, paused, shop, view
from tools.lab.cluster import lean, wait_for
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup, healed
from tools.support.browser import opened
from tools.support.certificates import TestAuthority

__all__ = ["shop", "view"]

PORT = 2376
HOUR_S = 3600


def test_every_view_shows_its_data_and_markup_stays_text(shop: Shop, view: View) -> None:
    visit_all(shop, view)
    lifetime_s = 84 * HOUR_S  # three and a half days
    shop.group.api("POST", "/stacks/draft/preview", {"Lifetime": lifetime_s * 10**9})
    try:
        view.go("stacks", "draft", "preview, expires in 3 days")
    finally:
        shop.group.stack("rm", "--preview", "draft")
    view.watched.page.get_by_role("link", name="draft", exact=True).wait_for(state="detached")


@pytest.mark.variant(of="test_every_view_shows_its_data_and_markup_stays_text")
def test_nothing_is_clipped_on_a_phone(shop: Shop) -> None:
    with shop.dashboard_at(MANAGERS[0], PHONE) as view:
        visit_all(shop, view)
        view.watched.page.locator("main p").last.evaluate("one => one.style.width = '500px'")
        assert view.watched.clipped()


def test_a_long_task_name_wraps_beside_its_dot(view: View) -> None:
    view.go("", "shop_web.1")
    indents_of_lines = """cell => {
      cell.style.width = "50px";
      const name = document.createRange();
      name.selectNode(cell.lastChild);
      const dotEnd = cell.firstChild.getBoundingClientRect().right;
      const indents = [...name.getClientRects()].map((line) => line.left - dotEnd);
      cell.style.width = "";
      return indents;
    }"""
    indents = view.watched.page.locator(".named .cell").first.evaluate(indents_of_lines)
    assert len(indents) > 1
    assert min(indents) > 0


def visit_all(shop: Shop, view: View) -> None:
    group, web = shop.group, shop.service("shop_web")
    view.go("", "Overview", "shop_broken", MARKUP)
    view.go("stacks", "Stacks", "web", "2 of 2", "completed", MARKUP)
    view.go("stacks/shop", "History", "root@")
    view.go("stacks/shop?tab=logs", f"web.2{MARKUP}", "once.1done")
    view.go(shop.service("shop_once"), "once.1", "completed")
    view.go(shop.service("shop_broken"), "0 of 1", MARKUP)
    view.go(web, "web.1", "web.2")
    link = view.watched.page.get_by_role("link", name="8471→80/tcp").get_attribute("href")
    assert link in [f"http://{group.address(host)}:8471/" for host in MANAGERS]
    view.go(f"{web}?tab=logs", MARKUP)
    view.watched.page.get_by_label("Time").select_option(label="From … to …")
    view.go(f"{web}?tab=logs", f"web.2{MARKUP}")
    view.go(f"{web}?tab=settings", "PASSWORD", "shop_pass", "shop_conf", "shop_default")
    view.go(f"{web}?tab=usage", "CPU")
    view.go(f"{web}?tab=history", "root@")
    view.go("nodes", "5 nodes, all ready", "leader", "h5")
    view.go(shop.node(5), "h5", f"note={MARKUP}", "Traffic", "Managers left: 3 of 3")
    view.go("networks", "shop_default", "ingress")
    network = next(one for one in group.api("GET", "/networks") if one["Name"] == "shop_default")
    view.go(f"networks/{network['Id']}", "Members", "shop_web", "Traffic by node", "Connections")
    view.see("not encrypted")
    view.go("volumes", "shop_data", "shop_db")
    view.watched.page.get_by_role("button", name="Measure sizes").click()
    view.see("0 B")
    view.go("images", "stackyard/test:1", "Disk free", "h5")
    view.go("secrets", "shop_pass", "shop_conf", "shop_web")
    view.go("activity", "stack deploy", "root@h")
    assert group.node_of(5)["ID"] not in view.watched.page.locator("main").inner_text()
    view.go("activity?tab=events", "shop_web", "created")
    view.go("doctor", "No diagnosis yet")
    view.watched.page.get_by_role("button", name="Look for problems").click()
    view.go("doctor", "shop_broken")


@pytest.mark.variant(of="test_every_view_shows_its_data_and_markup_stays_text")
def test_a_failed_update_shows_its_reason_and_the_way_back(shop: Shop) -> None:
    def deploy(script: str, check: str) -> None:
        service = {
            **lean(update_config={"monitor": "60s"}, restart_policy={"delay": "1s"}),
            "command": ["sh", "-c", f"{script}; trap exit TERM; sleep infinity & wait"],
            "healthcheck": {"test": check, "interval": "1s", "retries": 1, "start_period": "1s"},
        }
        file = shop.group.compose_file({"services": {"a_service_with_a_long_name": service}})
        options = ("--detach", "--no-atomic", "--resolve-image", "never")
        shop.group.stack("deploy", *options, "-c", file, "blog")

    name = "blog_a_service_with_a_long_name"
    deploy("true", "true")
    [good] = shop.group.wait_running(name, 1)
    try:
        with shop.dashboard_at(MANAGERS[0], PHONE) as view:
            deploy("true", "echo no $$((6 * 7)); false")
            view.go(shop.service(name), "health check failed", "no 42", "stack rollback blog 1")
            deploy("echo missing $$((2 * 4)); exit 3", "true")
            for path in ("", "stacks", "stacks/blog", shop.service(name)):
                view.go(path, "exited with code 3", "missing 8", "stack rollback blog 1")
            view.go("stacks/blog", "Revision 3", "Health check", "Command")
            view.act("Roll back to revision 1", shows=["Command"], said="returns to revision 1")
            shop.group.wait_running(name, 1, without=[good.id])
            view.go(shop.service(name), "1 of 1")
            view.go("stacks/blog", "Revision 4")
            heads = view.watched.page.locator(".history header").all_inner_texts()
            assert ["failed" in one for one in heads] == [False, False, True, False]
            assert ["Roll back to this" in one for one in heads] == [False, True, False, True]
            assert "rolled back" in heads[1]

            view.go("stacks/blog", "1 of 1", "Revision 4")
            view.watched.page.locator(".error-text").wait_for(state="detached")
    finally:
        shop.group.stack("rm", "blog")


@pytest.mark.variant(of="test_every_view_shows_its_data_and_markup_stays_text")
def test_the_logs_of_a_removed_stack_are_searched_in_a_range_of_time(shop: Shop, view: View):
    page = view.watched.page
    long_line = "printf '%020000d level=\\033[31merror\\033[0m\\n' 0"
    script = f"echo calm; echo 'trouble {MARKUP}'; {long_line}; exit 3"
    job = {"image": "stackyard/test:1", "command": ["sh", "-c", script], "restart": "no"}
    file = shop.group.compose_file({"services": {"job": job}})
    shop.group.stack("deploy", "--detach", "--resolve-image", "never", "-c", file, "past")
    wait_for(
        "the failure", lambda: [t for t in shop.group.tasks("past_job") if t.state == "failed"]
    )
    shop.group.stack("rm", "past")

    view.go("stacks/past", "There is no such stack")
    page.get_by_role("link", name="Logs from before its removal").click()
    view.see("job.1calm", f"job.1trouble {MARKUP}", "exited with code 3", "3 lines")

    page.get_by_label("Find in the log").fill("trouble")
    page.get_by_role("button", name="Search").click()
    view.see("1 line")
    assert "calm" not in page.get_by_role("log").inner_text()
    assert page.locator("mark").all_inner_texts() == ["trouble"]

    page.get_by_label("Find in the log").fill("LEVEL=Error")
    page.get_by_role("button", name="Search").click()
    page.locator(".ansi-1 mark").wait_for()
    assert page.locator("mark").all_inner_texts() == ["level=", "error"]
    page.get_by_role("button", name="Show all").click()
    view.see(f"{'0' * 20000} level=error")

    page.get_by_label("Time").select_option(label="From … to …")
    page.get_by_label("To", exact=True).fill("2020-01-01T00:00")
    page.get_by_role("button", name="Search").click()
    view.see("No line in this time has this")
    view.go("stacks", "Stacks")  # this also fails if the markup has opened a dialog


@dataclass
class Kept:
    """The stack `kept`, all of which runs on `host`, and the dashboard of another manager."""

    host: int
    view: View


@pytest.fixture(scope="module")
def kept(shop: Shop) -> Iterator[Kept]:
    """A database with backups and a service without data, both on the leader, seen on a phone."""
    group = shop.group
    leader = group.leader()
    check = {"test": ["CMD", "true"], "interval": "1s"}
    db = {**lean(), "volumes": ["rows:/rows", "/srv:/files"], "healthcheck": check}
    volumes = {"rows": {"x-stack": {"backups": 1, "offsite": True}}}
    file = group.compose_file({"services": {"db": db, "free": lean()}, "volumes": volumes})
    with paused(group, [host for host in (*MANAGERS, *WORKERS) if host != leader]):
        group.stack("deploy", "--stable", "0", "--resolve-image", "never", "-c", file, "kept")
    wait_for(
        "a restore test",
        lambda: not group.stack("backup", "verify", "kept_rows", code=None).returncode,
    )
    with shop.dashboard_at(next(host for host in MANAGERS if host != leader), PHONE) as view:
        yield Kept(leader, view)
    group.stack("rm", "kept")
    group.stack("backup", "rm", "--yes", "kept_rows")
    group.stack("volume", "rm", "--yes", "kept_rows")


def test_backups_are_shown_with_their_age_and_taken_by_a_button(shop: Shop, kept: Kept) -> None:
    group = shop.group
    view = kept.view
    view.go("volumes", "Kept on", "healthy", "It is not backed up off-site")
    (size,) = re.findall(r"kept_rows .*?([\d.]+ k?B)", group.stack("volume", "ls").stdout)
    view.see("not enough", "path /srv has no backups", f"the volume's files{size}")
    view.see("Bind mounts that keep services on a node", "/srv")
    page = view.watched.page

    def backup_of(table: str, name: str) -> str:
        listed = page.get_by_role("table", name=table, exact=True)
        column = listed.locator("thead th").all_inner_texts().index("Backup")
        row = listed.locator("tbody tr").filter(has_text=name).first
        return row.locator("td").nth(column).inner_text().strip()

    assert backup_of("Volumes", "kept_rows").startswith("on h")
    assert backup_of("Volumes", "shop_data") == backup_of("Bind mounts", "/srv") == "none"
    view.go("", "is not backed up off-site", "none off-site", "without backups: shop_data, /srv.")

    def newest() -> str:
        listed = group.api("GET", "/stackyard/volumes")["Copies"]
        return str(next(one for one in listed if one["Name"] == "kept_rows")["Kept"][0]["TakenAt"])

    before = newest()
    view.act("Back up kept_rows", said="the backup is kept until")
    view.see("Backed up")
    wait_for("the new backup", lambda: newest() > before)
    second = newest()[: len("2000-01-01T00:00:00")]
    view.watched.page.locator(
        f".newest [data-name=kept_rows] time[datetime^='{second}']"
    ).wait_for()

    view.watched.page.get_by_role("button", name="Back up kept_rows").click()
    view.watched.page.get_by_label("Where").select_option("off-site")
    view.watched.page.locator("dialog button[type=submit]").click()
    view.go("", "The backup has failed", "stack backup offsite set")
    page.locator(".newest .job-head time").wait_for()
    page.get_by_role("button", name="Close the result for kept_rows").click()
    page.get_by_text("The backup has failed").wait_for(state="detached")

    failure = {"Steps": [], "Error": "its node is down", "IsDone": True}
    page.route("**/kept_rows/backup", lambda route: route.fulfill(json={"ID": "old"}))
    page.route("**/volume-jobs/old", lambda route: route.fulfill(json=failure))
    view.act("Back up kept_rows", said="The backup has failed")
    page.unroute_all()
    group.stack("backup", "run", "kept_rows")
    page.get_by_text("The backup has failed").wait_for(state="detached")
    entries = group.api("GET", "/stackyard/audit?limit=20")
    audited = {(one["Action"], one["Who"]) for one in entries}
    assert {("backup run", "user root"), ("backup offsite run", "user root")} <= audited


def test_a_killed_leader_has_the_foretold_effects(shop: Shop, kept: Kept) -> None:
    group = shop.group
    view = kept.view
    name = f"h{kept.host}"
    view.go("", f"kept without {name}", "kept_db stops")
    view.go(shop.node(kept.host), "Managers left: 2 of 3", "stack backup restore kept_rows")
    services = view.outcomes("Services")
    assert services["kept_db"] == "stops"
    assert services["kept_free"] in ("moves", "may move")  # the lab's image is in no registry
    data = view.outcomes("Data")
    assert (data["kept_rows"], data["path /srv"]) == ("restore by hand", "lost")
    assert view.outcomes("Cluster") == {"managers": "majority", "registry": "keeps running"}
    printed = json.loads(
        group.stack("cluster", "doctor", "--if-lost", name, "--json", code=1).stdout
    )
    assert {one["Name"]: one["Outcome"] for one in printed if one["Kind"] == "service"} == services
    [of_volume] = [one for one in printed if one["Name"] == "kept_rows"]
    node = shop.node(kept.host)
    free = shop.service("kept_free")

    def has_happened(service: str, outcome: str) -> bool:
        tasks = [task for task in group.tasks(service) if task.desired == "running"]
        if not tasks:
            return False
        if outcome == "stops":
            return all(task.state == "pending" and name in task.error for task in tasks)
        return all(task.state == "running" and task.node != name for task in tasks)

    with shop.dashboard_at(kept.host) as lost:
        lost.go("nodes", "5 nodes, all ready")
        view.go("nodes", "5 nodes, all ready")
        with healed(group):
            group.hurt(kept.host, "kill")
            group.asked = next(host for host in MANAGERS if host != kept.host)
            lost.see("Connection lost", "What you see is from")
            view.see("1 not ready")
            view.go(node, "If this node does not come back", "stack backup restore kept_rows")
            for service, outcome in services.items():
                wait_for(f"that {service} {outcome}", partial(has_happened, service, outcome))
            view.go("", "is down", f"is on {name}, which is down", "back or restored")
            first = view.watched.page.locator(".problems li").first
            first.filter(has_text=f"{name} node is down").wait_for()
            for path in ("", "stacks/kept"):
                view.go(path, "kept waits for lost data", "path /srv has no backup")
                assert view.watched.page.get_by_text("stack backup restore kept_rows").count() == 1
            restored = group.api("GET", "/stackyard/volumes/kept_rows/recovery")
            assert restored["TakenAt"] == of_volume["BackupAt"]
            view.go(free, "1 of 1")
            view.act("Scale", replicas="0", said="0 of 0")
        lost.see("5 nodes, all ready")
        lost.watched.page.get_by_text("Connection lost").wait_for(state="detached")
        assert view.watched.wrong == lost.watched.wrong == []


def test_other_answers_do_not_make_an_old_state_look_newer(shop: Shop, view: View) -> None:
    page = view.watched.page
    view.go("nodes", "5 nodes")
    page.route("**/stackyard/changes*", lambda route: route.abort())
    view.see("What you see is from")
    first = page.locator(".notices").inner_text()
    for _ in range(2):
        with page.expect_event("requestfailed"):
            page.evaluate("import('./api.js').then((api) => api.getText('/_ping'))")
            assert page.locator(".notices").inner_text() == first
    page.unroute("**/stackyard/changes*")
    page.get_by_text("Connection lost").wait_for(state="detached")


@pytest.mark.variant(of="test_a_read_only_token_opens_the_dashboard_over_tcp")
@pytest.mark.usefixtures("kept")
def test_tokens_sign_in_with_their_permissions(shop: Shop) -> None:
    group = shop.group
    looking = group.stack("token", "create", "wallboard", "--read-only").stdout.strip()
    deploying = group.stack("token", "create", "pipeline", "--stack", "shop").stdout.strip()
    with served_over_tls(group, MANAGERS[0]) as address, opened(shop.browser, address) as watched:
        view, page = View(watched), watched.page

        def sign_in(token: str) -> None:
            page.get_by_label("Token").fill(token)
            page.get_by_role("button", name="Sign in").click()

        sign_in("stk_wrong")
        view.see("invalid deploy token")
        sign_in(looking)
        view.see("token wallboard, read-only")
        view.go(shop.service("shop_web"), "web.1")
        assert not view.buttons() & {"Scale", "Redeploy", "Restart", "Roll back"}
        view.go(shop.node(WORKERS[0]), f"h{WORKERS[0]}", "Traffic", "Managers left")
        assert not view.buttons() & {"Drain", "Promote to manager"}
        view.go("", "Newest backups", "none off-site", "kept without h")
        assert "Back up" not in view.buttons()
        view.go("activity", "token create")
        group.stack("token", "rm", "wallboard")
        view.see("Sign in with a token")

        sign_in(deploying)
        view.see("token pipeline", "for stack shop")
        assert page.get_by_role("link", name="Activity").count() == 0
        view.go("activity", "signed in with a token for shop")
        view.go("volumes", "shop_data")
        view.go("", "Volumes without backups: shop_data")
        assert "kept" not in page.locator("main").inner_text()
        view.go("stacks/shop?tab=logs", MARKUP)
        view.go(f"{shop.service('shop_web')}?tab=settings", "PASSWORD", "shop_default")
        view.go(shop.node(WORKERS[0]), f"h{WORKERS[0]}")
        assert not view.buttons() & {"Drain", "Promote to manager"}
        view.go(shop.service("shop_broken"), "0 of 1")
        view.is_refused("Scale", replicas="2", because="for a token with --allow capabilities")
        view.go(shop.service("shop_web"), "web.1")
        view.act("Scale", replicas="1", said="1 of 1")

        wrong = page.evaluate("Date.now()") / 1000 + 3 * HOUR_S
        page.clock.set_system_time(wrong)
        page.reload()
        view.see("web.1", "running")
        assert page.evaluate("Date.now()") / 1000 >= wrong
        assert "3 h" not in page.locator("main").inner_text()
        assert watched.wrong == []


@contextmanager
def served_over_tls(group: ManagerGroup, host: int) -> Iterator[str]:
    """Have a manager serve the dashboard on TCP as well, and give its address there."""
    address = group.address(host)
    server = TestAuthority().fill(Path(group.docker_config) / "page", address=address)
    group.lab.kill_stackd(host)
    group.lab.start_stackd(
        host,
        *("--host", f"tcp://{address}:{PORT}", "--accept-tokens"),
        *("--tlscacert", str(server / "ca.pem"), "--tlscert", str(server / "cert.pem")),
        *("--tlskey", str(server / "key.pem")),
    )
    try:
        wait_for("a leader", group.has_leader)
        yield f"https://{address}:{PORT}/ui/"
    finally:
        group.lab.kill_stackd(host)
        group.lab.start_stackd(host)
        wait_for("a leader", group.has_leader)

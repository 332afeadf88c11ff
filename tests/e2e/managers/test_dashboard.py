"""The dashboard in a real browser: all views and actions, the loss of a node, and signing in.

All tests share one cluster, one stack, one browser and mostly one page.
"""

import base64
import json
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Container, idle, lean, wait_for
from tools.lab.engine import image_archive
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup, healed
from tools.support.browser import WIDE, WatchedPage, chromium, opened
from tools.support.certificates import TestAuthority
from tools.support.dashboard_server import dashboard_address
from tools.workloads.real_databases import PGDATA, PSQL, postgres

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Locator, Route

MARKUP = "<img src=x onerror=alert(1)>"
"""A user's text that must stay text; where it does not, the browser opens a dialog."""

CANARIES = ("canary-4711", base64.b64encode(b"canary-4711").decode())
"""What no page may have, in any form."""

PHONE = (400, 800)
PORT = 2376
QUICK = {"update_config": {"parallelism": 0, "monitor": "1s"}}
TAG = "shop-db:1"
HOUR_S = 3600
WITHOUT_SERVER_TIME = "Headers.prototype.get = () => null"
"""Makes the dashboard follow the browser's clock, which a test can set."""


@dataclass
class View:
    """A page of the cluster in a browser."""

    watched: WatchedPage

    def go(self, path: str, *texts: str) -> None:
        """Open a view, wait until it shows texts, and check what it must not have."""
        page = self.watched.page
        page.evaluate("path => { location.hash = path }", f"#/{path}")
        self.see(*texts)
        content = page.content()
        assert not [canary for canary in CANARIES if canary in content], path
        if not path.startswith("activity"):  # which lists removed services
            assert "removed service" not in content, path
        assert page.locator("img[src=x]").count() == 0, path
        assert self.watched.wrong == [], path
        if page.viewport_size and page.viewport_size["width"] == PHONE[0]:
            page.locator(".waiting").first.wait_for(state="detached")
            assert self.watched.clipped() == [], path

    def see(self, *texts: str) -> None:
        """Wait until texts are in the view or a message."""
        for text in texts:
            self.watched.page.locator("body").filter(has_text=text).wait_for()

    def act(self, button: str, *, said: str, shows: Sequence[str] = (), **fields: str) -> None:
        """Click an action, fill in and confirm its question, and wait for the result."""
        question = self.ask(button, *shows, **fields)
        question.locator("button[type=submit]").click()
        question.wait_for(state="detached")
        self.see(said)

    def is_refused(self, button: str, *, because: str, **fields: str) -> None:
        """Read in the question of an action why it is refused, and that it cannot be confirmed."""
        question = self.ask(button, **fields)
        question.get_by_role("alert").filter(has_text=because).wait_for()
        assert question.locator("button[type=submit]").is_disabled()
        self.cancel()

    def cancel(self) -> None:
        """Close the open question without an answer."""
        question = self.watched.page.get_by_role("dialog")
        question.get_by_role("button", name="Cancel").click()
        question.wait_for(state="detached")

    def ask(self, button: str, *shows: str, **fields: str) -> Locator:
        """Click an action, fill in its question, and wait until that shows texts."""
        page = self.watched.page
        page.locator("main").get_by_role("button", name=button, exact=True).first.click()
        question = page.get_by_role("dialog")
        for name, value in fields.items():
            question.locator(f"[name={name}]").fill(value)
        for text in shows:
            question.filter(has_text=text).wait_for()
        return question

    def outcomes(self, section: str) -> dict[str, str]:
        """The outcomes by name, in a section of what happens if a node dies."""
        rows = self.watched.page.locator(".loss").get_by_label(section, exact=True).locator("li")
        pairs = "rows => rows.map(row => [row.dataset.name, row.querySelector('.badge').innerText])"
        return dict(rows.evaluate_all(pairs))

    def buttons(self) -> set[str]:
        """The names of the buttons in the view."""
        return set(self.watched.page.locator("main button").all_inner_texts())


@dataclass
class Shop:
    """The cluster with its stack `shop`, and a browser on a computer beside it."""

    group: ManagerGroup
    client: ClientHost
    browser: Browser

    @contextmanager
    def dashboard_at(self, host: int, size: tuple[int, int] = WIDE) -> Iterator[View]:
        """Open the dashboard of a manager through `stack dashboard`."""
        socket = self.group.lab.host(host).stackd_socket
        with (
            dashboard_address(socket, self.client.argv()) as address,
            opened(self.browser, address, size=size) as watched,
        ):
            watched.page.locator("h1").wait_for()
            yield View(watched)

    def service(self, name: str) -> str:
        """The path of a service's view."""
        return f"services/{self.group.service(name)['ID']}"

    def content(self, service: str, *, without: Collection[str] = ()) -> str:
        """Wait until a service with one task runs, and return what `push` has put into its image."""
        [container] = self.group.wait_running(service, 1, without=without)
        return str(self.group.inspect(container)["Config"]["Labels"]["content"])

    def node(self, host: int) -> str:
        """The path of a node's view."""
        return f"nodes/{self.group.node_of(host)['ID']}"


def push(group: ManagerGroup, content: str) -> str:
    """Push an image with a label to the cluster as `TAG`, and return its name with the digest."""

    def run(*command: str) -> str:
        return group.lab.enter(1, *command).stdout.strip()

    container = run("docker", "create", "stackyard/test:1")
    run("docker", "commit", "--change", f"LABEL content={content}", container, TAG)
    run("docker", "rm", container)
    socket = group.lab.host(1).stackd_socket
    return run("stack", "-H", f"unix://{socket}", "image", "push", TAG)


@pytest.fixture(scope="module")
def shop(five_hosts: ManagerGroup) -> Iterator[Shop]:
    """A stack with a secret, a config, a volume, and texts that look like HTML."""
    group = five_hosts
    group.restore()
    (Path(group.docker_config) / "canary").write_text(CANARIES[0])
    image = push(group, "old")
    talking = {
        "command": ["sh", "-c", f"echo '{MARKUP}'; trap exit TERM; while :; do sleep 1; done"],
        "environment": {"PASSWORD": CANARIES[0]},
    }
    content = {
        "services": {
            "web": {
                **idle(replicas=2, **QUICK),
                **talking,
                "secrets": ["pass"],
                "configs": ["conf"],
                "ports": ["8471:80"],
            },
            "db": {**lean(**QUICK), "image": image, "volumes": ["data:/data"]},
            "once": {"image": "stackyard/test:1", "command": ["echo", "done"], "restart": "no"},
            "broken": {
                "image": "stackyard/test:1",
                "command": [MARKUP],
                "cap_add": ["NET_ADMIN"],  # which a deploy token may not give
                "deploy": {"restart_policy": {"condition": "none"}},
            },
        },
        "volumes": {"data": {}},
        "secrets": {"pass": {"file": "./canary"}},
        "configs": {"conf": {"file": "./canary"}},
    }
    file = group.compose_file(content)
    group.stack("deploy", "--detach", "--resolve-image", "never", "-c", file, "shop")
    group.docker("node", "update", "--label-add", f"note={MARKUP}", group.node_of(5)["ID"])
    group.wait_running("shop_web", 2)
    with ExitStack() as stack:
        client = stack.enter_context(ClientHost(group.lab).plugged_in())
        browser = stack.enter_context(chromium(client.argv()))
        yield Shop(group, client, browser)
    group.docker("node", "update", "--label-rm", "note", group.node_of(5)["ID"])


@pytest.fixture(scope="module")
def view(shop: Shop) -> Iterator[View]:
    """The dashboard of a manager that does not lead."""
    leader = shop.group.leader()
    with shop.dashboard_at(next(host for host in MANAGERS if host != leader)) as view:
        yield view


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
        shop.group.stack("deploy", "--detach", "--resolve-image", "never", "-c", file, "blog")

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

            view.see("Last error: its program exited with code 3 · ")
            view.watched.page.clock.set_system_time(
                view.watched.page.evaluate("Date.now()") / 1000 + 900
            )
            view.watched.page.add_init_script(WITHOUT_SERVER_TIME)
            view.watched.page.reload()
            view.go("stacks/blog", "1 of 1", "Revision 4")
            assert view.watched.page.locator(".error-text").count() == 0
            view.go(shop.service(name), "Recovered from a failure")
    finally:
        shop.group.stack("rm", "blog")


def test_the_logs_of_a_removed_stack_are_searched_in_a_range_of_time(shop: Shop, view: View):
    page = view.watched.page
    script = f"echo calm; echo 'trouble {MARKUP}'; exit 3"
    job = {"image": "stackyard/test:1", "command": ["sh", "-c", script], "restart": "no"}
    file = shop.group.compose_file({"services": {"job": job}})
    shop.group.stack("deploy", "--detach", "--resolve-image", "never", "-c", file, "past")
    wait_for(
        "the failure", lambda: [t for t in shop.group.tasks("past_job") if t.state == "failed"]
    )
    shop.group.stack("rm", "past")

    view.go("stacks/past", "There is no such stack")
    page.get_by_role("link", name="Logs from before its removal").click()
    view.see("job.1calm", f"job.1trouble {MARKUP}", "exited with code 3", "2 lines")

    page.get_by_label("Find in the log").fill("trouble")
    page.get_by_role("button", name="Search").click()
    view.see("1 line")
    assert "calm" not in page.get_by_role("log").inner_text()
    assert page.locator("mark").all_inner_texts() == ["trouble"]

    page.get_by_label("Time").select_option(label="From … to …")
    page.get_by_label("To", exact=True).fill("2020-01-01T00:00")
    page.get_by_role("button", name="Search").click()
    view.see("No line in this time has this")
    view.go("stacks", "Stacks")  # this also fails if the markup has opened a dialog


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


def test_a_rollback_that_would_open_a_port_is_refused_in_its_question(
    shop: Shop, view: View
) -> None:
    for port in ("8099:80", "127.0.0.1:8099:80"):
        shop.group.deploy("inner", {"admin": {**idle(), "ports": [port]}})
    closed = shop.group.service("inner_admin")["Spec"]
    view.go(shop.service("inner_admin"), "1 of 1")
    view.is_refused("Roll back", because="--accept 8099")
    view.go("stacks/inner", "Revision 2")
    view.is_refused("Roll back to this", because="--accept 8099")
    assert shop.group.service("inner_admin")["Spec"] == closed
    shop.group.stack("rm", "inner")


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
            view.go("", f"the drain of {name} moves volume loose_notes")
            problems = view.watched.page.locator(".problems li")
            problems.filter(has_text="loose_notes.1 runs, but its replacement waits").wait_for()
            for service in ("db", "files"):
                down = problems.filter(has_text=f"asked_{service} is down")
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


@contextmanager
def paused(group: ManagerGroup, hosts: Sequence[int]) -> Iterator[None]:
    """Keep new tasks off some hosts."""

    def make(availability: str) -> None:
        for node in map(group.node_of, hosts):
            path = f"/nodes/{node['ID']}/update?version={node['Version']['Index']}"
            group.api("POST", path, {**node["Spec"], "Availability": availability})

    make("pause")
    try:
        yield
    finally:
        make("active")


def test_backups_are_shown_with_their_age_and_taken_by_a_button(shop: Shop, kept: Kept) -> None:
    group = shop.group
    view = kept.view
    view.go("volumes", "Kept on", "healthy", "It is not backed up off-site")
    (size,) = re.findall(r"kept_rows .*?([\d.]+ k?B)", group.stack("volume", "ls").stdout)
    view.see("not enough", "path /srv has no backups", f"the volume's files{size}")
    view.see("Bind mounts that keep services on a node", "/srv")
    view.go("", "is not backed up off-site", "none off-site", "Volumes without backups: shop_data")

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

"""A cluster with the stack `shop`, and a browser that shows its dashboard."""

import base64
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tools.lab.client_host import ClientHost
from tools.lab.cluster import idle, lean
from tools.lab.manager_group import MANAGERS, ManagerGroup
from tools.support.browser import WIDE, WatchedPage, chromium, opened
from tools.support.dashboard_server import dashboard_address

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Locator

MARKUP = "<img src=x onerror=alert(1)>"
"""A user's text that must stay text; where it does not, the browser opens a dialog."""

CANARIES = ("canary-4711", base64.b64encode(b"canary-4711").decode())
"""What no page may have, in any form."""

PHONE = (400, 800)
QUICK = {"update_config": {"parallelism": 0, "monitor": "1s"}}
TAG = "shop-db:1"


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
        "volumes": {"data": {"x-stack": {"backups": 0}}},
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

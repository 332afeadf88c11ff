"""The dashboard in a browser: through ``stack dashboard`` over SSH, and over TCP.

What it looks like is tried in `tests/e2e/managers/test_dashboard.py`.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.access.dashboard_pages import STACK, Page, opened
from tools.lab.cluster import MANAGER, ROOT, Cluster, idle
from tools.support.ssh_server import ssh_server
from tools.workloads.tcp_manager import PORT, accepting_tokens

CLIENT = 2
VARIABLE = "canary-of-a-variable"


@pytest.fixture
def page(cluster: Cluster, tmp_path: Path) -> Iterator[Page]:
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    remote = {"PATH": f"{ROOT}/.venv/bin:/usr/bin:/bin", "DOCKER_HOST": socket}
    with ssh_server(tmp_path / "ssh", remote) as url:
        local = {"PATH": f"{tmp_path}/ssh/bin:{os.environ['PATH']}"}
        with opened(url, local) as page:
            yield page


def test_the_dashboard_shows_and_changes_the_cluster(cluster: Cluster, page: Page) -> None:
    assert (page.session["Name"], page.session["CanWrite"]) == ("user root", True)
    with page.stream("GET", "/ui/") as answer:
        assert "<title>" in answer.read().decode()
    services = {"web": {**idle(), "environment": {"KEY": VARIABLE}}}
    with page.stream("GET", "/events") as events:
        cluster.deploy("shop", services)
        assert any(b"shop_web" in line for line in events)  # arrives while the stream is open
    [service] = page("GET", "/services?status=true")
    assert service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["KEY=(not shown)"]
    assert VARIABLE not in json.dumps(
        [page("GET", "/tasks"), page("GET", "/stacks/shop/revisions/1")]
    )
    page("POST", f"/stackyard/services/{service['ID']}/scale", {"Replicas": 2})
    [container, _] = cluster.wait_running("shop_web", 2)
    assert f"KEY={VARIABLE}" in cluster.inspect(container)["Config"]["Env"]
    last = cluster.rows("audit", "--limit", "1")[0]
    assert (last["Who"], last["Action"]) == ("user root", "service scale")


class Curl:
    """A browser on another host, which signs in over TCP."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = directory

    def __call__(self, method: str, path: str, body: object = None, *more: str) -> tuple[int, str]:
        jar = str(self._directory / "cookies")
        url = f"https://{self._cluster.address(MANAGER)}:{PORT}{path}"
        command = ["curl", "-sS", "--cacert", str(self._directory / "ca.pem"), "-b", jar, "-c", jar]
        command += ["-X", method, "-w", "\n%{http_code}", "-H", "Sec-Fetch-Site: same-origin"]
        command += more if body is None else [*more, "-d", json.dumps(body)]
        done = self._cluster.lab.enter(CLIENT, *command, url)
        text, _, status = done.stdout.rpartition("\n")
        return int(status), text


def entered(cluster: Cluster, *command: str) -> str:
    return cluster.lab.enter(CLIENT, *command).stdout


def test_a_read_only_token_opens_the_dashboard_over_tcp(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": {**idle(), "environment": {"KEY": VARIABLE}}})
    with accepting_tokens(cluster) as directory:
        browser = Curl(cluster, directory)
        assert browser("GET", "/ui/")[0] == 200
        assert browser("GET", "/ui/session")[0] == 401
        made = cluster.stack("token", "create", "wallboard", "--read-only", "--expires", "90d")
        token = made.stdout.strip()
        status, text = browser("POST", "/ui/session", {"Token": token})
        assert (status, json.loads(text)["CanWrite"]) == (200, False), text
        for path in ("/nodes", "/services", "/tasks", "/stacks", "/stackyard/audit", "/metrics"):
            status, text = browser("GET", path)
            assert (status, VARIABLE in text) == (200, False), path
        csrf = f"X-Csrf-Token: {json.loads(browser('GET', '/ui/session')[1])['CsrfToken']}"
        scale = ("POST", "/stackyard/services/shop_web/scale", {"Replicas": 3})
        assert browser(*scale)[0] == 403
        status, text = browser(*scale, "-H", csrf)
        assert (status, "read-only" in text) == (403, True)
        ui_with_a_token(cluster, directory, token)
        cluster.stack("token", "rm", "wallboard")
        assert browser("GET", "/nodes")[0] == 401
    assert len(cluster.containers("shop_web")) == 1
    refused = [one for one in cluster.rows("audit") if one["Refusal"]]
    assert refused[0]["Who"] == "token wallboard"


def ui_with_a_token(cluster: Cluster, directory: Path, token: str) -> None:
    """``stack dashboard`` over TCP, beside a browser on the same host."""
    script = (
        f"{STACK} dashboard --no-browser --port 8123 >{directory}/url & ui=$!; "
        f"until test -s {directory}/url; do sleep 0.1; done; "
        f'curl -sS -c {directory}/jar "$(cat {directory}/url)" >/dev/null; '
        f"curl -sS -b {directory}/jar http://127.0.0.1:8123/ui/session; kill $ui"
    )
    environment = [
        f"DOCKER_HOST=tcp://{cluster.address(MANAGER)}:{PORT}", "DOCKER_TLS_VERIFY=1",
        f"DOCKER_CERT_PATH={directory}", f"DOCKER_CONFIG={directory}", f"STACK_TOKEN={token}",
    ]  # fmt: skip
    user = json.loads(entered(cluster, "env", *environment, "sh", "-c", script))
    assert (user["Name"], user["CanWrite"]) == ("token wallboard", False)

"""All reports show the same state of a site whose container runs but does not serve."""

import json

import pytest

from tools.lab.cluster import Cluster, idle, lean, wait_for
from tools.soak.proxy import get
from tools.support.browser import chromium, opened
from tools.support.dashboard_server import dashboard_address
from tools.workloads.proxy_lab import IMAGE, import_caddy, set_names

SERVER = "trap exit TERM; httpd -f -p 8080 & echo $$! >/tmp/pid; while :; do sleep 1; done"
SITE = {
    **idle(),
    "command": ["sh", "-c", SERVER],
    "healthcheck": {"test": "test ! -e /tmp/ill", "interval": "1s", "retries": 2},
    "depends_on": ["db"],
    "x-stack": {"http": "app.test:8080"},
}


@pytest.mark.variant(of="test_connections_go_to_the_best_tasks_and_none_is_stopped")
def test_a_stopped_database_a_failed_check_and_a_closed_port_are_shown(
    cluster: Cluster, tmp_path
) -> None:
    import_caddy(cluster.lab)
    set_names(cluster.lab, {"app.test": cluster.address(1)})
    cluster.stack("proxy", "up", "--ca", "local", "--image", IMAGE, "--resolve-image", "never")
    cluster.deploy("shop", {"web": SITE, "db": lean()})
    [container] = cluster.containers("shop_web")

    def run(script: str) -> None:
        cluster.lab.enter(container.host, "docker", "exec", container.id, "sh", "-c", script)

    def health() -> str:
        form = "{{.Service}} {{.Health}} {{.Status}}"
        return cluster.stack("ps", "shop", "--format", form).stdout

    with (
        dashboard_address(cluster.lab.host(1).stackd_socket) as address,
        chromium() as browser,
        opened(browser, address) as watched,
    ):

        def see(summary: str, effect: str, *, code: int) -> None:
            for path in ("", "stacks/shop", "services/shop_web"):
                watched.page.evaluate("path => { location.hash = path }", f"#/{path}")
                main = watched.page.locator("main")
                main.filter(has_text=summary).filter(has_text=effect).wait_for()
            status = cluster.stack("status", "shop").stdout
            assert f"shop_web {summary}" in status
            assert f"https://app.test {effect}" in status
            assert f"web: {summary}" in cluster.stack("ls").stdout
            assert f"domain app.test {effect}" in str(cluster.findings(code=code))

        watched.page.locator("h1").wait_for()
        cluster.stack("stop", "shop_db")
        see("needs shop_db, which is stopped", "may fail", code=0)

        run("touch /tmp/ill")
        wait_for("the failed check", lambda: "web unhealthy Up " in health())
        status = cluster.stack("status", "shop").stdout
        assert "check" not in status
        assert "`stack start shop_db`" in status
        cluster.stack("start", "shop_db")
        see("is unhealthy in 1 of 1 tasks, and still gets requests", "may fail", code=1)
        assert cluster.metric("stackyard_task_failures_total", "shop_web") == [1]

        run("rm /tmp/ill")
        wait_for("the recovery", lambda: "web healthy Up " in health())
        assert cluster.metric("stackyard_domain_up", "app.test") == [1]

        # Its port is open and its check passes, but it answers PUT with 501.
        root = tmp_path / "root.pem"
        root.write_text(cluster.stack("proxy", "root").stdout)

        def is_up_after(method: str) -> bool:
            way = ("--connect-to", f"::{cluster.address(1)}:", f"-X{method}")
            assert "curl: " not in get(cluster, root, "https://app.test/[1-10]", *way)
            return cluster.metric("stackyard_domain_up", "app.test") == [1]

        wait_for("the failed requests", lambda: not is_up_after("PUT"), pause_s=2)
        reason = "shop_web answers most requests with a server error"
        watched.page.evaluate("location.hash = '#/'")
        watched.page.locator("main").filter(has_text=reason).wait_for()
        assert reason in str(cluster.findings(code=1))
        assert reason in cluster.stack("status", "shop").stdout
        assert reason in cluster.stack("proxy", code=1).stderr
        wait_for("the end of the failures", lambda: is_up_after("GET"), pause_s=2)
        tracked = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout"
        timeouts = cluster.enter(container, "cat", f"{tracked}_time_wait", f"{tracked}_close")
        assert timeouts.stdout.split() == ["10", "1"]

        run("kill $(cat /tmp/pid)")
        see("accepts no connections on port 8080", "does not answer", code=1)
        _, web = json.loads(cluster.stack("status", "shop", "--format", "json").stdout)
        assert (web["phase"], web["running"], web["problem"]["kind"]) == ("waiting", 0, "port")
        assert "web unhealthy" in health()
        assert watched.wrong == []

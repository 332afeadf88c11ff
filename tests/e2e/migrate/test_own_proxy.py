"""A project with Caddy among its own services gets the built-in proxy, and returns to Compose.

The user needs sudo, the directory has a space, and the network is external with a fixed address.
"""

import pytest

from stack.features.proxy.rules import IMAGE as CADDY
from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.compose_server import ComposeProject, compose_servers, printed_steps
from tools.workloads.proxy_lab import caddy_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1200),
]

MIGRATE = "stack migrate cloud@h1 wiki"
ADDRESS = "10.77.0.50"
WIKI = f"""
name: wiki
services:
  caddy:
    image: {CADDY}
    command: caddy run --config /etc/caddy/Caddyfile
    environment: {{XDG_CONFIG_HOME: /config, XDG_DATA_HOME: /data}}
    ports: ["80:80"]
    volumes: [./Caddyfile:/etc/caddy/Caddyfile, ./certificates:/data]
  web:
    image: {SMALL}
    init: true
    command: busybox httpd -f -p 8080 -h /pages
    depends_on: [caddy]
    volumes: [./pages:/pages]
    networks: {{default: {{ipv4_address: {ADDRESS}}}}}
networks: {{default: {{name: edge, external: true}}}}
"""
CADDYFILE = "http://wiki.test {\n  reverse_proxy wiki-web-1:8080\n}\n"


@pytest.mark.variant(of="test_a_site_with_a_login_gets_no_domain_and_keeps_the_old_proxy")
def test_the_printed_commands_replace_a_projects_own_caddy_and_the_undo_still_works() -> None:
    with compose_servers("own-proxy", 2) as servers:
        servers.import_image(SMALL, busybox_archive(), ["sh"])
        servers.import_image(CADDY, caddy_archive(), ["caddy"])
        wiki = ComposeProject(servers, "wiki", "/srv/our wiki")
        wiki.write({"compose.yaml": WIKI, "Caddyfile": CADDYFILE, "pages/index.html": "old"})
        wiki.run("docker network create --subnet 10.77.0.0/24 edge; docker compose up -d")

        def wait_for_page(scheme: str, text: str) -> None:
            curl = (
                "curl",
                "-skfm5",
                "--noproxy",
                "*",
                "--connect-to",
                f"::{servers.addresses[0]}:",
            )
            url = f"{scheme}://wiki.test"
            wait_for(url, lambda: servers.hosts.on_laptop(*curl, url).stdout == text)

        in_web = "docker exec $(docker ps -q -f name=web)"
        wait_for_page("http", "old")
        said = servers.type(MIGRATE)
        assert "caddy is a front proxy (Caddy)" in said
        assert "because of ./certificates" not in said
        wait_for_page("http", "old")
        assert ADDRESS in wiki.run(f"{in_web} cat /etc/hosts")
        servers.type("stack node add cloud@h2")
        said = servers.type(f"{MIGRATE} --write-overrides")
        assert "After the steps below, deploy " in said
        _, standby, deployment, removal = printed_steps(said)
        servers.type(f"{standby} --ca local")
        servers.type(deployment)
        wait_for_page("http", "old")
        servers.type(removal)
        wait_for_page("https", "old")

        print(wiki.run("stack deploy --resolve-image changed --prune 2>&1"))
        wait_for("the old proxy to end", lambda: wiki.running_in_cluster() == {"web"})
        wiki.run(f"{in_web} sh -c 'echo -n new >/pages/index.html'")
        wait_for_page("https", "new")

        assert "'stack proxy down'" in servers.type(f"{MIGRATE} --undo", code=1)
        servers.type("stack proxy down")
        servers.type(f"{MIGRATE} --undo")
        wait_for_page("http", "new")
        assert ADDRESS in wiki.run(f"{in_web} cat /etc/hosts")

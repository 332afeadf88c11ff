"""A migration names or carries over what a server's proxy and containers have relied on.

The real nginx is the front proxy. The companion is a script that finds it through Docker's socket
in the order of acme-companion: by a label, or else by the name in its variable.
"""

import ipaddress
import re

import pytest

from stack.compose.source import OWN_OVERRIDE
from stack.features.proxy.rules import IMAGE as CADDY
from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.workloads.compose_server import ComposeProject, Servers, compose_servers, printed_steps
from tools.workloads.proxy_lab import caddy_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1500),
]

MIGRATE = "stack migrate root@h1 --all"
IMAGE = "stackyard/notes-nginx:1"  # it has Python too
FRONT = f"""
services:
  nginx:
    image: {IMAGE}
    container_name: door
    ports: ["80:80", "443:443"]
    volumes: ["./conf.d:/etc/nginx/conf.d:ro", "certs:/certs", "./logs:/logs"]
  companion:
    image: stackyard/acme-companion:1
    stop_signal: SIGKILL
    command: sleep infinity
    environment: {{NGINX_PROXY_CONTAINER: door}}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "certs:/certs", "./find.py:/find.py:ro"]
volumes: {{certs: {{}}}}
networks: {{default: {{name: edge, external: true}}}}
"""
SITES = r"""
server {
    listen 443 ssl; server_name wiki.corp.test;
    ssl_certificate /etc/nginx/conf.d/site.pem; ssl_certificate_key /etc/nginx/conf.d/site.pem;
    access_log /logs/access.log;
    location / { proxy_pass http://web:8000; }
    %s
}
"""
HIDDEN = r"location ~ /\.(?!well-known/acme-challenge) { deny all; }"
FIND = """
import http.client, json, os, socket

def ask(path):
    connection = http.client.HTTPConnection("engine")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect("/var/run/docker.sock")
    connection.request("GET", path)
    return json.load(connection.getresponse())

listed = ask("/containers/json")
found = [one["Id"] for one in listed if "com.github.nginx-proxy.nginx" in one["Labels"]]
[name] = found or [os.environ["NGINX_PROXY_CONTAINER"]]
print(ask(f"/containers/{name}/json")["State"]["Status"])
"""
WIKI = f"""
services:
  web:
    image: {IMAGE}
    stop_signal: SIGKILL
    command: sh -c 'echo "Port 22" >/etc/sshd_config; exec python3 /app/serve.py'
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes: ["./app:/app:ro"]
networks: {{default: {{name: edge, external: true}}}}
"""
SERVE = """
import http.server

class Site(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"from {self.client_address[0]}".encode())

http.server.HTTPServer(("", 8000), Site).serve_forever()
"""
ADVISED_RANGE = ipaddress.ip_network("10.192.0.0/10")


def start_projects(servers: Servers) -> tuple[ComposeProject, ComposeProject]:
    servers.load_images("django")
    servers.import_image(CADDY, caddy_archive(), ["caddy"])
    servers.run(f"docker tag {IMAGE} stackyard/acme-companion:1; docker network create edge")
    wiki = ComposeProject(servers, "wiki")
    trusted = "trusted_proxies = 172.16.0.0/12"
    wiki.write({"compose.yaml": WIKI, "app/serve.py": SERVE, "app/app.ini": trusted})
    front = ComposeProject(servers, "front")
    front.write({"compose.yaml": FRONT, "conf.d/sites.conf": SITES % HIDDEN, "find.py": FIND})
    front.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt"
        " -subj /CN=wiki.corp.test -addext subjectAltName=DNS:wiki.corp.test 2>/dev/null;"
        " cat crt key >conf.d/site.pem"
    )
    (servers.hosts.home / "site.pem").write_text((front.files / "conf.d/site.pem").read_text())
    for project in (wiki, front):
        project.run("docker compose up -d")
    return wiki, front


def page(servers: Servers, path: str = "/") -> str:
    """Return a page, if it comes with the site's own certificate."""
    trust = ("--cacert", str(servers.hosts.home / "site.pem"))
    curl = ("curl", "-sm5", "--noproxy", "*", "--connect-to", f"::{servers.addresses[0]}:", *trust)
    return servers.hosts.on_laptop(*curl, f"https://wiki.corp.test{path}").stdout


def address_of_proxy(servers: Servers) -> ipaddress.IPv4Address:
    wait_for("the site", lambda: page(servers).startswith("from "))
    return ipaddress.IPv4Address(page(servers).removeprefix("from "))


@pytest.mark.variant(of="test_a_site_with_a_login_gets_no_domain_and_keeps_the_old_proxy")
def test_no_rule_is_lost_in_silence_and_the_old_proxy_leaves_nothing() -> None:
    with compose_servers("lost-rules", 2) as servers:
        wiki, front = start_projects(servers)
        find = "docker exec $(docker ps -q -f name=companion) python3 /find.py"
        assert address_of_proxy(servers) not in ADVISED_RANGE
        assert front.run(find).strip() == "running"

        said = servers.type(MIGRATE)
        assert "wrote /etc/sshd_config when it started" in said
        assert "/srv/wiki/app/app.ini names 172.16.0.0/12" in said
        assert f"trust {ADVISED_RANGE} too" in said
        assert "(host-gateway)" in said
        assert address_of_proxy(servers) in ADVISED_RANGE
        assert front.run(find).strip() == "running"
        front.run("stack deploy --strict --resolve-image changed; stack restart")
        assert front.run(find).strip() == "running"

        said = servers.type(f"{MIGRATE} --write-overrides")
        assert "(wiki.corp.test) gets no domain, as it has the directive deny" in said
        assert not any("service rm" in line for line in printed_steps(said))
        assert "403 Forbidden" in page(servers, "/.env")

        wiki.write({OWN_OVERRIDE: "services: {web: {x-stack: {http: 'wiki.corp.test:8000'}}}"})
        said = servers.type(f"{MIGRATE} --write-overrides")
        assert "has the directive deny, a location that is no prefix: that ends with" in said

        for project in (wiki, front):
            (project.files / OWN_OVERRIDE).unlink()
        front.write({"conf.d/sites.conf": SITES % ""})
        front.run("stack deploy --resolve-image changed")
        servers.type("stack node add root@h2")
        said = servers.type(f"{MIGRATE} --write-overrides")
        assert "wiki.corp.test has a certificate that the built-in proxy would not order" in said
        _, standby, *steps = printed_steps(said)
        assert "CERTIFICATE_FILE" in servers.type(standby, code=2)
        for line in (standby.replace("CERTIFICATE_FILE", "~/site.pem"), *steps):
            servers.type(line)
        wait_for("nginx to end", lambda: not front.running_in_cluster())
        assert address_of_proxy(servers) in ADVISED_RANGE

        def lost_data() -> list[str]:
            forecast = servers.stack("cluster", "doctor", "--if-lost", "h1", code=None)
            return [line for line in forecast.splitlines() if re.search(r"^data .* lost ", line)]

        assert "'stack volume rm front_certs'" in " ".join(lost_data())
        removal = servers.type(f"{MIGRATE} --finish").splitlines()[-1]
        assert removal == "stack volume rm front_certs front_dir-logs"
        servers.type(removal)
        wait_for("the forecast to be clean", lambda: not lost_data())
        assert (front.files / "logs/access.log").exists()
        servers.stack("cluster", "doctor")

"""`stack migrate --to-compose` returns a stack from two nodes to the real Compose on one of them.

Each test begins where the last has ended. The server h1 is a worker, and has neither the image nor
the project's files.
"""

import re
from collections.abc import Iterator

import pytest

from stack.features.migrate import phases
from tests.e2e.migrate.kills import kill_on_both_sides
from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.workloads.compose_server import OLD_SERVER, ComposeProject, compose_servers
from tools.workloads.office import LOGIN, OTHER_SERVER, PASSWORD, Office

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1500),
    pytest.mark.variant(of="test_compose_never_starts_without_data_that_the_cluster_has"),
]

SERVING = {"db", "web", "shard"}
ARCHIVE = """
name: archive
x-app: &app {image: "office-app:1", init: true, command: sleep 100000}
services:
  agent: {<<: *app, volumes: [seen:/rows], deploy: {mode: global}}
  report: {<<: *app, volumes: [reports:/rows], x-stack: {schedule: "0 3 29 2 *"}}
volumes: {seen: , reports: }
"""
WIKI = """
name: wiki
x-app: &app {image: "office-app:1", init: true, stop_grace_period: 1s}
services:
  web:
    <<: *app
    command: sh -c 'mkdir /site; echo the wiki >/site/index.html; exec busybox httpd -f -h /site'
    container_name: wiki
    ports: ["8090:80"]
    x-stack: {http: wiki.example.test}
  drafts: {<<: *app, scale: 0, network_mode: bridge, x-stack: {http: wiki.example.test/drafts}}
networks:
  default: {internal: true, ipam: {config: [{subnet: 192.168.203.0/24, ip_range: 192.168.203.128/25}]}}
"""
PLACES = {
    "db": "/data/rows /uploads/rows /cache/rows /notes.txt",
    "shard": "/shard/rows",
    "shard-2": "/shard/rows",
}


@pytest.fixture(scope="module")
def office() -> Iterator[Office]:
    with compose_servers("to-compose", 2) as servers:
        servers.stack("node", "add", *servers.package, "--managers", "1", "root@h2", "root@h1")
        made = Office(servers)
        made.start_proxy()
        made.deploy()
        for service, paths in PLACES.items():
            made.inside(service, f"for path in {paths}; do echo {service} >>$path; done")
        wait_for("the anonymous volume", lambda: "/cache" in made.to_compose("--dry-run"))
        yield made


def data_of(office: Office) -> dict[str, str]:
    """What each replica has stored, with its host name."""
    return {name: office.inside(name, f"hostname; cat {paths}") for name, paths in PLACES.items()}


def page(office: Office, path: str = "") -> str:
    request = f"curl -fsS -m 5 http://{office.servers.addresses[0]}:8080/{path}"
    return wait_for("the site", lambda: office.servers.run(request, OTHER_SERVER)).strip()


def domain(office: Office, name: str, *options: str) -> str:
    """What a visitor of h1 gets, who trusts only the certificate that the proxy was given."""
    address = office.servers.addresses[0]
    request = f"curl -sS -m 5 --cacert {office.certificate} --connect-to ::{address}:"
    request += f" {' '.join(options)} https://{name}.example.test/"
    return wait_for(name, lambda: office.servers.run(request, OTHER_SERVER)).strip()


def switch_over(office: Office, said: str) -> None:
    """Type the printed commands that let Caddy serve the domains."""
    steps = said.partition("do not answer until")[2].partition("Point the domains")[0]
    on_laptop, _, on_server = steps.partition("as root on h1:")
    for line in re.findall("^  (.*)", on_laptop, re.MULTILINE):
        office.servers.type(f"{line} --yes")
    office.servers.run(on_server)


def specs(office: Office) -> dict[str, object]:
    """What decides where the services run and how they are reached."""
    names = office.servers.stack("service", "ls", "--format", "{{.Name}}").split()
    template = (
        "{{json .Spec.Mode}} {{.Spec.TaskTemplate.Placement.Constraints}} {{json .Spec.Labels}}"
        " {{json .Spec.EndpointSpec}}"
    )
    lines = office.servers.stack("service", "inspect", "--format", template, *names).splitlines()
    return dict(zip(names, lines, strict=True))


def assert_cluster_serves(office: Office) -> None:
    assert office.running_in_cluster() == SERVING
    assert not office.old_containers()
    assert office.container("db")[0] == OTHER_SERVER
    assert page(office) == "the office"
    assert not office.files.exists()


def test_if_compose_fails_the_cluster_serves_as_before_with_what_compose_has_written(
    office: Office,
) -> None:
    data = data_of(office)
    before = specs(office)
    starts = int(office.inside("db", "touch /data/needs-cluster; wc -l </uploads/starts"))
    said = office.to_compose(code=3)
    print(said)
    assert_cluster_serves(office)
    assert data_of(office) == data
    assert specs(office) == before
    after_move_compose_resume_and_move_back = starts + 4
    counted = office.inside("db", "rm /data/needs-cluster; wc -l </uploads/starts")
    assert int(counted) == after_move_compose_resume_and_move_back
    assert office.inside("db", "cat /data/prepared") == "run"


def test_writes_of_a_stack_that_was_started_after_a_kill_are_not_replaced(office: Office) -> None:
    office.inside("db", "touch /data/needs-cluster")
    kill_on_both_sides(office, phases.STARTING, "--to-compose")
    wait_for("Compose to give up", lambda: not office.run("pgrep -x docker-compose || true"))
    office.run("docker compose down")
    office.servers.stack("unlock", "office")
    office.servers.stack("start", *(f"office_{name}" for name in SERVING))
    office.inside("db", "echo later >>/uploads/rows")
    data = data_of(office)
    assert "are kept in" in office.to_compose(code=3)
    assert data_of(office) == data
    office.inside("db", "rm /data/needs-cluster")


def test_no_prune_takes_the_volumes_of_a_project_without_containers(office: Office) -> None:
    """Each node had its own volume `seen`, and Compose creates `reports` only later."""
    servers = office.servers
    archive = ComposeProject(servers, "archive", "/srv/compose/archive")
    file = servers.hosts.home / "archive.yaml"
    file.write_text(ARCHIVE)
    servers.stack("deploy", "--stable", "0", "-c", str(file))
    archive.migrate("--to-compose")
    for service in ("agent", "report"):
        archive.run(f"docker compose run --rm -T {service} sh -c 'echo kept >/rows/first'")
    archive.run("docker compose --profile manual down; docker volume create spare")

    # A rollback could use the volumes for a day, or until the stack's name is deployed again.
    file.write_text('{name: archive, services: {idle: {image: "office-app:1", scale: 0}}}')
    servers.stack("deploy", "--detach", "-c", str(file))
    wait_for("the node's report", lambda: "spare" in servers.stack("volume", "ls", "-q").split())
    servers.type("stack volume prune --yes")
    assert "spare on h1" in servers.type("stack volume rm spare").splitlines()
    servers.stack("rm", "archive")

    for service in ("agent", "report"):
        assert archive.run(f"docker compose run --rm -T {service} cat /rows/first") == "kept\n"
    archive.run("docker compose --profile manual down")


def test_compose_gets_the_data_secrets_host_names_and_domains_and_needs_no_stackyard(
    office: Office,
) -> None:
    servers = office.servers
    wiki = ComposeProject(servers, "wiki", "/srv/compose/wiki")
    (servers.hosts.home / "wiki.yaml").write_text(WIKI)
    servers.stack("deploy", "--stable", "0", "-c", str(servers.hosts.home / "wiki.yaml"))
    data = data_of(office)
    said = office.to_compose()
    print(said, (office.files / "compose.yaml").read_text())
    assert PASSWORD not in said
    assert office.running_under_compose() == {*SERVING, "shard-2"}
    assert data_of(office) == data
    assert page(office, "motto") == "be kind"
    switch_over(office, said)
    assert domain(office, "office", f"-u {LOGIN}") == "the office"

    said_of_wiki = wiki.migrate("--to-compose")
    print(said_of_wiki, (office.files / "caddy/Caddyfile").read_text())
    switch_over(office, said_of_wiki)
    assert domain(office, "wiki") == "the wiki"
    assert "192.168.203.1" in servers.run("docker exec wiki busybox ip address")
    assert not servers.run("docker port wiki")

    print(servers.type(f"{said_of_wiki.splitlines()[-1].strip()} --yes"))
    assert servers.run("command -v stack stackd || true") == ""
    assert page(office) == "the office"
    office.run("docker compose down; docker compose up -d --wait db web shard shard-2")
    assert data_of(office) == data
    office.run("docker compose up -d")
    wiki.run("docker compose down; docker compose up -d")
    assert domain(office, "office", f"-fu {LOGIN}") == "the office"
    assert domain(office, "office", "-w '%{http_code}'") == "401"
    assert domain(office, "wiki", "-f") == "the wiki"
    assert office.inside("db", "stat -c '%u %a' /run/secrets/password") == "33 400"
    assert office.inside("db", 'echo "$PRICE $BRACES"') == "5$ {{ kept }}"
    assert office.inside("shard-2", "echo $NUMBER; cat /number") == "2\nshard 2"
    assert office.inside("web", "cat /key") == "only for web"
    assert office.inside("web", "wget -qO- http://office_db/rows") == "db"
    host, db = office.container("db")
    assert (host, db["HostConfig"]["CpuShares"]) == (OLD_SERVER, 512)
    assert office.container("web")[1]["HostConfig"]["PortBindings"]["81/tcp"] == [
        {"HostIp": "127.0.0.1", "HostPort": "8081"}
    ]
    [scheduled] = re.findall("let cron run: (.*)", said)
    assert servers.run(f"{scheduled} 2>/dev/null").strip() == f"{PASSWORD}a template"

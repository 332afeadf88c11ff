"""Every rule finds its case at the right line, and ignores ordinary ones."""

from pathlib import Path
from textwrap import dedent

import pytest

from stack.check.check import check, merged_tree
from stack.check.rule import Severity
from stack.check.rules import RULES, of_loader, placed
from stack.compose.source import Source, SourceFile
from tests.unit.stack.check.checked_projects import look, web

ASKS = 'build: {dockerfile_inline: "HEALTHCHECK CMD curl localhost"}'
COMPLETED = "{condition: service_completed_successfully}"
DOOR = "  front: {image: 'nginx:1.27', container_name: door}"
MANY = "deploy: {replicas: 3}"
FIXED = "networks: {default: {ipv4_address: 10.0.0.9}}"
PINNED = "deploy: {placement: {constraints: [node.labels.data == true]}}"
ON_HOST = "ports: [{target: 80, published: 8080, mode: host}]"
ON_DEVICE = "volumes: {data: {driver_opts: {type: none, o: bind, device: /srv/d}}}"
OF_SLOT = "volumes: {data: {name: 'd-{{.Task.Slot}}'}}"
RESTORED = "volumes: {data: {x-stack: {backups: 1, dump: a, restore: %s}}}"
SCRATCH = "volumes: {data: {x-stack: {scratch: true}}}"
LOCAL = "ports: [{target: 80, published: 8080, host_ip: 127.0.0.1, mode: host}]"
SAME = "{type: bind, source: %s, target: /d, x-stack: {same_on_all_nodes: true}}"


def mounted_in(image: str, mounts: str, more: str = "") -> str:
    text = web(f"volumes: [{mounts}]", more, top="volumes: {data: }")
    return text.replace("nginx:1.27", image)


def pair(mount: str, own: str = "", others: str = "", top: str = "volumes: {data: }") -> str:
    """Two services with one mount; those of web are in line 4, and the worker is in line 6."""
    return (
        web(f"volumes: [{mount}]", own)
        + f"  worker: {{image: 'w:1', volumes: [{mount}], {others}}}\n{top}"
    )


def on(constraint: str) -> str:
    return f"deploy: {{placement: {{constraints: [{constraint}]}}}}"


def database(image: str, check: str) -> str:
    return f"services:\n  db:\n    image: {image}\n    healthcheck: {{{check}}}\n"


def with_worker(image: str, worker: str = "", server: str = "") -> str:
    return f"services:\n  web: {{{image}, {server}}}\n  worker:\n    {image}\n    command: work\n    {worker}\n"


APART = (on("node.hostname == a"), on("node.hostname == b"))
TRAEFIK = "image: 'traefik:v3.7'"
CADDY = "image: 'lucaslorentz/caddy-docker-proxy:2.10'"
STACKD = "volumes: ['/run/stackyard:/run/stackyard']"
ROUTER = "traefik.http.routers.web.rule=Host(`a`)"
ROUTED = f"deploy: {{labels: [{ROUTER}, traefik.http.services.web.loadbalancer.server.port=80]}}"
IN_TWO = "networks: [default, back]"


def proxied(proxy: str, *lines: str) -> str:
    return f"{web(*lines)}  proxy: {{{proxy}}}\nnetworks: {{back: }}\n"


FOUND = [  # rule, file, line
    ("proxy-labels", web(f"labels: [{ROUTER}]"), 4),
    ("proxy-labels", web("labels: {caddy_0: a.example.com}"), 4),
    ("proxy-provider", proxied(f"{CADDY}, {STACKD}"), 4),
    ("proxy-provider", proxied(f"{TRAEFIK}, {STACKD}, {PINNED}, command: --providers.docker"), 4),
    ("proxy-provider", proxied(f"{TRAEFIK}, {STACKD}, {PINNED}, environment: [TRAEFIK_PROVIDERS_DOCKER=1]"), 4),
    ("proxy-port", web(f"deploy: {{labels: [{ROUTER}]}}"), 4),
    ("traefik-route", web("labels: ['traefik.http.routers.web.rule=Host(`a.test`)']"), 4),
    ("proxy-network", proxied(CADDY, "networks: [back]", "deploy: {labels: [caddy=a]}"), 4),
    ("proxy-network", proxied(TRAEFIK, IN_TWO, ROUTED), 4),
    ("refused", web("cap_add:", "- NET_ADMIN", "- NET_ADMN"), 6),
    ("bind-relative", web("volumes: ['./nginx.conf:/etc/nginx.conf:ro']"), 4),
    ("bind-relative", web("volumes:", "- {type: bind, source: a.conf, target: /a, read_only: true}"), 5),
    ("bind-absolute", web("volumes: [/srv/data:/data]"), 4),
    ("restart-schedule", web("restart: always", "x-stack: {schedule: daily}"), 4),
    ("engine-socket", web("volumes: [/var/run/docker.sock:/var/run/docker.sock]"), 4),
    (
        "volume-device",
        web("volumes: [data:/data]", top="volumes: {data: {driver_opts: {type: ext4, device: ./disk}}}"),
        5,
    ),
    ("restore-errors", web("volumes: [data:/d]", top=RESTORED % "psql -U postgres"), 5),
    ("restore-errors", web("volumes: [data:/d]", top=RESTORED % "[sh, -c, 'zcat | psql']"), 5),
    ("storage-apart", pair("data:/d", on("node.hostname == a"), on("node.hostname == b")), 6),
    ("storage-apart", pair("data:/d", on("node.role == manager"), on("node.role != Manager")), 6),
    ("storage-apart", pair("/srv/up:/d", *APART), 6),
    ("storage-apart", pair("data:/d", *APART, top=SCRATCH), 6),
    ("volume-above-data", mounted_in("postgres:17-alpine", "data:/var/lib/postgresql"), 4),
    ("volume-above-data", mounted_in("docker.io/library/postgres:9.6", "./db:/var/lib/postgresql/"), 4),
    ("volume-above-data", mounted_in("mongo", "data:/data"), 4),
    ("postgres-data-path", mounted_in("postgres:18", "data:/var/lib/postgresql/data"), 4),
    ("postgres-data-path", mounted_in("postgres:19.1-alpine", "./db:/var/lib/postgresql/data/"), 4),
    ("postgres-data-path", mounted_in("postgres", "data:/var/lib/postgresql/data"), 4),
    ("port-taken", web("ports: ['8080:80']") + "  api:\n    image: api:1\n    " + ON_HOST + "\n", 7),
    ("port-taken", web("ports: ['80-82:80']") + "  api:\n    ports: ['81:80']\n", 6),
    ("port-range", web("ports: ['8000-8002:80']"), 4),
    ("port-replicas", web(ON_HOST, MANY), 4),
    ("port-clash", web(ON_HOST) + "  api:\n    image: api:1\n    " + ON_HOST + "\n", 7),
    ("port-update", web(ON_HOST, "deploy: {update_config: {order: start-first}}"), 5),
    ("port-loopback", web(LOCAL), 4),
    ("port-closed", web("ports: ['8080:80']") + "networks: {default: {internal: true}}\n", 4),
    ("port-address", web("ports: ['10.0.0.4:8080:80']"), 4),
    ("namespace-shared", web("network_mode: service:vpn"), 4),
    ("namespace-shared", web("pid: container:abc"), 4),
    ("network-bridge", web("network_mode: bridge"), 4),
    ("network-driver", web("networks: [n]", top="networks:\n  n:\n    driver: macvlan\n"), 7),
    ("bind-absolute", web("volumes: [data:/d]", MANY, top=ON_DEVICE), 6),
    ("healthcheck-start", database("postgres:17", "test: 'true', interval: 5s, retries: 5"), 4),
    ("healthcheck-start", database("redis:7", "test: [CMD, redis-cli], interval: 10s"), 4),
    ("healthcheck-start", database("mysql:8", "test: a, interval: 1s, start_period: 10s"), 4),
    ("healthcheck-start", web("healthcheck: {test: a, interval: 5s}"), 4),
    ("healthcheck-inherited", with_worker("image: 'shop/app:1'"), 5),
    ("healthcheck-worker", with_worker(ASKS), 5),
    ("healthcheck-worker", with_worker("image: app", server=ASKS), 5),
    ("healthcheck-inherited", with_worker('build: {dockerfile_inline: "healthcheck CMD a"}'), 5),
    ("network-external", web("networks: [n]", top="networks: {n: {external: true}}"), 5),
    (
        "network-names",
        web("networks: [n]", top="networks: {n: {external: true}}\n").replace(
            "services:\n", "services:\n  x: {image: 'x:1', networks: {n: {aliases: [x-of-shop]}}}\n"
        ),
        6,
    ),
    ("static-address", web("networks: {default: {ipv6_address: 'fd00::9'}}", "scale: 2"), 4),
    ("static-address", web(FIXED, MANY), 4),
    ("static-address", web(FIXED, "deploy: {update_config: {order: start-first}}"), 4),
    ("other-containers", web("external_links: [db]"), 4),
    ("other-containers", web("volumes_from: [db]"), 4),
    ("build-conflict", web("build: .") + "  job: {image: 'nginx:1.27', build: ./job}\n", 5),
    ("image-latest", "services:\n  web:\n    image: nginx\n", 3),
    ("image-latest", "services:\n  web:\n    image: registry:5000/nginx:latest\n", 3),
    ("pull-policy", web("pull_policy: never"), 4),
    ("healthcheck", web(ON_HOST), 2),
    ("restart", web("restart: always", "deploy: {restart_policy: {condition: any}}"), 4),
    ("hostname", web("hostname: web", MANY), 4),
    ("hostname-service", web("hostname: Web", MANY), 4),
    ("mac-address", web("mac_address: '02:42:ac:11:00:02'", MANY), 4),
    ("node-access", web("privileged: true"), 4),
    ("node-access", web("devices: [/dev/fuse]"), 4),
    ("node-access", web("network_mode: host"), 4),
    ("start-interval", web("healthcheck: {test: a, start_interval: 1s}"), 4),
    ("host-gateway", web("extra_hosts: ['host.docker.internal:host-gateway']"), 4),
    ("trusted-range", web("environment: {PROXIES: 172.16.0.0/12}"), 4),
    ("container-reference", web("command: door", "volumes: [/run/docker.sock:/s]") + DOOR, 4),
    ("not-loaded", web("imagee: x"), 4),
    ("specification", web("mem_limit: 0.5"), 4),
    ("not-applied", web("umask: 18"), 4),
    ("not-applied", web(top="networks:\n  default:\n    enable_ipv4: false\n"), 6),
]  # fmt: skip


@pytest.mark.parametrize(("rule", "text", "line"), FOUND)
def test_a_rule_finds_its_case_at_its_line(rule: str, text: str, line: int) -> None:
    lines = [found.mark.line for found in look(text) if found.rule == rule]
    assert lines == [line], look(text)


OLD_MOUNT = "data:/var/lib/postgresql/data"
QUIET = [
    ("postgres-data-path", mounted_in("postgres:17", OLD_MOUNT)),
    ("postgres-data-path", mounted_in("postgres:18", "data:/var/lib/postgresql")),
    ("postgres-data-path", mounted_in(f"postgres@sha256:{'0' * 64}", OLD_MOUNT)),
    ("postgres-data-path", mounted_in("bitnami/postgres:18", OLD_MOUNT)),
    ("postgres-data-path", mounted_in("postgres:18", OLD_MOUNT, "environment: [PGDATA=/data]")),
    ("postgres-data-path", mounted_in("postgres:18", OLD_MOUNT, "command: pg_upgrade")),
    ("volume-above-data", mounted_in("postgres:18", "data:/var/lib/postgresql")),
    ("volume-above-data", mounted_in("postgres", "data:/var/lib/postgresql")),
    ("volume-above-data", mounted_in("postgres:17", "data:/var/lib/postgresql/data")),
    ("volume-above-data", mounted_in("bitnami/postgres:17", "data:/var/lib/postgresql")),
    ("volume-above-data", mounted_in("mongo:8", "data:/data, ./db:/data/db")),
    (
        "volume-above-data",
        mounted_in(
            "postgres:17", "data:/var/lib/postgresql", "environment: [PGDATA=/var/lib/postgresql/a]"
        ),
    ),
    ("proxy-labels", web("labels: {traefik.enable: false, caddyshack: 1}")),
    (
        "proxy-provider",
        proxied(f"{TRAEFIK}, {STACKD}, {PINNED}, command: --providers.docker.swarmMode"),
    ),
    ("proxy-provider", proxied(f"image: 'traefik/whoami:v1', {STACKD}")),
    ("proxy-port", web(ROUTED)),
    ("proxy-port", web(f"deploy: {{labels: [{ROUTER}, traefik.enable=false]}}")),
    ("proxy-network", web(IN_TWO, ROUTED, top="networks: {back: }")),
    ("proxy-network", proxied(CADDY, IN_TWO, "deploy: {labels: [caddy=a]}")),
    ("proxy-network", proxied(f"{TRAEFIK}, command: --providers.swarm.network=n", IN_TWO, ROUTED)),
    ("bind-relative", web("volumes: [data:/data]", top="volumes: {data: }")),
    ("bind-absolute", web("volumes: [/etc/localtime:/etc/localtime:ro, /dev/log:/dev/log]")),
    ("engine-socket", web("volumes: [/var/run/docker.sock:/s]", PINNED)),
    ("bind-absolute", web(f"volumes: [{SAME % '/srv/d'}]")),
    ("restore-errors", web("volumes: [data:/d]", top=RESTORED % "psql -v ON_ERROR_STOP=1")),
    ("not-applied", web("volumes: [data:/d]", top=RESTORED % "psql")),
    ("bind-relative", web(f"volumes: [{SAME % './d'}]")),
    ("storage-apart", pair("'/srv/up:/d:ro'", *APART)),
    ("storage-apart", pair(SAME % "/srv/up", *APART)),
    ("storage-apart", pair("/var/run/docker.sock:/s", *APART)),
    ("storage-apart", pair("data:/d", *APART, top=ON_DEVICE)),
    ("storage-apart", pair("data:/d", on("node.hostname != a"), on("node.hostname == b"))),
    ("storage-apart", pair("data:/d", on("node.hostname == a"), on("node.role == worker"))),
    (
        "port-taken",
        web("ports: ['8080:80', '8081:80']") + "  api: {image: api:1, ports: ['8080:80/udp']}\n",
    ),
    ("port-taken", web(ON_HOST) + "  api:\n    image: api:1\n    " + ON_HOST + "\n"),
    ("port-replicas", web(ON_HOST, "deploy: {mode: global}")),
    ("port-loopback", web(ON_HOST)),
    ("port-loopback", web("ports: ['127.0.0.1:8080:80']")),
    ("port-loopback", web(LOCAL, PINNED)),
    ("port-closed", web("ports: ['8080:80']")),
    ("static-address", web(FIXED)),
    ("port-range", web("ports: ['8000-8002:80-82']")),
    ("network-driver", web("networks: [n]", top="networks: {n: {driver: overlay}}")),
    ("network-external", web("networks: [n]", top="networks: {n: {external: true, name: host}}")),
    ("network-names", web("networks: [n]", top="networks: {n: {external: true}}")),
    ("image-latest", web()),
    ("image-latest", "services: {web: {image: app, build: .}, worker: {image: app}}"),
    ("healthcheck-worker", with_worker('build: {dockerfile_inline: "healthcheck CMD a"}')),
    ("healthcheck-worker", with_worker(ASKS, server=f"depends_on: {{worker: {COMPLETED}}}")),
    ("healthcheck-worker", with_worker(ASKS, "healthcheck: {disable: true}")),
    ("healthcheck-inherited", with_worker(ASKS)),
    ("image-latest", "services: {web: {image: 'nginx@sha256:" + "a" * 64 + "'}}"),
    ("healthcheck", web(ON_HOST, "healthcheck: {test: [CMD, 'true']}")),
    ("hostname", web("hostname: 'web-{{.Task.Slot}}'", MANY)),
    ("hostname-service", web("hostname: www", MANY)),
    ("hostname-service", web("hostname: web")),
    ("bind-absolute", web("volumes: [data:/d]", PINNED, top=ON_DEVICE)),
    ("network-driver", web("networks: [n]", top="networks: {n: {driver: bridge}}")),
    ("healthcheck-start", database("postgres:17", "test: pg_isready")),
    ("healthcheck-start", database("mysql:8", "test: a, interval: 1s, start_period: 2m")),
    ("healthcheck-start", database("mysql:8", "test: [NONE], interval: 1s")),
    ("healthcheck-start", database("mongo-express:1", "test: a, interval: 1s, start_period: 9s")),
    ("healthcheck-start", database("mysql:8", "test: a, interval: 1s") + "    volumes: [/data]\n"),
    ("healthcheck", web("ports: [80]", 'build: {dockerfile_inline: "HEALTHCHECK CMD a"}')),
    ("healthcheck-inherited", with_worker("image: 'redis:8'")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", "healthcheck: {disable: true}")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", "healthcheck: {test: a}")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", "deploy: {mode: replicated-job}")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", "expose: [81]")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", server="command: other")),
    ("healthcheck-inherited", with_worker("image: 'a/b:1'", server="healthcheck: {test: a}")),
    ("restart", web("restart: unless-stopped")),
    ("restart", web("restart: 'no'")),
]


@pytest.mark.parametrize(("rule", "text"), QUIET)
def test_a_rule_is_silent_about_the_ordinary_case(rule: str, text: str) -> None:
    assert [found for found in look(text) if found.rule == rule] == []


def test_every_rule_is_tested_here() -> None:
    assert {rule.id for rule in RULES} == {rule for rule, _, _ in FOUND} | {"replicas"}
    assert len({rule.id for rule in RULES}) == len(RULES)


def test_replicas_are_compared_with_the_number_of_nodes() -> None:
    text = web(ON_HOST, MANY)
    assert [f.rule for f in look(text, nodes=2) if f.severity is Severity.ERROR] == ["replicas"]
    assert not [
        found for found in look(text, nodes=3) if found.rule in {"replicas", "port-replicas"}
    ]
    limited = web("deploy: {replicas: 5, placement: {max_replicas_per_node: 2}}")
    assert [found.rule for found in look(limited, nodes=2)] == ["replicas"]
    assert look(limited, nodes=3) == []


def test_paths_in_included_and_extended_files_are_checked(tmp_path: Path) -> None:
    (tmp_path / "base.yml").write_text("services: {b: {image: 'x:1', volumes: ['./d:/d:ro']}}")
    (tmp_path / "inc.yml").write_text("services: {inc: {image: 'x:1', volumes: ['./e:/e:ro']}}")
    text = """
        include: [inc.yml]
        services:
          web:
            extends: {file: base.yml, service: b}
            volumes: ['../up:/up:ro']
    """
    file = SourceFile(f"{tmp_path}/compose.yml", dedent(text).encode())
    found = check(Source((file,), str(tmp_path), {}, "/home/u"))
    places = {
        (one.mark.file.rsplit("/", 1)[-1], one.path) for one in found if one.rule == "bind-relative"
    }
    assert places == {
        ("base.yml", "services.web.volumes[0]"),
        ("compose.yml", "services.web.volumes[1]"),
        ("inc.yml", "services.inc.volumes[0]"),
    }


@pytest.mark.parametrize(
    ("dockerfile", "is_found"),
    [
        ("FROM a\nHEALTHCHECK --interval=5s \\\n  CMD curl localhost\n", True),
        ("FROM a\n# HEALTHCHECK CMD curl localhost\n", False),
        ("FROM a\nHEALTHCHECK CMD a\nHEALTHCHECK NONE\n", False),
        (None, False),  # a directory, which cannot be read
    ],
)
def test_the_dockerfile_decides_whether_a_worker_inherits_a_health_check(
    tmp_path: Path, dockerfile: str | None, is_found: bool
) -> None:
    path = tmp_path / "Dockerfile"
    path.mkdir() if dockerfile is None else path.write_text(dockerfile)
    file = SourceFile(f"{tmp_path}/compose.yml", with_worker("build: .").encode())
    found = check(Source((file,), str(tmp_path), {}), "shop")
    assert ("healthcheck-worker" in {one.rule for one in found}) == is_found


def test_several_files_are_checked_as_one_project() -> None:
    over = "services: {web: {volumes: !reset null, deploy: {replicas: 2}}}"
    assert [f.rule for f in look(web("volumes: [./a:/a]"), over)] == []
    placed = look(web(), "services:\n  web:\n    hostname: w\n    " + MANY + "\n")
    assert [(found.mark.file, found.mark.line) for found in placed] == [("b.yml", 3)]


def test_findings_are_unique_and_in_the_order_of_the_file() -> None:
    found = look(web("pull_policy: never", "volumes: ['./a:/a:ro', './b:/b:ro']", LOCAL))
    assert [one.mark.line for one in found] == sorted(one.mark.line for one in found)
    assert len(set(found)) == len(found)
    assert [one.path for one in found if one.rule == "bind-relative"] == [
        "services.web.volumes[0]",
        "services.web.volumes[1]",
    ]


def test_errors_and_warnings_of_the_loader_are_found_in_every_file(tmp_path: Path) -> None:
    (tmp_path / "web.env").write_text("A=1\nPW=a$gone\n")
    both = web(f"env_file: {tmp_path}/web.env", "labels: ['a = b']", "environment: [TZ]")
    found = {(one.mark.file, one.mark.line, one.severity) for one in look(both, "# nothing")}
    assert found == {
        ("a.yml", 5, Severity.WARNING),
        (f"{tmp_path}/web.env", 2, Severity.WARNING),
    }
    (refused,) = look(web("volumes: [/x:/c]", "tmpfs: [/c]"), nodes=1)[1:]
    assert (refused.rule, refused.mark.line) == ("not-loaded", 5)
    assert refused.message.startswith("/c is already mounted by volumes[0] (a.yml:4)")
    (harmless,) = look(web("x-stack: {http: 'a.example.com:443'}"))
    assert harmless.severity is Severity.NOTE


def test_a_path_without_a_line_is_found_in_the_tree() -> None:
    tree = merged_tree(
        Source((SourceFile("a.yml", web("cap_add: [A, B]").encode()),), "/x", {}), "s"
    )
    assert tree is not None
    lines = [
        placed(of_loader(RULES[-1], text, ()), tree).mark.line
        for text in (
            "services.web.cap_add: x",
            "services.web.cap_add[1]: x",
            "services.web.volumes[0]: x",
            "services.web: x",
            "nothing",
        )
    ]
    assert lines == [4, 4, 2, 2, 0]


def test_a_rule_replaces_the_loaders_warning_about_the_same_key() -> None:
    found = look(web("restart: always", "deploy: {restart_policy: {condition: any}}"))
    assert [one.rule for one in found] == ["restart"]


def test_an_ordinary_application_gets_no_finding(tmp_path: Path) -> None:
    text = """
        version: "3.9"
        x-app: &app
          build: .
          restart: unless-stopped
          depends_on: {db: {condition: service_healthy}, redis: {condition: service_started}}
          volumes: ["media:/media"]
        services:
          web: {<<: *app, command: gunicorn, expose: [8000]}
          worker: {<<: *app, command: celery worker, image: "acme:1"}
          beat: {<<: *app, command: celery beat, restart: "no", links: [redis]}
          nginx:
            image: nginx:1.27
            container_name: acme-nginx
            depends_on: [web]
            x-stack: {http: acme.example.com}
            volumes: ["./nginx.conf:/etc/nginx.conf:ro", "media:/media:ro", "./logs:/logs"]
          db:
            image: postgres:17
            ports: ["127.0.0.1:5432:5432"]
            healthcheck: {test: pg_isready, interval: 5s}
            volumes: ["rows:/var/lib/postgresql/data"]
          redis: {image: "redis:7"}
        networks: {default: {driver: bridge}}
        volumes: {media: , rows: }
    """
    (tmp_path / "Dockerfile").write_text("FROM python:3.15")
    (tmp_path / "nginx.conf").write_text("server {}")
    file = SourceFile(f"{tmp_path}/compose.yml", dedent(text).encode())
    assert check(Source((file,), str(tmp_path), {}), "acme") == []


def test_a_volume_whose_device_is_sent_as_files_is_no_error(tmp_path: Path) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "site/index.html").write_text("text")
    text = web("volumes: ['data:/d:ro']", top=ON_DEVICE.replace("/srv/d", "./site"))
    file = SourceFile(f"{tmp_path}/compose.yml", text.encode())
    assert check(Source((file,), str(tmp_path), {}), "shop") == []


def test_a_database_without_a_version_is_not_said_to_change_with_a_deployment() -> None:
    [found] = look("services: {db: {image: mariadb}}")
    assert found.rule == "image-latest"
    assert "next deployment" not in found.message


@pytest.mark.parametrize(
    "text", ["", "a: [", "- 1", "services: 3", "services: {web: 3}", "services: {web: {ports: 3}}"]
)
def test_an_invalid_file_is_a_single_error(text: str) -> None:
    (found,) = [one for one in look(text) if one.severity is Severity.ERROR]
    assert (found.rule, found.mark.file) == ("not-loaded", "a.yml")
    assert found.message


def test_caddy_docker_proxy_is_led_to_the_stackd_of_a_manager() -> None:
    text = proxied(f"{CADDY}, {PINNED}, volumes: ['/var/run/docker.sock:/s']", "labels: [caddy=a]")
    found = {one.rule: one for one in look(text)}
    assert "DOCKER_HOST=unix:///run/stackyard/stackd.sock" in found["engine-socket"].instead
    assert found["proxy-labels"].message.startswith(
        "caddy-docker-proxy needs caddy in deploy.labels"
    )


def test_traefik_is_led_to_the_swarm_provider_even_on_a_manager() -> None:
    text = web("volumes: [/var/run/docker.sock:/s]", PINNED).replace("nginx:1.27", "traefik:v3.1")
    [found] = (one for one in look(text) if one.rule == "engine-socket")
    assert "--providers.swarm.endpoint=unix:///run/stackyard/stackd.sock" in found.instead
    assert "deploy.labels" in found.instead
    advised = text.replace("/var/run/docker.sock:/s", "/run/stackyard:/run/stackyard")
    assert {one.severity for one in look(advised)} <= {Severity.NOTE}


@pytest.mark.parametrize("mount", ["data:/d", "./data:/d"])
def test_a_database_without_keys_for_backups_gets_no_advice_on_its_data(mount: str) -> None:
    text = web(f"volumes: [{mount}]", top="volumes: {data: }").replace("nginx", "postgres")
    assert look(text) == []


def test_swarm_cronjob_at_the_engine_of_a_manager_is_to_be_removed() -> None:
    text = web("volumes: [/var/run/docker.sock:/var/run/docker.sock]", PINNED)
    found = {one.rule: one for one in look(text.replace("nginx", "crazymax/swarm-cronjob"))}
    assert "starts no job" in found["engine-socket"].message
    assert found["engine-socket"].instead.startswith("remove this service")


@pytest.mark.parametrize("restart", ["always", "unless-stopped", "on-failure:3"])
def test_a_cron_job_is_warned_of_a_servers_restart(restart: str) -> None:
    found = look(web(f"restart: {restart}", "x-stack: {schedule: daily}"))
    said = [one.severity for one in found if "repeated without end" in one.message]
    assert said == [Severity.WARNING] * (restart != "on-failure:3")


@pytest.mark.parametrize("image", ["traefik:v3.1", "nginxproxy/nginx-proxy:1"])
def test_a_proxy_at_the_engine_is_said_to_keep_its_services_on_one_node(image: str) -> None:
    text = web("volumes: [/var/run/docker.sock:/s]", PINNED).replace("nginx:1.27", image)
    [found] = (one for one in look(text) if one.rule == "engine-socket")
    assert "the services behind it are kept there" in found.message
    assert found.instead.startswith("replace it by the built-in reverse proxy")

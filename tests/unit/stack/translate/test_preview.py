"""What a project becomes as a preview, and what is refused."""

import re
import subprocess
from pathlib import Path

import pytest

from stack.compose.loader import Loaded
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source, SourceFile
from stack.console.preview import load_preview
from stack.console.preview_options import PreviewChoice
from stack.engine_api.backup_policy import policy_in
from stack.engine_api.project_files import unpack_archive
from stack.engine_api.proxy import DOMAIN
from stack.engine_api.well_known import MAY_COMPLETE_LABEL
from stack.errors import ComposeError, UsageError
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Facts, Node
from stack.project_files.layout import Layout
from stack.translate.stack_spec import stack_spec
from tests.support.typed_commands import blocks


def preview(*texts: str, stack: str = "pr-1", domain: str = "", directory: str = "/shop") -> Loaded:
    files = tuple(SourceFile("compose.yml", text.encode()) for text in texts)
    source = Source(files, directory, {}, read_file=lambda _: b"content")
    choice = PreviewChoice(domain=domain)
    return load_preview(source, resolve(source, Options(stack)), choice, builds=True)


def web(keys: str, rest: str = "") -> str:
    return f"services:\n  web:\n    image: web\n    {keys}\n{rest}"


EVERYTHING = """
services:
  web:
    image: web
    ports: ["8080:3000", "53:53/udp"]
    networks: {front: {ipv4_address: 10.9.0.5, aliases: [site]}}
    volumes: ["data:/data", "alias:/alias"]
    secrets: [key]
    configs: [conf]
    labels: {traefik.http.routers.a.rule: "Host(`live.example.com`)", team: a}
    deploy: {replicas: 3, labels: {caddy_0: live.example.com, caddy_0.reverse_proxy: x}}
    x-stack: {http: example.com}
networks: {front: {name: live-front, ipam: {config: [{subnet: 10.9.0.0/24}]}}}
volumes:
  data: {name: live-data, x-stack: {backups: 2, failover_after: 1m, offsite: true, shared: true}}
  alias: {name: live-data}
secrets: {key: {name: live-key, file: key}}
configs: {conf: {name: live-conf, content: text}}
"""


def test_nothing_that_is_fixed_in_the_file_reaches_the_cluster() -> None:
    loaded = preview(EVERYTHING)
    wanted = stack_spec(loaded.compose)
    assert not re.search(r"live|10\.9\.0|8080|\bbackups", str(wanted))
    [service] = wanted.services
    assert service["Mode"] == {"Replicated": {"Replicas": 1}}
    assert service["EndpointSpec"] == {}
    container = service["TaskTemplate"]["ContainerSpec"]
    assert [one["Source"] for one in container["Mounts"]] == ["pr-1_data", "pr-1_data"]
    assert container["Labels"]["team"] == "a"
    assert loaded.compose.volumes["data"].role == "shared"
    [route] = loaded.compose.services[0].http
    assert (route.name, route.port) == ("pr-1.example.com", 3000)


@pytest.mark.parametrize(
    ("keys", "mode"),
    [
        ("scale: 4", {"Replicated": {"Replicas": 1}}),
        ("deploy: {replicas: 0}", {"Replicated": {"Replicas": 0}}),
        ("deploy: {mode: global}", {"Replicated": {"Replicas": 1}}),
        ("deploy: {mode: global-job}", {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}),
        ("x-stack: {schedule: '@daily'}", {"Replicated": {"Replicas": 0}}),
        ("x-stack: {schedule: '@daily', time_limit: 1h}", {"Replicated": {"Replicas": 0}}),
        ("x-stack: {schedule: '@daily'}\n    deploy: {mode: global-job}", {"Replicated": {"Replicas": 0}}),
    ],
)  # fmt: skip
def test_a_service_has_at_most_one_task_and_no_schedule(keys: str, mode: object) -> None:
    [service] = stack_spec(preview(web(keys)).compose).services
    assert service["Mode"] == mode
    assert "daily" not in str(service)


@pytest.mark.parametrize(
    "keys",
    [
        "mem_reservation: 1g",
        "deploy: {resources: {reservations: {cpus: 1, memory: 1g}}}",
        "deploy: {resources: {reservations: {generic_resources: [discrete_resource_spec: {kind: a, value: 1}]}}}",
    ],
)
def test_a_preview_reserves_nothing(keys: str, capsys: pytest.CaptureFixture[str]) -> None:
    [service] = stack_spec(preview(web(f"{keys}\n    mem_limit: 2g")).compose).services
    assert service["TaskTemplate"]["Resources"] == {"Limits": {"MemoryBytes": 2 << 30}}
    assert "no reservations for web" in capsys.readouterr().err


def test_a_server_without_its_ports_is_still_restarted() -> None:
    [service] = preview(web("ports: ['80:80']")).compose.services
    assert MAY_COMPLETE_LABEL not in service.deploy.labels


def test_a_dump_can_be_restored_but_none_is_made() -> None:
    volumes = "volumes: {data: {x-stack: {backups: 1, dump: save, restore: load}}}"
    [service] = stack_spec(preview(web("volumes: [data:/d]", volumes)).compose).services
    [mount] = service["TaskTemplate"]["ContainerSpec"]["Mounts"]
    policy = policy_in(mount["VolumeOptions"]["Labels"])
    assert (policy.is_wanted, policy.restore) == (False, ("load",))


IMAGES = """
name: shop
services:
  base:
    build: {context: ., dockerfile_inline: FROM scratch, tags: [org/base:v1], cache_to: [org/cache]}
    image: org/base
    pull_policy: always
  web:
    build: {context: ., dockerfile_inline: FROM org/base:v1}
    pre_start: [{image: docker.io/org/base:latest, command: [migrate]}]
  tool:
    build: {context: ., dockerfile_inline: FROM b, additional_contexts: {b: "docker-image://org/base"}}
  worker: {image: shop-web}
  db: {image: postgres}
"""


def test_built_images_get_their_own_names_wherever_they_are_used() -> None:
    loaded = preview(IMAGES)
    base, site, tool = (f"pr-1-{name}:preview-{name}" for name in ("base", "web", "tool"))
    services = loaded.compose.services
    assert [one.image for one in services] == [base, site, tool, site, "postgres"]
    assert services[0].pull_policy == ""
    assert services[1].pre_start[0].container.image == base
    assert [(one.image, one.tags, one.cache_to, one.bases) for one in loaded.builds] == [
        (base, (), (), {}),
        (site, (), (), {"org/base:v1": base}),
        (tool, (), (), {"b": base}),
    ]


def test_two_previews_never_build_the_same_image() -> None:
    [one] = preview("services: {b-web: {build: .}}", stack="pr-a").builds
    [other] = preview("services: {web: {build: .}}", stack="pr-a-b").builds
    assert one.image != other.image


ROUTES = """x-stack:
      http:
        - {name: www.example.com, redirect: "https://Example.com/"}
        - "Example.com, https://api.example.com:81/v1, *.shops.example.com"
        - {name: api.example.org, redirect: other.test}
        - "*.shops.example.org"
        - ${COMPOSE_PROJECT_NAME}.example.org"""


@pytest.mark.parametrize(
    ("domain", "routes"),
    [
        ("", "pr-1.www.example.com>pr-1.example.com pr-1.example.com pr-1.api.example.com/v1 pr-1.api.example.org>other.test pr-1.example.org"),
        ("p.test", "www-pr-1.p.test>pr-1.p.test pr-1.p.test api-pr-1.p.test/v1 [0-9a-f]{8}-pr-1.p.test>other.test pr-1-pr-1.p.test"),
    ],
)  # fmt: skip
def test_each_domain_gets_another(domain: str, routes: str) -> None:
    [service] = preview(web(ROUTES), domain=domain).compose.services
    shown = (f"{one.address}>{one.redirect}".removesuffix(">") for one in service.http)
    assert re.fullmatch(routes, " ".join(shown))


@pytest.mark.parametrize("stack", ["Shop_PR", "example", "com", "a" * 70, "pr-"])
def test_any_name_of_a_stack_gives_a_valid_domain_of_its_own(stack: str) -> None:
    [service] = preview(web("x-stack: {http: example.com}"), stack=stack).compose.services
    assert re.fullmatch(DOMAIN, service.http[0].name)
    assert service.http[0].name.partition(".")[2] == "example.com"


def test_no_name_of_a_stack_adds_a_label_that_a_wildcard_certificate_would_not_cover() -> None:
    with pytest.raises(UsageError, match="invalid stack name"):
        preview(web("x-stack: {http: example.com}"), stack="shop-1.2", domain="p.test")


@pytest.mark.parametrize(
    ("name", "domain"),
    [("example.com", ""), ("example.org", "example.com"), ("$COMPOSE_PROJECT_NAME.example.com", "")],
)  # fmt: skip
def test_a_domain_under_a_wildcard_of_the_files_is_refused(name: str, domain: str) -> None:
    text = web(f"x-stack:\n      http:\n        - '*.example.com'\n        - {name}")
    refusal = r"^compose.yml:7: services.web.x-stack.http: .* pr-1.example.com .*--preview-domain"
    with pytest.raises(ComposeError, match=refusal):
        preview(text, domain=domain)
    [service] = preview(text, domain="p.test").compose.services
    assert [one.name for one in service.http] == ["pr-1.p.test"]


@pytest.mark.parametrize("domain", ["", "example.com"])
def test_a_branch_cannot_name_a_domain_of_production(domain: str) -> None:
    text = web("x-stack: {http: [example.com, api.example.com]}")
    [service] = preview(text, stack="api", domain=domain).compose.services
    assert len({one.name for one in service.http} - {"example.com", "api.example.com"}) == 2


def test_a_build_argument_that_leads_to_production_is_named(
    capsys: pytest.CaptureFixture[str],
) -> None:
    build = "build: {context: ., args: {API: 'https://example.com/api', MODE: fast}}"
    preview(web(f"x-stack: {{http: example.com}}\n    {build}"))
    assert "in the build argument API of web\n" in capsys.readouterr().err


def test_a_variable_that_leads_to_production_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    variables = "{API: 'https://example.com/canary', FROM: a@example.com, B: not-example.com}"
    preview(web(f"x-stack: {{http: example.com}}\n    environment: {variables}"))
    said = capsys.readouterr().err
    assert " API of web\n" in said
    assert "canary" not in said


@pytest.mark.parametrize(
    ("keys", "rest", "place"),
    [
        ("volumes: [db:/d]", "volumes: {db: {external: true}}", "5: volumes.db.external"),
        ("volumes: [db:/d]", "volumes: {db: {driver: rexray}}", "5: volumes.db.driver"),
        ("volumes: [db:/d]", "volumes: {db: {driver_opts: {type: nfs, device: ':/x'}}}", "5: volumes.db.driver_opts"),
        ("volumes: [db:/d]", "volumes: {db: {name: x, driver_opts: {o: bind, device: /srv}}}", "5: volumes.db.driver_opts"),
        ("networks: [n]", "networks: {n: {external: true}}", "5: networks.n.external"),
        ("secrets: [s]", "secrets: {s: {external: true}}", "5: secrets.s.external"),
        ("configs: [c]", "configs: {c: {external: true}}", "5: configs.c.external"),
        ("volumes: ['/srv:/d']", "", "4: services.web.volumes[0]"),
        ("volumes: ['/shop/data:/d']", "", "4: services.web.volumes[0]"),
        ("volumes: ['/var/run/docker.sock:/s:ro']", "", "4: services.web.volumes[0]"),
        ("volumes: [{type: bind, source: ./d, target: /d, x-stack: {host_path: true}}]", "", "4: services.web.volumes[0]"),
        ("pre_start: [{command: [a], volumes: ['/srv:/d']}]", "", "4: services.web.pre_start[0].volumes[0]"),
        ("network_mode: host", "", "4: services.web.network_mode"),
        ("volumes: ['/:/host:ro']", "", "4: services.web.volumes[0]"),
        ("ipc: host", "", "4: services.web.ipc"),
        ("pid: host", "", "4: services.web.pid"),
        ("privileged: true", "", "4: services.web.privileged"),
        ("privileged: ${P:-Yes}", "", "4: services.web.privileged"),
        ("pre_start: [{command: [a], privileged: true}]", "", "4: services.web.pre_start[0].privileged"),
        ("devices: [/dev/ttyUSB0]", "", "4: services.web.devices"),
        ("device_cgroup_rules: ['b 8:* rmw']", "", "4: services.web.device_cgroup_rules"),
    ],
)  # fmt: skip
def test_what_cannot_be_separated_is_refused_at_its_line(keys: str, rest: str, place: str) -> None:
    with pytest.raises(ComposeError, match=f"^compose.yml:{re.escape(place)}: a preview would"):
        preview(web(keys, rest))


def test_what_shares_nothing_is_not_refused() -> None:
    volumes = """volumes:
      unused: {external: true}
      memory: {driver_opts: {type: tmpfs, device: tmpfs}}
      path: {name: live, driver_opts: {type: none, o: bind, device: ./data}}"""
    preview(web("volumes: ['/etc/localtime:/t:ro', './d:/d', 'memory:/m', 'path:/p']", volumes))


def test_the_advice_for_devices_removes_the_obstacles() -> None:
    first = web("privileged: true\n    devices: [/dev/sda]\n    device_cgroup_rules: ['b 8:* r']")
    with pytest.raises(ComposeError) as refusal:
        preview(first)
    settings = re.findall(r"write (.*) in a second", str(refusal.value))
    preview(first, web("\n    ".join(settings)))


def test_what_a_preview_may_use_of_a_node_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    preview(web("volumes: ['/srv/uploads:/u:ro', './conf:/c:ro']\n    gpus: all"))
    assert capsys.readouterr().err.splitlines() == [
        "note: the preview has read access on the nodes to /srv/uploads",
        "note: the preview has the same GPUs as other stacks for web",
    ]


def test_the_second_file_of_the_manual_removes_the_obstacles() -> None:
    first = """
    services:
      web:
        image: web
        volumes: ["/srv/uploads:/uploads", "archive:/archive"]
        networks: [shared]
        secrets: [api_key]
    volumes: {archive: {driver_opts: {type: nfs, device: ":/x"}}}
    networks: {shared: {external: true, name: live}}
    secrets: {api_key: {external: true}}
    """
    with pytest.raises(ComposeError) as refusal:
        preview(first)
    assert len(str(refusal.value).splitlines()) == 4
    _, second = blocks("docs/reference/previews.md", "yaml")
    wanted = stack_spec(preview(first, second).compose)
    assert [one["Name"] for one in (*wanted.networks, *wanted.secrets)] == [
        "pr-1_shared",
        "pr-1_api_key",
    ]


class OnNode(NoCluster):
    def __init__(self, answer: Node | str) -> None:
        self._answer = answer

    def own_node(self, _path: str, /) -> Node | str:  # type: ignore[override]
        return self._answer


@pytest.mark.parametrize(
    ("node", "files"),
    [
        (Node("id", "h1"), {"seed": b"text", "app.db": b""}),
        ("h1 does not offer it", {"seed": b"text", "app.db": b""}),
        ("", {"seed": b"text", "changed": b"rows", "new": b"rows", "app.db": b"\0rows"}),
    ],
)
def test_on_a_node_a_path_gets_no_data_of_production(
    tmp_path: Path, node: Node | str, files: dict[str, bytes]
) -> None:
    (tmp_path / "data").mkdir()
    for name in ("seed", "changed"):
        (tmp_path / "data" / name).write_text("text")
    for words in (["init", "-q"], ["add", "."]):
        subprocess.run(["git", "-C", tmp_path, *words], check=True, capture_output=True)
    for name in ("changed", "new"):
        (tmp_path / "data" / name).write_text("rows")
    (tmp_path / "app.db").write_text("\0rows")
    loaded = preview(web("volumes: ['./data:/d', './app.db:/app.db']"), directory=str(tmp_path))
    disk = ProjectDisk(str(tmp_path), "")
    layout = Layout(loaded.compose, str(tmp_path), disk, OnNode(node), Facts(), loaded.choices)
    decide(layout)
    assert [(held.name, held.taken) for _, held in layout.volumes()] == [
        ("pr-1_dir-data", None),
        ("pr-1_file-app.db", None),
    ]
    archives = [unpack_archive(one.content) for one in layout.deliveries.values()]
    entries = [one for archive in archives for one in archive.entries if one.kind == "file"]
    assert {one.path or one.top: one.content for one in entries} == files
    assert layout.first_fills == []

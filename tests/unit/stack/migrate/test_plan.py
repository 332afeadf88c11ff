"""What `stack migrate` says before and after a migration."""

import pytest
from msgspec.structs import replace

from stack.engine_api.anonymous_volumes import anonymous_name
from stack.features.migrate.facts import Facts, PathFacts
from stack.features.migrate.obstacles import obstacles
from stack.features.migrate.plan import (
    anonymous_volumes,
    data_files,
    in_start_order,
    make_plan,
    needs_of,
)
from stack.features.migrate.report import advice, announcement
from tests.unit.stack.migrate.projects import running, with_container

SHOP = """
services:
  nginx:
    image: nginx
    ports: ["8080:80"]
    volumes: [./nginx.conf:/etc/nginx.conf, "uploads:/uploads:ro", "./static:/static:ro"]
    depends_on: [web]
  web:
    build: .
    volumes: [uploads:/uploads, ./data:/data]
    depends_on: [db, redis]
  worker:
    build: .
    volumes: [./data/exports:/exports]
  db:
    image: postgres
    volumes: [db:/db]
  redis:
    image: redis
    volumes: [/data]
  mail:
    image: mail
volumes:
  uploads: {}
  db: {x-stack: {backups: 1}}
"""
BEFORE = "2026-01-09T00:00:00"
AFTER = "2026-01-11T00:00:00"
PATHS = {"nginx.conf": PathFacts(kind="text", changed_at=BEFORE)}


def advised(facts: Facts) -> list[str]:
    return list(advice(facts, make_plan(facts)))


def test_each_volume_and_path_is_named_once_with_what_it_becomes() -> None:
    plan = make_plan(running(SHOP, PATHS))
    assert [(one.shown, one.kind, one.volume) for one in plan.storage] == [
        ("./nginx.conf", "editable", "shop_file-nginx.conf"),
        ("uploads", "named", "shop_uploads"),
        ("./static", "sent", ""),
        ("./data", "directory", "shop_dir-data"),
        ("db", "named", "shop_db"),
        ("/data of redis", "anonymous", anonymous_name("shop_redis", 1, "/data")),
    ]


def test_services_stay_together_also_through_others() -> None:
    lines = list(announcement(make_plan(running(SHOP, PATHS)), set()))
    assert (
        "  nginx, web, worker stay together on one node, with ./nginx.conf, uploads, ./data"
        in lines
    )
    assert "  db stays on one node, with db" in lines
    assert "  mail can spread over the nodes" in lines


def test_a_path_of_the_host_keeps_a_service_only_if_it_may_have_data() -> None:
    text = """
    services:
      db: {image: db, volumes: [/mnt/db:/db]}
      agent: {image: agent, volumes: [/var/run/docker.sock:/docker.sock, "/mnt/maps:/maps:ro"]}
    """
    db, agent = make_plan(running(text)).groups
    assert [one.shown for one in db.storage] == ["/mnt/db"]
    assert agent.storage == ()


def test_a_stopped_service_is_left_out_unless_a_running_one_depends_on_it() -> None:
    facts = running(SHOP, PATHS)
    for container in ("mail-1", "db-1"):
        facts = with_container(facts, container, state="exited")
    assert make_plan(facts).left_out == ("mail",)


def test_a_job_is_left_out_and_its_schedule_in_the_engine_is_named() -> None:
    facts = running("""
    services: {web: {image: web}}
    jobs: {mail: {image: web, triggers: {schedule: ["0 3 * * *"]}}}
    """)
    assert any("job mail is running" in one for one in obstacles(facts, discards_files=False))
    plan = make_plan(with_container(facts, "mail-1", state="exited"))
    assert plan.left_out == ("mail",)
    assert "schedule of the job mail" in "".join(announcement(plan, set()))


def test_containers_start_after_their_dependencies_and_that_bounds_the_stop() -> None:
    facts = with_container(running(SHOP, PATHS), "db-1", grace_s=60)
    groups = in_start_order(facts.containers, needs_of(facts))
    assert [[one.service for one in group] for group in groups] == [
        ["worker", "db", "redis", "mail"],
        ["web"],
        ["nginx"],
    ]
    assert make_plan(facts).longest_stop_s == 80


def test_the_anonymous_volumes_of_replicas_go_to_slots_without_gaps() -> None:
    facts = running("services: {web: {image: web, scale: 2, volumes: [/cache]}}")
    found = anonymous_volumes(with_container(facts, "web-1", number=7))
    assert [one.new for one in found] == [anonymous_name("shop_web", n, "/cache") for n in (1, 2)]


@pytest.mark.parametrize(
    ("found", "is_data"),
    [
        (PathFacts(kind="text", changed_at=BEFORE), False),
        (PathFacts(kind="text", changed_at=AFTER), True),
        (PathFacts(kind="text", changed_at=AFTER, in_git="same"), False),
        (PathFacts(kind="text", changed_at=BEFORE, in_git="other"), True),
        (PathFacts(kind="binary", changed_at=BEFORE), True),
        (PathFacts(kind="binary", changed_at=AFTER, in_git="same"), False),
        (PathFacts(kind="directory", changed_at=AFTER), False),
    ],
)
def test_a_single_file_is_data_if_a_container_may_have_written_it(
    found: PathFacts, is_data: bool
) -> None:
    text = "services: {web: {image: web, volumes: ['./state:/state%s']}}"
    assert bool(data_files(running(text % "", {"state": found}))) == is_data
    assert data_files(running(text % ":ro", {"state": found})) == ()


def test_the_steps_say_what_keeps_the_web_services_on_one_node() -> None:
    lines = advised(running(SHOP, PATHS))
    assert "# web cannot use other servers because of uploads, ./data." in lines
    assert '      - "./nginx.conf:/etc/nginx.conf:ro"' in lines
    assert not any("worker" in line for line in lines)


@pytest.mark.parametrize(
    ("network", "ports"),
    [
        ("{}", (5000, 8080)),
        ("{internal: true}", ()),
        ("{driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}", (8080,)),
    ],
)
def test_a_port_that_its_network_closes_is_not_announced_as_open(network, ports) -> None:
    service = "{image: i, ports: ['5000:5000', '0.0.0.0:8080:80']}"
    facts = running(f"{{services: {{db: {service}}}, networks: {{default: {network}}}}}")
    assert make_plan(facts).ports == ports


def test_a_built_service_without_data_only_needs_replicas() -> None:
    lines = advised(running("services: {web: {build: ., ports: ['8080:80']}}"))
    assert [line for line in lines[2:] if not line.startswith("#")] == ["    deploy: {replicas: 3}"]


@pytest.mark.parametrize(
    "service",
    [
        "{image: redis, ports: ['6379:6379']}",
        "{build: ., ports: ['127.0.0.1:5432:5432']}",
        "{build: ., ports: ['5432:5432'], volumes: ['share:/db']}",
    ],
)
def test_no_replicas_are_advised_for_what_may_be_a_database(service: str) -> None:
    share = "share: {driver_opts: {type: nfs, device: ':/db'}}"
    lines = advised(running(f"{{services: {{db: {service}}}, volumes: {{{share}}}}}"))
    assert not any("replicas" in line for line in lines)


def test_data_in_a_path_of_the_server_is_named_as_having_no_backup() -> None:
    lines = advised(running("services: {db: {image: db, volumes: [/mnt/db:/db]}}"))
    assert any(line.startswith("# /mnt/db is a path of the server: back it up") for line in lines)


def test_the_printed_deployment_loads_the_files_that_compose_has_loaded() -> None:
    facts = replace(
        running("services: {web: {image: web}}"),
        files=("/srv/shop/deploy/compose.yml", "/srv/shop/prod env.yml"),
        env_files=("/srv/prod.env",),
        profiles=("jobs",),
    )
    assert advised(facts)[1] == (
        "stack deploy -c deploy/compose.yml -c 'prod env.yml' --env-file ../prod.env"
        " --profile jobs --project-directory . shop"
    )


def test_the_printed_deployment_says_how_long_it_holds_and_when_to_build() -> None:
    lines = advised(running("services: {web: {build: .}}"))
    assert lines[0].startswith("Until you use --write-overrides, deploy shop")
    assert "--build" in lines[2]

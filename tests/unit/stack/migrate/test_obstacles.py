"""`stack migrate` refuses what would lose data or settings, and nothing else."""

import msgspec
import pytest
from msgspec.structs import replace

from stack.features.migrate.containers import Container, Mounted, container_of, settings_of
from stack.features.migrate.facts import Facts, PathFacts
from stack.features.migrate.obstacles import cautions, obstacles
from tests.unit.stack.migrate.projects import (
    ANONYMOUS,
    running,
    volume,
    with_container,
    with_settings,
)

SHOP = """
services:
  web:
    build: .
    command: serve --key canary
    environment: {PASSWORD: canary}
    ports: ["80:8000"]
    volumes: [uploads:/uploads, ./data:/data]
    depends_on: [db]
  db:
    image: postgres:15
    volumes: [/anonymous]
volumes: {uploads: {}}
"""


def refused(facts: Facts) -> list[str]:
    return obstacles(facts, discards_files=False)


def test_a_project_that_runs_as_its_file_says_has_no_obstacle() -> None:
    assert refused(running(SHOP)) == []


def test_the_settings_of_the_image_are_no_difference() -> None:
    facts = with_settings(
        running(SHOP), "image-of-db", environment={"PATH": "/bin"}, command=("pg",)
    )
    assert (
        refused(with_settings(facts, "db-1", environment={"PATH": "/bin"}, command=("pg",))) == []
    )


def test_a_built_image_may_have_the_name_that_an_older_compose_gave_it() -> None:
    assert refused(with_settings(running(SHOP), "web-1", image="shop_web")) == []


@pytest.mark.parametrize(
    ("container", "settings", "named"),
    [
        ("web-1", {"environment": {"PASSWORD": "from-a-shell"}}, "the variable PASSWORD"),
        ("web-1", {"environment": {}}, "the variable PASSWORD"),
        ("db-1", {"environment": {"TOKEN": "from-a-shell"}}, "the variable TOKEN"),
        ("web-1", {"command": ("serve", "--key", "from-a-shell")}, "the command"),
        ("db-1", {"command": ("from-a-shell",)}, "the command"),
        ("db-1", {"entrypoint": ("from-a-shell",)}, "the entrypoint"),
        ("db-1", {"image": "postgres:14"}, "the image (postgres:14 runs)"),
        ("db-1", {"user": "1000"}, "the user"),
        ("web-1", {"ports": frozenset({"127.0.0.1:80:8000/tcp"})}, "the published ports"),
    ],
)
def test_a_setting_that_differs_is_named_without_its_values(
    container: str, settings: dict[str, object], named: str
) -> None:
    [line] = refused(with_settings(running(SHOP), container, **settings))
    assert named in line
    assert "canary" not in line
    assert "from-a-shell" not in line


@pytest.mark.parametrize(
    ("source", "named"),
    [(ANONYMOUS, "its data is in an anonymous volume"), ("shop_old", "it has shop_old")],
)
def test_a_mount_that_would_show_other_data_is_refused(source: str, named: str) -> None:
    facts = running("{services: {db: {image: db, volumes: ['data:/data']}}, volumes: {data: {}}}")
    [line] = refused(with_container(facts, "db-1", mounts=(volume(source, "/data"),)))
    assert f"the mount at /data ({named})" in line


@pytest.mark.parametrize(
    ("members", "named"),
    [
        ({"health": "unhealthy"}, "shop-web-1 is unhealthy"),
        ({"state": "restarting"}, "shop-web-1 is restarting"),
        ({"state": "paused"}, "shop-web-1 is paused"),
        ({"is_one_off": True}, "shop-web-1 of 'docker compose run'"),
        ({"service": "renamed"}, "the service renamed, which is not in the compose files"),
        ({"networks": {"shop_default": {}, "traefik": {}}}, "the network traefik"),
    ],
)
def test_a_container_that_the_stack_cannot_replace_is_refused(
    members: dict[str, object], named: str
) -> None:
    [line] = refused(with_container(running(SHOP), "web-1", **members))
    assert named in line


def test_a_stopped_service_is_not_compared() -> None:
    facts = running(SHOP, {"data": PathFacts(kind="empty")})
    facts = with_settings(facts, "web-1", environment={})
    assert refused(with_container(facts, "web-1", state="exited")) == []


def test_a_dependency_needs_a_container_as_its_image_is_unknown_otherwise() -> None:
    facts = running(SHOP)
    [line] = refused(replace(facts, containers=facts.containers[:1]))
    assert "services.db has no container" in line


def test_containers_that_were_scaled_by_an_option_are_refused() -> None:
    scaled = running("services: {web: {image: web, deploy: {replicas: 3}}}")
    [line] = refused(replace(scaled, compose=running("services: {web: {image: web}}").compose))
    assert "deploy: {replicas: 3}" in line


def test_replicas_on_one_volume_are_no_obstacle() -> None:
    text = "{services: {web: {image: web, scale: 2, volumes: ['up:/up']}}, volumes: {up: {}}}"
    assert refused(running(text)) == []


def test_another_project_may_use_neither_the_network_nor_a_volume() -> None:
    other = Container(
        id="other",
        name="blog-web-1",
        mounts=(volume("shop_uploads", "/uploads"),),
        networks={"shop_default": {}},
    )
    writer, network = refused(replace(running(SHOP), others=(other,)))
    assert "blog-web-1 writes to shop_uploads" in writer
    assert "network shop_default is shared with blog-web-1" in network


def test_files_outside_volumes_are_refused_unless_they_are_temporary_or_given_up() -> None:
    temporary = (
        "/tmp/a",
        "/app/__pycache__/a.pyc",
        "/app/web.pid",
        "/data/a",
        "/root/.psql_history",
    )
    facts = replace(running(SHOP), written={"web-1": (*temporary, "/app/db.sqlite3", "/database")})
    [line] = refused(facts)
    assert "shop-web-1 has written /app/db.sqlite3, /database outside" in line
    assert obstacles(facts, discards_files=True) == []


def test_a_unit_that_starts_the_project_is_refused() -> None:
    [line] = refused(replace(running(SHOP), starters=("/etc/systemd/system/shop.service",)))
    assert "systemctl disable shop.service;" in line


def test_what_is_stored_or_shown_of_a_container_has_no_variable() -> None:
    shown = {
        "Id": "1",
        "Name": "/shop-web-1",
        "Created": "2026-01-10T12:00:00Z",
        "Image": "sha256:1",
        "State": {"Status": "running"},
        "Config": {"Env": ["PASSWORD=canary=1", "NAMED_ONLY"], "Cmd": ["--key", "canary"]},
        "HostConfig": {"PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}},
        "NetworkSettings": {},
    }
    assert settings_of(shown).environment == {"PASSWORD": "canary=1"}
    assert container_of(shown).published == ("8080/tcp",)
    assert "canary" not in repr(settings_of(shown))
    assert b"canary" not in msgspec.json.encode(container_of(shown))


def test_of_many_files_every_directory_is_named() -> None:
    files = (*(f"/app/build/{number}" for number in range(9)), "/srv/uploads/a")
    [line] = refused(replace(running(SHOP), written={"web-1": files}))
    assert "9 files in /app/build, 1 file in /srv/uploads outside" in line


def test_a_variable_from_a_shell_is_noticed_in_further_settings() -> None:
    facts = running(
        "services: {web: {image: web, working_dir: /app, hostname: web,"
        " healthcheck: {test: [CMD, canary]}, labels: {rule: canary}}}"
    )
    [line] = refused(replace(facts, other_files={"web-1": ("/app.conf",)}))
    assert (
        "the working directory, the hostname, the health check, the label rule,"
        " the content of /app.conf:"
    ) in line
    assert "canary" not in line


def test_the_advice_names_the_env_file_that_is_read() -> None:
    facts = with_settings(running(SHOP), "web-1", environment={})
    [line] = refused(replace(facts, env_files=("/srv/shop/prod.env",)))
    assert "into /srv/shop/prod.env," in line


def test_data_that_only_a_stopped_service_has_is_refused() -> None:
    facts = with_container(running(SHOP), "web-1", state="exited")
    [line] = refused(facts)
    assert "shop-web-1 has stopped, so its data in /data would not come along" in line
    facts = running("services: {web: {image: web}, db: {image: db, volumes: [/db]}}")
    facts = with_container(facts, "db-1", state="exited")
    assert refused(facts) == []
    [line] = refused(replace(facts, filled=frozenset({ANONYMOUS})))
    assert "its data in /db" in line


def test_a_name_that_only_compose_resolves_is_refused() -> None:
    assert not refused(running(SHOP.replace("PASSWORD: canary", "URL: 'pg://shop-db-1/a'")))
    facts = running(SHOP.replace("PASSWORD: canary", "URL: 'pg://a:canary@shop_db_1,shop-db-2/a'"))
    assert not refused(with_container(facts, "db-1", name="shop_db_1"))
    [line] = refused(with_container(facts, "db-1", name="shop-db-2"))
    assert "the variable URL of web names the container shop-db-2" in line
    assert "canary" not in line


def test_a_volume_that_is_a_directory_of_the_server_is_refused() -> None:
    options = "{driver_opts: {type: none, o: bind, device: /mnt/pg}}"
    text = f"{{services: {{db: {{image: db, volumes: ['pg:/pg']}}}}, volumes: {{pg: {options}}}}}"
    [line] = refused(running(text))
    assert "volumes.pg is /mnt/pg" in line


@pytest.mark.parametrize(
    ("source", "is_written", "refusals", "warnings"),
    [
        ("/srv/shop/data/uploads", True, 1, 0),
        ("/srv/shop/data", False, 0, 1),
        ("/srv", True, 0, 1),
        ("/", False, 0, 0),
        ("/srv/blog", True, 0, 0),
    ],
)
def test_another_container_with_a_path_of_the_project_is_noticed(
    source: str, refusals: int, warnings: int, *, is_written: bool
) -> None:
    mount = Mounted(is_volume=False, source=source, target="/m", is_written=is_written)
    facts = replace(running(SHOP), others=(Container(id="1", name="job", mounts=(mount,)),))
    assert (len(refused(facts)), len(list(cautions(facts)))) == (refusals, warnings)

"""A backup of a real Redis has its keys, or else says why not; a save never harms the server."""

from collections.abc import Iterator, Mapping

import pytest

from tools.lab.cluster import Cluster, wait_for
from tools.workloads.checkouts import Checkout, Json
from tools.workloads.deploying_machines import manager
from tools.workloads.real_databases import PASSWORD, add_keys, keys, redis

LOGIN = f"--no-auth-warning -a {PASSWORD}"
LARGE = "setrange large 40000000 x"  # too much for a save that blocks


@pytest.fixture
def project(cluster: Cluster) -> Iterator[Checkout]:
    cluster.load_images("guestbook")
    with manager(cluster) as machine:
        yield Checkout(machine, "keys")
    cluster.restore()
    for one in cluster.api("GET", "/stackyard/volumes").get("Copies") or ():
        cluster.stack("backup", "rm", one["Name"], code=None)


def deploy(project: Checkout, services: Mapping[str, Json]) -> None:
    """Deploy servers with a volume each, and without any word about backups."""
    for name, changes in services.items():
        changes.setdefault("command", "redis-server")
        changes["volumes"] = [f"{name}:/data", *changes.get("volumes", ())]
    usual = redis()
    described = {name: usual | changes for name, changes in services.items()}
    project.describe(described, volumes={name: {} for name in services})
    project.deploy()


def ask(project: Checkout, service: str, words: str) -> str:
    """Return the answer of a server as soon as it gives one."""
    return wait_for(f"{service} to serve", lambda: project.inside(service, f"redis-cli -e {words}"))


def state_of(project: Checkout, service: str) -> str:
    """Return the row of the newest backup."""
    rows = project.type(f"stack backup ls keys_{service}", code=None).splitlines()
    return next(row for row in rows if "newest" in row and not row.startswith("warning"))


def has_saved(project: Checkout, service: str) -> bool:
    return "dump.rdb" in project.inside(service, "ls /data")


def test_redis_comes_back_with_the_keys_that_it_had_at_the_backup(project: Checkout) -> None:
    deploy(
        project,
        {
            "cache": {},
            "off": {"command": ["redis-server", "--save", ""]},
            "guarded": {"command": f"redis-server --port 7000 --requirepass {PASSWORD}"},
        },
    )
    add_keys(project, 3)
    add_keys(project, 3, "off")
    ask(project, "guarded", f"-p 7000 {LOGIN} set key 1")
    settings = ask(project, "cache", "config get '*' | sort")
    project.type("stack backup run keys_cache keys_off keys_guarded")
    assert has_saved(project, "guarded")
    assert " ok" in state_of(project, "cache")
    assert ask(project, "cache", "config get '*' | sort") == settings
    assert "incomplete" in state_of(project, "off")
    assert 'it has `save ""`' in project.type("stack backup ls keys_off")
    assert not has_saved(project, "off")
    assert not [text for text in project.findings() if "keys_off" in text]

    # Without changes it is not saved again, so that there is nothing to pause for.
    saved = project.inside("cache", "stat -c %i.%y /data/dump.rdb")
    ask(project, "guarded", f"-p 7000 {LOGIN} set key 2")
    ask(project, "guarded", f"-p 7000 {LOGIN} config set requirepass unknown")
    said = project.type("stack backup run keys_cache keys_guarded")
    assert project.inside("cache", "stat -c %i.%y /data/dump.rdb") == saved
    assert "incomplete" in state_of(project, "guarded")
    assert any("set REDISCLI_AUTH" in text for text in project.findings())
    assert PASSWORD not in said + "".join(project.findings())

    backup_id = state_of(project, "cache").partition("newest")[0].split()[-1]
    add_keys(project, 5)
    project.type(f"stack backup restore --yes keys_cache --id {backup_id}")
    assert keys(project) == 3


@pytest.mark.variant(of="test_redis_comes_back_with_the_keys_that_it_had_at_the_backup")
def test_other_set_ups_are_saved_unless_that_could_stop_them(project: Checkout) -> None:
    project.write({"redis.conf": f'port 0\nunixsocket /tmp/s\nrequirepass "{PASSWORD}"\n'})
    limited = redis(resources={"limits": {"memory": "80M"}})
    deploy(
        project,
        {
            "socket": {
                "command": "redis-server /etc/my.conf",
                "volumes": ["./redis.conf:/etc/my.conf:ro"],
            },
            "script": {
                "command": ["sh", "-c", 'redis-server --requirepass "$$WORD" & wait'],
                "environment": {"WORD": PASSWORD},
            },
            "logged": {"command": "redis-server --appendonly yes"},
            "large": {},
            "limited": {"deploy": limited["deploy"]},
            "unwritable": {},
            "forkless": {},
        },
    )
    ask(project, "socket", f"-s /tmp/s {LOGIN} set key 1")
    ask(project, "script", f"{LOGIN} set key 1")
    ask(project, "logged", "set key 1")
    project.inside("unwritable", "chmod 500 /data")
    large = ("large", "limited", "unwritable", "forkless")
    for service in large:
        ask(project, service, LARGE)
    # After a fork that has failed, Redis refuses writes until it has saved.
    forkless = project.container("forkless")
    project.cluster.lab.enter(forkless.host, "docker", "update", "--pids-limit", "1", forkless.id)
    said = project.type("stack backup run keys_socket keys_limited keys_unwritable")
    for service in ("socket", "script", "large", "forkless"):
        assert has_saved(project, service), service
        assert " ok" in state_of(project, service)
    assert "t save in background: fork" in project.type("stack logs keys_forkless")
    assert not has_saved(project, "logged")
    assert " ok" in state_of(project, "logged")
    assert "out of memory" in said
    assert "it cannot save" in said
    for service in large:
        assert ask(project, service, "set key 1") == "OK"
    project.type("stack volume save keys_large -o large.tar")
    assert "rdb_changes_since_last_save:0" in ask(project, "large", "info persistence")

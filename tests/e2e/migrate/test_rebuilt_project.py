"""`stack migrate` reads a project that was rebuilt and edited while the real Compose ran it.

The server has the newest Docker with the containerd image store. Each test begins where the last has ended.
"""

import shlex
from collections.abc import Iterator

import pytest

from tools.lab.programs import tool
from tools.lab.systemd_host import SYSTEMD
from tools.workloads.compose_server import ComposeProject, compose_servers
from tools.workloads.deploying_machines import IDLE, STAND_IN, stand_in_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving"),
]

VARIABLES = "ADDRESS=10.95.0.1\nMTU=1400\nOPTIONS=size=1m\n"
FILES = {
    "compose.yaml": """
name: shop
services:
  web:
    build: .
    extra_hosts: ["db:${ADDRESS}", "six:::1"]
    volumes: ["./data [a]:/data", "./new, b:/new", "cache:/cache"]
volumes:
  cache: {driver_opts: {type: tmpfs, device: tmpfs, o: "${OPTIONS}"}}
networks:
  default: {driver_opts: {com.docker.network.driver.mtu: "${MTU}"}}
""",
    "Dockerfile": f"FROM {STAND_IN}\nENV OF_IMAGE=1\nCOPY release /\n",
    "release": "first",
    ".env": VARIABLES,
}


@pytest.fixture(scope="module")
def site() -> Iterator[ComposeProject]:
    with compose_servers("rebuilt", 1, "newest") as servers:
        servers.import_image(STAND_IN, stand_in_archive(), IDLE)
        made = ComposeProject(servers, "shop", "/srv/shop, [old]")
        made.write(FILES)
        build(made)
        run(made, "docker compose up -d; echo order >'data [a]/rows'")
        yield made


def run(site: ComposeProject, script: str) -> str:
    return site.servers.run(f"cd {shlex.quote(site.directory)}; {script}")


def build(site: ComposeProject) -> None:
    """Build as newer releases of Compose do, with attestations that differ each time."""
    run(site, f"{tool('buildx').resolve()}/cli-plugins/docker-buildx build -q -t shop-web .")


def test_other_hosts_and_options_are_refused_without_their_values(site: ComposeProject) -> None:
    site.write({".env": "ADDRESS=10.95.0.2\nMTU=1300\nOPTIONS=password=sesame\n"})
    said = site.migrate("--dry-run", code=1)
    site.write({".env": VARIABLES})
    assert (
        "in the address of db in extra_hosts, volumes.cache.driver_opts.o,"
        " networks.default.driver_opts.com.docker.network.driver.mtu:"
    ) in said
    assert "sesame" not in said


def test_the_dry_run_refuses_a_path_that_the_deployment_would(site: ComposeProject) -> None:
    run(site, "mv 'new, b' /srv/disk; ln -s /srv/disk 'new, b'")
    said = site.migrate("--dry-run", code=1)
    run(site, "rm 'new, b'; mv /srv/disk 'new, b'")
    assert "./new, b cannot be sent, as it is a link to /srv/disk" in said


def test_a_file_of_the_image_counts_as_written_only_with_another_content(
    site: ComposeProject,
) -> None:
    run(site, "docker compose exec -T web busybox chown 7 /release")
    assert " /release " not in site.migrate("--dry-run")
    run(site, "printf other >old; touch -d 2001-01-01 old; docker compose cp old web:/release")
    # Whether that is refused or only named depends on how long ago the container has started.
    said = site.migrate("--dry-run", code=None)
    assert "has written /release outside" in said or "wrote /release when it started" in said


def test_after_a_changed_build_the_printed_command_is_the_way_out(site: ComposeProject) -> None:
    site.write({"release": "second"})
    build(site)
    said = site.migrate("--dry-run", code=1)
    [line] = (one for one in said.splitlines() if "services.web runs" in one)
    site.servers.run(line.partition("their volumes: ")[2])
    site.migrate("--dry-run")


def test_after_an_unchanged_build_the_project_moves_there_and_back(site: ComposeProject) -> None:
    build(site)
    [old] = site.old_containers().values()
    assert old["Image"] not in run(site, "docker image ls -aq --no-trunc")
    site.migrate()
    [(_, _, task)] = site.tasks()
    run(site, f"docker exec {task['Id']} busybox cp /release /data/rows /new")
    site.migrate("--undo")
    assert (
        run(site, f"docker exec {old['Id']} busybox cat /new/rows /new/release") == "order\nsecond"
    )

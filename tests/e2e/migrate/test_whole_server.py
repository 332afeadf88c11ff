"""A server with WordPress, a static site and Traefik becomes three servers, by printed commands."""

import time

import pytest

from tools.lab.cluster import wait_for
from tools.lab.systemd_host import SYSTEMD
from tools.workloads.compose_server import OLD_SERVER, compose_servers, printed_steps
from tools.workloads.traefik_server import BLOG, PAGE, SITE, Author, TraefikServer

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(3000),
]

MAX_COMMANDS = 8
VOLUMES = 4  # the database, the uploads, the files of WordPress, and the static site


def sides(server: TraefikServer) -> set[str]:
    """Who runs containers of the projects."""
    found = {"Compose" for project in server.projects if project.running_under_compose()}
    return found | {"cluster" for project in server.projects if project.running_in_cluster()}


def has_backups(server: TraefikServer) -> bool:
    rows = server.servers.stack("backup", "ls").splitlines()
    return len({row.split()[0] for row in rows if " ok " in row}) == VOLUMES


def migrate_twice(server: TraefikServer, author: Author, command: str) -> str:
    servers = server.servers
    with author.writing():
        said = servers.type(command)
        assert "traefik is a front proxy (Traefik)" in said
        assert "object storage" not in said.partition("deploy traefik")[2]
        author.check()
        for command_of_compose in ("up -d", "run --rm web true"):  # neither may add a writer
            server.projects[1].run(f"if docker compose {command_of_compose}; then exit 1; fi")
        assert sides(server) == {"cluster"}
        servers.type(f"{command} --undo")
        author.check()
        assert sides(server) == {"Compose"}
        said = servers.type(command)
        print(f"{author.check()} posts have their uploads")
    return said


@pytest.mark.variant(of="test_after_a_kill_a_second_run_ends_with_one_side_serving")
def test_eight_printed_commands_lead_to_sites_that_survive_the_old_server() -> None:
    with compose_servers("whole-server", 3) as servers:
        server = TraefikServer(servers)
        with server.running():
            author = Author(server)
            author.check()
            checksums = servers.run("sha256sum /srv/*/*.y*ml /srv/*/.env")
            first = "stack migrate root@h1 blog"
            migration = servers.type(first, code=1).rpartition(": ")[2].strip()
            assert migration == "stack migrate root@h1 --all"
            addition, overrides = printed_steps(migrate_twice(server, author, migration))
            servers.type(addition.replace("SERVER", "h"))
            *steps, removal = printed_steps(servers.type(overrides))
            assert len([first, migration, addition, overrides, *steps, removal]) <= MAX_COMMANDS

            unprotected_until_s = time.monotonic()
            with author.writing():
                for line in steps:
                    said = servers.type(line)
                    assert "give traefik_traefik a domain" not in said
                    assert "deploy.labels" not in said
                    author.check()
                began_s = time.monotonic()
                servers.type(removal)
                wait_for("Traefik to end", lambda: not server.projects[-1].running_in_cluster())
                wait_for("the site", lambda: server.get(SITE) == PAGE, limit_s=300)
                wait_for("the blog", lambda: server.get(BLOG, "/wp-login.php"), limit_s=300)
                print(
                    f"both have certificates {time.monotonic() - began_s:.1f} s after the command"
                )
                author.check()
            servers.run(f"echo '{checksums.strip()}' | sha256sum --check")
            servers.type("stack cluster doctor")
            wait_for("the first backups", lambda: has_backups(server), pause_s=5)

            hosts = servers.hosts
            hosts.lab.poweroff(OLD_SERVER)
            began_s = time.monotonic()
            author.host = 2
            assert author.check(unprotected_until_s)
            print(f"both sites are back and checked after {time.monotonic() - began_s:.0f} s")

            hosts.boot(hosts.lab.host(OLD_SERVER))
            wait_for("the old server", lambda: server.get(SITE) == PAGE)
            servers.type(f"{migration} --finish")
            assert not any(project.old_containers() for project in server.projects)

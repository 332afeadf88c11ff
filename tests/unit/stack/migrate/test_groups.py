"""Which projects switch together, in which order, and what their front proxy needs."""

import pytest
from msgspec.structs import replace

from stack.features.migrate import front_proxy
from stack.features.migrate.containers import Container
from stack.features.migrate.facts import Facts
from stack.features.migrate.groups import groups_of, missing_partners, start_stages
from stack.features.migrate.obstacles import obstacles
from stack.features.migrate.plan import make_plan
from stack.features.migrate.report import advice, announcement
from tests.unit.stack.migrate.projects import running, with_settings

NGINX = "image: nginx, ports: ['80:80'], networks: [proxy]"
SOCKET = "/var/run/docker.sock:/var/run/docker.sock"
TRAEFIK = f"image: traefik, ports: ['80:80'], volumes: ['{SOCKET}', './acme:/acme']"
SITE = "image: site, networks: [proxy]"


def server(**services: str) -> dict[str, Facts]:
    """Projects with one service each, which is named after its project."""
    projects = {}
    for name, service in services.items():
        facts = running(
            f"name: {name}\nservices: {{{name}: {{{service}}}}}\n"
            "networks: {proxy: {external: true}, sql: {external: true}}\n"
            "volumes: {files: {external: true}}"
        )
        named = (replace(one, project=name, name=f"{name}-{one.id}") for one in facts.containers)
        projects[name] = replace(facts, containers=tuple(named))
    every = containers(projects)
    return {
        name: replace(facts, others=tuple(one for one in every if one.project != name))
        for name, facts in projects.items()
    }


def containers(projects: dict[str, Facts]) -> list[Container]:
    return [container for facts in projects.values() for container in facts.containers]


def refused(projects: dict[str, Facts], name: str) -> list[str]:
    return obstacles(projects[name], list(projects.values()), discards_files=False)


def test_projects_are_grouped_through_others_and_only_writers_and_networks_force_that() -> None:
    projects = server(
        front=NGINX,
        blog="image: blog, networks: [proxy, sql], volumes: ['files:/files']",
        db="image: db, networks: [sql]",
        reader="image: reader, volumes: ['files:/files:ro']",
        first=f"image: tool, volumes: ['{SOCKET}']",
        second=f"image: tool, volumes: ['{SOCKET}']",
    )
    groups = groups_of(projects, containers(projects))
    assert groups == [("blog", "db", "front", "reader"), ("first",), ("second",)]
    assert missing_partners(["db"], containers(projects)) == ["blog", "front"]
    assert missing_partners(["reader"], containers(projects)) == []


def test_what_a_group_shares_is_an_obstacle_only_for_a_part_of_it() -> None:
    writer = f"{SITE}, volumes: ['files:/files']"
    projects = server(blog=writer, wiki=writer)
    assert refused(projects, "blog") == []
    volume, network = obstacles(projects["blog"], discards_files=False)
    assert "wiki-wiki-1 writes to files" in volume
    assert "migrate these projects together" in network


def test_a_path_that_a_partner_writes_is_not_frozen_into_a_copy() -> None:
    blog = f"{SITE}, volumes: ['./uploads:/uploads']"
    projects = server(blog=blog, front=f"{NGINX}, volumes: ['./uploads/public:/www:ro']")
    [line] = refused(projects, "front")
    assert "would no longer see what blog writes there" in line


def test_a_project_starts_after_those_that_it_names_and_nginx_after_all() -> None:
    projects = server(
        front=NGINX,
        blog="image: blog, networks: [proxy, sql], environment: {URL: 'sql://db-db-1/blog'}",
        db="image: db, networks: [sql]",
        site=SITE,
    )
    assert start_stages(list(projects.values())) == {"db": 0, "site": 0, "blog": 1, "front": 2}


def test_projects_that_name_each_other_start_together() -> None:
    projects = server(blog=f"{SITE}, command: call wiki", wiki=f"{SITE}, command: call blog")
    assert start_stages(list(projects.values())) == {"blog": 0, "wiki": 0}


def test_the_advice_is_about_the_site_behind_a_proxy_and_not_about_the_proxy() -> None:
    blog = f"{SITE}, volumes: ['files:/files'], labels: [traefik.enable=true]"
    group = list(server(front=f"{TRAEFIK}, networks: [proxy]", blog=blog).values())
    of_proxy, of_blog = ("\n".join(advice(facts, make_plan(facts))) for facts in group)
    assert "cannot use other servers" not in of_proxy
    assert "blog cannot use other servers because of files" in of_blog
    assert "stay with it: blog_blog" in "".join(front_proxy.announcement(group[0], group))


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ("network_mode: host", "cannot reach the networks of a cluster"),
        ("networks: [proxy], command: [--providers.docker.defaultRule=x]", "defaultRule"),
    ],
)
def test_a_proxy_that_would_no_longer_find_its_sites_is_refused(settings: str, named: str) -> None:
    front = f"image: traefik, volumes: ['{SOCKET}'], {settings}"
    [line] = refused(server(front=front, blog=f"{SITE}, labels: [traefik.enable=true]"), "front")
    assert named in line


def test_a_site_cannot_leave_a_proxy_in_the_network_of_the_host() -> None:
    blog = server(traefik=TRAEFIK, blog="image: blog, labels: [traefik.enable=true]")["blog"]
    blog = replace(blog, others=(replace(blog.others[0], networks={"host": {}}),))
    blog = with_settings(blog, "blog-1", labels={"traefik.enable": "true"})
    [line] = obstacles(blog, discards_files=False)
    assert "the proxy traefik-traefik-1 has network_mode: host" in line


def test_a_site_behind_a_proxy_on_the_socket_is_not_said_to_spread() -> None:
    blog = f"{SITE}, labels: [traefik.enable=true]"
    projects = server(front=f"{TRAEFIK}, networks: [proxy]", blog=blog, wiki=SITE)
    for name, facts in projects.items():
        tied = front_proxy.tied_services(facts, list(projects.values()))
        assert ("can spread" in "".join(announcement(make_plan(facts), tied))) == (name == "wiki")


@pytest.mark.parametrize("mounts", [[], [SOCKET]])
def test_only_a_socket_outside_the_proxy_needs_a_warning(mounts: list[str]) -> None:
    facts = running(f"services: {{front: {{{TRAEFIK}}}, web: {{image: web, volumes: {mounts}}}}}")
    assert front_proxy.has_other_socket_users(facts) == bool(mounts)

"""The Caddy that a stack with domains gets under Compose, and the steps that switch over to it."""

import subprocess
from dataclasses import replace

import yaml

from stack.engine_api import proxy
from stack.features.migrate.departure import compose_project, switch_over
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.domains import GUEST_FILE
from stack.features.migrate.departure.facts import Front
from stack.features.migrate.departure.plan import make_plans
from stack.features.migrate.departure.report import of_other_domains, what_ends
from stack.features.proxy.rules import ProxyOptions
from tests.unit.stack.migrate.departing import compose_of, facts_of, plan_of, volume

PROXY = {proxy.STACK: "services: {caddy: {image: 'caddy:2.11.7'}}"}


class ThisMachine:
    """A server whose scripts run here."""

    def run(self, script, *values):
        return subprocess.check_output(["sh", "-ec", script, "sh", *values], text=True)


def site(name):
    return f"services: {{web: {{image: i, x-stack: {{http: {name}.test}}}}}}"


def test_caddy_joins_one_network_of_each_service_and_takes_no_name_of_the_user():
    text = """
        services:
          web: {image: i, networks: [back, front], x-stack: {http: shop.test}}
          caddy-domains:
            {image: mine, network_mode: bridge, volumes: ["caddy-domains:/d"], x-stack: {http: b.test}}
          db: {image: i, networks: [rows]}
        networks: {back: {internal: true}, front: , rows: }
        volumes: {caddy-domains: }
    """
    compose = compose_of(facts_of({"shop": text}, [volume("shop_caddy-domains")]))
    services = compose["services"]
    assert services["caddy-domains"]["image"] == "mine"
    assert services["caddy-domains"]["networks"] == {
        "caddy-domains-x": {"aliases": ["shop_caddy-domains"]}
    }
    assert set(services["web"]["networks"]) == {"back", "front"}
    assert services["caddy-domains-x"]["networks"] == ["back", "caddy-domains-x"]
    assert set(compose["volumes"]) == {"caddy-domains", "caddy-domains-x"}


def test_stacks_that_leave_together_or_later_share_the_first_caddy(tmp_path):
    plain = "services: {db: {image: i}}"
    facts = facts_of({"annex": plain, "blog": site("blog"), "shop": site("shop")})
    plans = make_plans(facts, ["shop", "blog", "annex"], str(tmp_path))
    for plan in plans:
        (tmp_path / plan.stack).mkdir()
        compose_project.write_project(plan, project_of(plan, Chosen()))
    assert not (tmp_path / "annex/caddy").exists()
    assert "caddy" not in (tmp_path / "shop/compose.yaml").read_text()
    guest = yaml.safe_load((tmp_path / "shop" / GUEST_FILE).read_text())
    assert guest["services"]["caddy-domains"]["networks"] == ["shop_default"]

    directories = {plan.stack: plan.directory for plan in plans}
    lines = switch_over.steps(ThisMachine(), "h1", directories, [])
    assert [line.strip() for line in lines if line.startswith(" ")] == [
        f"cd {tmp_path}/blog",
        "echo COMPOSE_PROFILES=domains >>.env",
        "echo 'COMPOSE_FILE=${COMPOSE_FILE:-compose.yaml}:../shop/caddy/guest.yaml' >>.env",
        "docker compose up -d caddy-domains",
    ]
    front = Front("blog", f"{tmp_path}/blog", "caddy-domains")
    assert switch_over.find_front(ThisMachine(), str(tmp_path), []) == front
    is_back_in_cluster = facts.services_of("blog")
    assert switch_over.find_front(ThisMachine(), str(tmp_path), is_back_in_cluster) is None


def test_what_caddy_cannot_do_is_named():
    text = """
        services: {web: {image: i, ports: ["80:80"], x-stack: {http: "*.shop.test"}}}
        networks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: "false"}}}
    """
    facts = facts_of({"shop": text, "blog": site("blog"), **PROXY})
    assert "the proxy was changed by hand" in "".join(what_ends(plan_of(facts)))
    plan = plan_of(replace(facts, proxy_options=ProxyOptions(dns="stored")))
    said = "\n".join([*what_ends(plan), *of_other_domains([plan])])
    assert "cannot order a certificate for *.shop.test" in said
    assert "Caddy has no --dns" in said
    assert "remove enable_icc from shop_default" in said
    assert "Caddy needs port 80: take it from web" in said
    assert "ends the domains of blog" in said


def test_caddy_joins_a_network_that_two_projects_share_only_once():
    text = site("shop") + "\nnetworks: {default: {external: true, name: blog_default}}"
    _, plan = make_plans(facts_of({"shop": text, "blog": site("blog")}), ["shop", "blog"], "/srv")
    guest = yaml.safe_load(project_of(plan, Chosen()).files[GUEST_FILE])
    assert (guest["services"]["caddy-domains"]["networks"], guest["networks"]) == (["default"], {})

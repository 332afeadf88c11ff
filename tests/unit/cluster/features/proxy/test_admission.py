"""A domain belongs to one service, by whatever request it gets its spec."""

import json
from pathlib import Path
from typing import Any

import pytest

from cluster.features.proxy import storage
from cluster.features.proxy.rules import credentials, proxy_files
from stack.engine_api.extensions import routes_of
from stack.engine_api.proxy import OUTDATED, SERVICE, STACK, UP_AGAIN
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.hosts.adding import Addition
from stack.hosts.fleet import Fleet
from stack.hosts.host import Finished, Host
from tests.support.proxy_leader import allocate
from tests.unit.cluster.features.proxy.proxied_projects import (
    UP,
    add_nodes,
    own_certificate,
    project,
    spec,
)
from tests.unit.cluster.features.proxy.proxy_objects import setup_findings
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop, wanted_by
from tools.support.builders import counting_ids

__all__ = ["shop"]

TAKEN = "a.test belongs to service shop_web"


def with_domain(name: str, domain: str) -> dict[str, Any]:
    label = json.dumps({"http": [{"name": domain, "port": 80}]})
    return {**spec(name), "Labels": {EXTENSION_LABEL: label}}


async def update(shop: Shop, body: dict[str, Any], query: str = "") -> tuple[int, Any]:
    path = f"/services/{body['Name']}"
    version = (await shop.api("GET", path))[1]["Version"]["Index"]
    return await shop.api("POST", f"{path}/update?version={version}{query}", body)


@pytest.mark.parametrize(
    ("keys", "routes"),
    [
        ("x-stack: {http: A.Test.}", [("a.test", 80)]),
        ("x-stack: {http: a.test/api/}, expose: [3000, 53/udp]", [("a.test/api", 3000)]),
        ("x-stack: {http: a.test}, ports: ['81:8080'], expose: [8080]", [("a.test", 8080)]),
        (
            "x-stack: {http: ['a.test:1/x', {name: b.test, port: 2}]}",
            [("a.test/x", 1), ("b.test", 2)],
        ),
        ("x-stack: {http: {name: b.test, redirect: a.test}}, expose: [1, 2]", [("b.test", 0)]),
    ],
)
def test_a_route_gets_one_spelling_and_the_only_port(shop: Shop, keys: str, routes: object) -> None:
    (service,) = wanted_by(f"services: {{web: {{image: i, {keys}}}}}").services
    assert [(one.address, one.port) for one in routes_of(service["Labels"])] == routes


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("x-stack: {http: a.test}, expose: [1, 2]", "has the ports 1, 2: write a.test:PORT"),
        ("x-stack: {http: 'ftp://a.test'}", "is not NAME[:PORT][/PATH]"),
        ("x-stack: {http: [[a.test]]}", "is not NAME[:PORT][/PATH]"),
        ("x-stack: {http: {host: a.test}}", "unknown; there are name"),
        ("x-stack: {http: bücher.test}", "xn--"),
        ("x-stack: {http: 10.0.0.1}", "is not a domain"),
        ("x-stack: {http: '{env.HOME}.test'}", "is not a domain"),
        ("x-stack: {http: 'a.test/{file./etc/passwd}'}", "is not a path"),
        ("x-stack: {http: a.test/../b}", "is not a path"),
        ("x-stack: {http: {name: a.test, protocol: ftp}}", "is not http, https or grpc"),
        ("x-stack: {http: {name: a.test, password: hunter2}}", "is the name of a secret"),
        ("x-stack: {http: {name: a.test, password: ''}}", "needs the name of a secret"),
        ("x-stack: {http: {name: a.test, password: }}", "is empty"),
        ("x-stack: {http: {name: a.test/x, password: a}}", "protects the whole domain"),
        ("x-stack: {http: '*.test'}", "only as in *.example.com"),
        ("x-stack: {http: 'a.*.b.test'}", "only as in *.example.com"),
        ("x-stack: {http: {name: a.test, redirect: '*.b.test'}}", "not in a redirect's target"),
        ("x-stack: {http: {name: a.test, public: true}}", "write DOMAIN/PATH"),
        ("x-stack: {http: {name: a.test, strip_prefix: true}}", "write DOMAIN/PATH"),
        ("x-stack: {http: {name: a.test/x, redirect: b.test, strip_prefix: true}}", "no redirect"),
        ("x-stack: {http: {name: a.test/x, redirect: b.test, public: true}}", "no redirect"),
        ("x-stack: {http: {name: a.test/x, strip_prefix: /x}}", "must be a boolean"),
        ("x-stack: {http: 'a.test:0'}", "port 0 is not"),
        ("x-stack: {http: {name: a.test, redirect: a.test}}", "leads to another domain"),
        ("x-stack: {http: a.test}, deploy: {mode: replicated-job}", "a job cannot"),
    ],
)
async def test_a_wrong_route_is_told_at_its_line(shop: Shop, keys: str, words: str) -> None:
    said = await shop(*DEPLOY, code=2, file=f"services: {{web: {{image: i, {keys}}}}}")
    assert "compose.yaml:1: services.web.x-stack.http" in said
    assert words in said


async def test_another_stack_gets_neither_a_domain_nor_a_path_of_it(shop: Shop) -> None:
    assert "proxy is not running" in await shop(
        *DEPLOY, file=project(web="a.test", api="a.test/api")
    )
    for claim in ("A.TEST.", "a.test/other", {"name": "a.test", "redirect": "b.test"}):
        for command in (DEPLOY, DRY_RUN):
            said = await shop(*command, "other", code=1, file=project(web=claim))
            assert "a.test belongs to service shop_" in said


async def test_the_routes_of_the_engine_api_refuse_a_taken_domain(shop: Shop) -> None:
    assert (await shop.api("POST", "/services/create", with_domain("x", "a.test")))[0] == 201
    assert (await update(shop, spec("x"), "&accept=a.test"))[0] == 200
    await shop(*DEPLOY, file=project(web="a.test"))
    for status, answer in (
        await update(shop, spec("x"), "&rollback=previous"),
        await update(shop, with_domain("x", "a.test")),
        await shop.api("POST", "/services/create", with_domain("y", "a.test")),
    ):
        assert status == 409
        assert TAKEN in answer["message"]
    for other in ("A.test", "a.test.", "a.test\n", "*.test"):
        assert (await shop.api("POST", "/services/create", with_domain("y", other)))[0] == 400


async def test_a_stack_cannot_return_to_a_domain_that_another_has_taken(shop: Shop) -> None:
    await shop(*DEPLOY, "old", file=project(web="a.test"))
    await shop(*DEPLOY, "old", file=project(web="b.test"))
    await shop(*DEPLOY, file=project(web="a.test"))
    assert TAKEN in await shop("rollback", "--detach", "old", code=1)


async def test_services_of_a_stack_exchange_domains_but_share_none(shop: Shop) -> None:
    await shop(*DEPLOY, file=project(web="a.test", api="b.test"))
    assert TAKEN in await shop(*DEPLOY, code=1, file=project(web="a.test", api="a.test"))
    await shop(*DEPLOY, file=project(web="b.test", api="a.test"))
    await shop(*DEPLOY, "--prune", file=project(web="b.test", renamed="a.test"))
    routes = (await shop.api("GET", "/stackyard/entry"))[1]["Routes"]
    # The leader removes shop_api once the deployment has succeeded.
    assert [one["Service"] for one in routes] == ["shop_api", "shop_renamed", "shop_web"]


async def test_a_token_needs_a_permission_for_each_domain_and_never_gets_the_proxy(
    shop: Shop,
) -> None:
    await shop(*DEPLOY, "hidden", file=project(web="hidden.test"))
    Path("token").write_text(await shop.token(Stacks=["s*", "S*"], Allow=["http=*.a.test"]))
    with_token = ("--token-file", "token")
    for name in ("a.test", "xa.test", "x.a.test.org"):
        said = await shop(*with_token, *DEPLOY, code=1, file=project(web=name))
        assert f"--allow http={name}" in said
    await shop(*with_token, *DEPLOY, file=project(web="x.a.test"))
    await shop(*with_token, "proxy", code=1)
    assert "x.a.test" in shop.out
    assert "hidden" not in shop.out
    for stack in (STACK, STACK.title()):
        await shop(*with_token, "service", "create", "--detach", "--name", f"{stack}_x",
                   "--label", f"com.docker.stack.namespace={stack}", "i", code=1)  # fmt: skip
    await add_nodes(shop, "manager")
    assert "may not" in await shop(
        *with_token, "proxy", "up", "--detach", "--resolve-image", "never", code=1
    )
    assert shop.state.service_by_name(SERVICE) is None

    await shop.node.store().update(
        lambda tx: storage.write("a", {"key": b"key"}, counting_ids(), tx)
    )
    await shop(*with_token, "secret", "ls")
    assert STACK not in shop.out
    file = "services: {web: {image: i, ports: ['443:443']}}"
    assert "which is the reverse proxy's" in await shop(*with_token, *DEPLOY, code=1, file=file)


@pytest.mark.parametrize(
    ("option", "value", "words"),
    [
        ("--ca", "http://ca.test", "give a URL with https://"),
        ("--email", "{env.HOME}@a.test", "braces"),
        ("--header", "api-key", "like api_key"),
        ("--behind", "front", "write it like"),
        ("--certificate", "empty", "needs a certificate and its key"),
        ("--ca-root", "missing", "file not found"),
    ],
)
async def test_a_wrong_option_deploys_no_proxy(
    shop: Shop, option: str, value: str, words: str
) -> None:
    assert words in await shop("proxy", "up", option, value, code=2)


async def test_the_proxy_gets_a_second_replica_when_a_second_manager_can_run_it(shop: Shop) -> None:
    await add_nodes(shop, "worker", "worker")
    said = await shop(*UP, "--constraint", "node.labels.edge==yes", code=1)
    assert "change --constraint" in said
    await shop(*UP)
    assert shop.state.service_by_name(SERVICE).spec.replicas == 1
    assert not setup_findings(shop.state, 0)
    for findings, replicas in ((1, 2), (0, 2)):
        await add_nodes(shop, "manager")
        assert len(list(setup_findings(shop.state, 0))) == findings
        await shop(*UP)
        assert shop.state.service_by_name(SERVICE).spec.replicas == replicas


async def test_node_add_says_how_the_proxy_gets_a_second_replica_and_leaves_its_number(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_advised() -> bool:
        await shop("node", "add", "root@added.invalid")
        return "To start a second one, with the same options: stack proxy up\n" in shop.out

    # There is no host to log in to, so `add_nodes` does the joining.
    monkeypatch.setattr(Fleet, "locate", lambda *_: {})
    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: False)
    monkeypatch.setattr(Host, "_shell", lambda *_: Finished(0, "=stackyard=\n", ""))
    for work in ("_inspect_hosts", "_copy_package_and_test_ports", "_join_all"):
        monkeypatch.setattr(Addition, work, lambda *_, **__: None)
    monkeypatch.setattr(Addition, "_newcomers", lambda _: [])

    await add_nodes(shop, "worker")
    assert not await is_advised()  # there is no proxy
    await shop(*UP, "--constraint", "node.role==worker")
    await add_nodes(shop, "manager", "manager")
    assert not await is_advised()  # the new nodes do not qualify
    await add_nodes(shop, "worker")
    assert await is_advised()
    assert shop.state.service_by_name(SERVICE).spec.replicas == 1
    await shop(*UP)
    assert shop.state.service_by_name(SERVICE).spec.replicas == 2
    assert not await is_advised()
    await shop("service", "scale", "--detach", f"{SERVICE}=0")
    assert not await is_advised()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_logins_are_read_in_the_encoding_that_their_byte_order_mark_names(encoding: str) -> None:
    saved = "\ufeffann:hüsh\r\n".encode(encoding)
    assert credentials(saved) == credentials("ann:hüsh".encode()) != []


@pytest.mark.parametrize(
    "text", ["hunter2", "a:", "a:$2y$05$hunter2", "a:b\n" * 21, "a:" * 99, "a\0:\0b\0"]
)
async def test_a_secret_without_usable_passwords_is_refused(shop: Shop, text: str) -> None:
    file = """
services:
  web:
    image: i
    secrets: [{source: users, target: /etc/logins}]
    x-stack: {http: {name: a.test, password: users}}
secrets: {users: {file: users}}
"""
    Path("users").write_text(text)
    said = await shop(*DEPLOY, code=1, file=file)
    assert "USER:PASSWORD" in said
    assert "hunter2" not in said
    for password in ("first", "second"):
        Path("users").write_text(f"ann:{password}")
        await shop(*DRY_RUN, code=10)
        await shop(*DEPLOY)
    await shop("rollback", "--detach", "shop")


async def test_the_status_of_a_stack_shows_its_domains_and_a_stopped_service(shop: Shop) -> None:
    await shop(*DEPLOY, "other", file=project(web="other.test"))
    await shop(*DEPLOY, file=project(web="a.test/api"))
    await shop("stop", "shop_web")
    await shop("status", "shop")
    assert shop.out.splitlines()[1].split()[:3] == ["shop_web", "stopped", "0/0"]
    assert "shop_web: https://a.test/api is not served" in shop.out
    assert "other.test" not in shop.out


@pytest.mark.parametrize(("first", "second"), [("*.a.test", "x.a.test"), ("x.a.test", "*.a.test")])
async def test_a_wildcard_and_its_names_belong_to_one_stack(
    shop: Shop, first: str, second: str
) -> None:
    await shop(*DEPLOY, "other", file=project(web=first, api=["a.test", "y.x.a.test"]))
    said = await shop(*DEPLOY, code=1, file=project(web=second))
    assert f"{second} overlaps a domain of service other_web" in said
    Path("token").write_text(await shop.token(Allow=["http=*.a.test"]))
    said = await shop("--token-file", "token", *DEPLOY, code=1)
    assert "overlaps" in said
    assert "other_web" not in said
    assert first not in said
    await shop(*DEPLOY, file=project(web="*.b.a.test"))
    await shop(*DEPLOY, "other", file=project(web=first, api=second))


async def test_a_token_needs_a_wildcard_to_deploy_one(shop: Shop) -> None:
    allowed = ["http=a.test", "http=x.a.test", "http=*.b.a.test"]
    Path("token").write_text(await shop.token(Allow=allowed))
    said = await shop("--token-file", "token", *DEPLOY, code=1, file=project(web="*.a.test"))
    assert "--allow http=*.a.test" in said
    await shop("--token-file", "token", *DEPLOY, file=project(web="*.b.a.test"))


async def test_a_wildcard_needs_and_keeps_its_certificate(shop: Shop) -> None:
    own_certificate("one.pem", "x.a.test")
    own_certificate("all.pem", "*.a.test")
    await add_nodes(shop, "manager")
    await shop(*UP, "--certificate", "one.pem")
    for command in (DRY_RUN, DEPLOY):
        said = await shop(*command, code=1, file=project(web="*.a.test"))
        assert "stack proxy up --certificate" in said
    await shop(*UP, "--certificate", "one.pem", "--certificate", "all.pem")
    await shop(*DEPLOY)
    assert "your own certificate" in await shop("proxy", "renew", "*.a.test", code=1)
    own_certificate("one.pem", "x.a.test")
    for options in (("--certificate", "one.pem"), ("--reset", "certificate")):
        assert "*.a.test would lose its certificate" in await shop(*UP, *options, code=1)
    own_certificate("all.pem", "*.a.test")
    await shop(*UP, "--certificate", "all.pem")


async def test_an_outdated_proxy_keeps_no_connections_and_its_owner_is_told_to_replace_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def directories() -> set[str]:
        template = shop.state.service_by_name(SERVICE).spec.task_template
        return {path.partition("/")[0] for path in proxy_files(shop.state, template)}

    def remedies() -> list[str]:
        return [found.remedy for found in setup_findings(shop.state, 0) if OUTDATED in found.text]

    await shop(*DEPLOY, file=project(web="a.test"))
    await shop.node.store().update(allocate)
    await add_nodes(shop, "manager")
    with monkeypatch.context() as patch:
        patch.setattr("stack.engine_api.proxy.CONFIG_LABEL", "unknown")
        await shop(*UP)
    assert directories() & {"routes", "simple", "allowed"} == {"routes"}
    assert remedies() == [UP_AGAIN]
    assert OUTDATED in await shop("proxy", "status", code=1)
    await shop(*UP)
    assert directories() >= {"routes", "simple", "allowed"}
    assert not remedies()
    assert OUTDATED not in await shop("proxy", "status", code=1)


@pytest.mark.parametrize(
    ("path", "is_warned"), [("/api/admin", True), ("/api/v1/admin", True), ("/apis", False)]
)
async def test_a_private_path_below_a_public_one_gets_a_warning(
    shop: Shop, path: str, is_warned: bool
) -> None:
    await add_nodes(shop, "worker")
    routes = ["a.test", {"name": "a.test/api", "public": True}, f"a.test{path}"]
    said = await shop(*DEPLOY, file=project(web=routes)) + shop.out
    assert said.count("lies below the public") == is_warned
    assert (f"a.test{path} lies below the public a.test/api," in said) == is_warned

"""Services stay with a front proxy that sees only one node, or the cluster says that they part."""

import io
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.service_actions import restarted
from cluster.features.backups.rules.restore_plan import (
    OnNode,
    RestorePart,
    RestorePlan,
    consequences_of,
)
from cluster.features.doctor.findings.fronts import front_findings
from cluster.features.volumes.rules import plan_moves
from cluster.locality.fronts.members import fronts_in
from cluster.locality.fronts.warnings import drain_warnings, move_warnings, placement_warnings
from cluster.locality.homes import homes_of, set_home, use_volume
from cluster.model.ids import TokenId
from cluster.model.meta import Meta
from cluster.model.nodes.node import NETWORK_PLUGIN
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.token import DeployToken
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.transaction import Transaction
from stack.engine_api.front_proxies import EXPOSE_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.storage_cases import bind, mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, anonymous, having
from tests.unit.cluster.rules.shop_project import Shop, shop, wanted_by
from tools.support.builders import make_network, make_state

__all__ = ["shop"]

SOCKET = bind("/var/run/docker.sock")
ROUTED = {"labels": {"traefik.enable": "true"}}
TRAEFIK = {"image": "traefik:v3"}
THROUGH_RELAY = TRAEFIK | {"args": ("--providers.docker.endpoint=tcp://relay:2375",)}


def member(name: str, container: dict[str, Any], *mounts: Mount, **settings: Any) -> Service:
    """A service in the proxy's network, in a stack of its own."""
    settings = {"networks": ["net"], "labels": {NAMESPACE_LABEL: name}} | settings
    service = mounting(name, *mounts, **settings)
    template = service.spec.task_template
    template = replace(template, container_spec=replace(template.container, **container))
    return replace(service, spec=replace(service.spec, task_template=template))


PROXY = member("proxy", TRAEFIK, SOCKET)
PROXY_WITH_DATA = member("proxy", TRAEFIK, SOCKET, volume("certs"))
SITE = member("site", ROUTED)
BLOG = member("blog", ROUTED, volume("posts"))


def started(*services: Service) -> ReportingHosts:
    model = ReportingHosts()
    for node in model.state.nodes:
        engine = replace(node.description.engine, plugins=(NETWORK_PLUGIN,))
        model.put(replace(node, description=replace(node.description, engine=engine)))
    model.put(make_network("net", subnet="10.0.1.0/24"))
    model.deploy(*services)
    for name in model.state.cluster.volume_homes:
        model.report(model.home(name), having(name, "written"))
    return model


def make(model: ReportingHosts, node: str, availability: str) -> None:
    model.set_node(node, availability=availability)
    model.run_for(60)


def restart(model: ReportingHosts, name: str) -> None:
    service = model.service(name)
    model.deploy(replace(service, spec=restarted(service.spec)))


@pytest.mark.parametrize(
    ("services", "watchers"),
    [
        ([PROXY, SITE], ["proxy"]),
        ([PROXY, member("site", ROUTED, networks=["other"])], []),
        ([PROXY, member("site", {"labels": {"traefik.enable": "false"}})], []),
        ([member("p", {"image": "nginx-proxy"}, SOCKET), member("s", {"env": ("VIRTUAL_HOST=a",)})], ["p"]),
        ([member("p", {"image": "caddy-docker-proxy"}, SOCKET), member("s", {"labels": {"caddy": "a"}})], ["p"]),
        ([member("p", {"image": "caddy-docker-proxy"}, SOCKET), SITE], []),
        ([member("p", TRAEFIK, bind("/run/stackyard")), SITE], []),
        ([member("p", TRAEFIK | {"args": ("--providers.swarm",)}, SOCKET), SITE], []),
        ([member("p", THROUGH_RELAY), member("relay", {}, SOCKET), SITE], ["relay"]),
        ([member("p", TRAEFIK), member("r", {"image": "docker-socket-proxy"}, SOCKET), SITE], ["r"]),
        ([member("p", THROUGH_RELAY), member("relay", {}), member("agent", {}, SOCKET), SITE], []),
    ],
)  # fmt: skip
def test_the_service_with_the_socket_decides(services: list[Service], watchers: list[str]) -> None:
    assert list(fronts_in(make_state(*services)).of_watcher) == watchers


def test_a_front_stays_together_until_its_proxy_is_removed() -> None:
    model = started(SITE, BLOG, PROXY)
    model.deploy(member("site", ROUTED, replicas=3))
    restart(model, "site")
    restart(model, "proxy")
    model.request_rebalancing("1")
    model.run_for(60)
    assert model.where("proxy", "site", "blog") == "aaaaa"
    assert model.state.cluster.rebalancing.moved == 0
    assert not list(front_findings(model.state))
    model.deploy(remove="proxy")
    model.request_rebalancing("2")
    model.run_for(60)
    assert model.where("site") == "abc"


def test_services_follow_the_service_that_passes_the_socket_on() -> None:
    model = started(member("p", THROUGH_RELAY, on="b"), member("relay", {}, SOCKET, on="c"), SITE)
    assert model.where("site") == "c"


def test_a_new_volume_that_a_site_shares_begins_on_the_proxys_node() -> None:
    model = started(PROXY, member("blog", ROUTED, volume("posts"), replicas=0))
    model.deploy(mounting("php", volume("posts")))
    model.deploy(BLOG)
    assert model.where("proxy", "php", "blog") == "aaa"


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("has_port", [False, True])
def test_a_front_without_data_leaves_its_node_together(is_lost: bool, has_port: bool) -> None:
    model = started(PROXY, member("app", ROUTED, host_ports=[81] if has_port else []), SITE)
    assert not list(drain_warnings(model.state, model.node("a")))
    if is_lost:
        model.lose("a")
    else:
        make(model, "a", "drain")
    assert model.where("proxy", "app", "site") == "bbb"


@pytest.mark.parametrize(
    "tied", [[PROXY_WITH_DATA], [PROXY, BLOG], [member("proxy", TRAEFIK, SOCKET, on="a")]]
)
def test_a_front_waits_for_the_node_to_which_a_member_is_tied(tied: list[Service]) -> None:
    model = started(*tied, SITE)
    (warning,) = drain_warnings(model.state, model.node("a"))
    assert warning.endswith("site fail until the node is active again")
    make(model, "a", "drain")
    assert model.where("proxy", "site") == ""
    assert model.why("site").endswith("; its front proxy sees only the containers on a)")
    make(model, "a", "active")
    assert model.where("proxy", "site") == "aa"


def test_the_removal_of_the_proxy_ends_the_wait() -> None:
    model = started(member("proxy", TRAEFIK, SOCKET, on="a"), SITE)
    model.lose("a")
    model.deploy(remove="proxy")
    assert model.where("site") == "b"


@pytest.mark.parametrize("name", ["proxy", "site"])
def test_an_update_does_not_leave_a_paused_node(name: str) -> None:
    model = started(PROXY, SITE)
    make(model, "a", "pause")
    restart(model, name)
    assert model.where("proxy", "site") == "aa"


def test_a_proxy_without_data_follows_a_restored_volume() -> None:
    model = started(PROXY, BLOG, SITE)
    model.lose("a")
    assert not move_warnings(model.state, {"posts": model.node("c")})
    model.do(lambda tx: use_volume(tx, "posts", model.node("c")))
    assert model.where("proxy", "blog", "site") == "ccc"


def test_a_volume_that_was_restored_elsewhere_is_an_error_with_a_way_back() -> None:
    model = started(PROXY_WITH_DATA, BLOG)
    model.lose("a")
    model.do(lambda tx: use_volume(tx, "posts", model.node("c")))
    model.restore_node("a")
    model.run_for(60)
    (found,) = front_findings(model.state)
    assert found.severity == "error"
    assert found.remedy.startswith("stack volume move posts a;")
    assert not move_warnings(model.state, {"posts": model.node("a")})


@pytest.mark.parametrize(("name", "lost"), [("posts", "blog"), ("certs", "blog, site")])
def test_a_move_names_the_services_that_the_proxy_loses(name: str, lost: str) -> None:
    model = started(PROXY_WITH_DATA, BLOG, SITE)
    (warning,) = move_warnings(model.state, {name: model.node("b")})
    assert f"its requests for {lost} will fail" in warning
    assert not move_warnings(model.state, {name: model.node("a")})


@pytest.mark.parametrize("name", ["posts", "certs"])
def test_a_drain_moves_volumes_to_the_node_that_has_others_of_the_front(name: str) -> None:
    model = started(PROXY_WITH_DATA, BLOG)
    model.deploy(member("shop", ROUTED, volume("orders"), on="c"))
    make(model, "a", "pause")
    moves, _ = plan_moves(model.state, name, None, model.now)
    assert moves[0].target.id == "c"


def test_constraints_win_with_a_warning_that_names_no_other_service() -> None:
    model = started(member("edge", TRAEFIK, SOCKET), BLOG)
    model.deploy(member("site", ROUTED, on="b"))
    (warning,) = placement_warnings(model.state, model.service("site").spec)
    assert "edge" not in warning
    assert not list(placement_warnings(model.state, BLOG.spec))
    (found,) = front_findings(model.state)
    assert "it runs on b, and edge asks the engine of a" in found.text


def test_the_stack_of_a_deploy_token_neither_holds_nor_draws_the_proxy() -> None:
    model = started(PROXY, BLOG, SITE)
    stacks = ("blog", "shop")
    model.put(DeployToken(id=TokenId("ci"), meta=Meta(), name="ci", digest="", stacks=stacks))
    model.deploy(member("shop", ROUTED, on="c"))
    (warning,) = drain_warnings(model.state, model.node("a"))
    assert "blog cannot leave a, while the proxy leaves" in warning
    make(model, "a", "drain")
    assert model.where("proxy", "site") == "bb"


def test_running_tasks_stay_and_scaling_down_keeps_the_one_that_is_seen() -> None:
    model = started(member("site", ROUTED, replicas=3))
    model.deploy(member("proxy", TRAEFIK, SOCKET, on="c"))
    model.change_leader()
    assert model.where("site") == "abc"
    assert [one.severity for one in front_findings(model.state)] == ["note"]
    model.deploy(SITE)
    assert model.where("site") == "c"


def test_a_service_keeps_its_node_behind_a_global_proxy_or_one_of_two() -> None:
    model = started(member("proxy", TRAEFIK, SOCKET, on="b"), SITE)
    model.deploy(member("second", TRAEFIK, SOCKET, on="a"))
    restart(model, "site")
    assert not list(front_findings(model.state))
    model.deploy(member("all", TRAEFIK, SOCKET, is_global=True), remove="proxy")
    restart(model, "site")
    assert model.where("site") == "b"
    (found,) = front_findings(model.state)
    assert "only some tasks of its front proxy see it" in found.text


def test_a_proxy_waits_for_the_only_node_that_has_its_paths() -> None:
    model = started(replace(PROXY, nodes_with_paths=("b",)), SITE)
    make(model, "b", "drain")
    make(model, "b", "active")
    assert model.where("proxy", "site") == "bb"


@pytest.mark.parametrize("image", ["ghost:5", "redis:8"])
def test_a_proxy_serves_until_a_drain_has_moved_the_data_behind_it_and_follows(image: str) -> None:
    def change_home(**members: Any) -> None:
        home = replace(homes_of(model.state)[data.name], **members)
        model.now_do(lambda tx: set_home(tx, data.name, home))

    data = anonymous("blog")
    model = started(PROXY, member("blog", ROUTED | {"image": image}, labels={}), SITE)
    model.report("a", data)
    make(model, "a", "drain")
    assert model.where("proxy", "blog", "site") == "aaa"
    change_home(former_nodes=("c",))
    model.report("c", data)
    change_home(node_id="c", former_nodes=("a",))
    model.run_for(60)
    assert model.where("proxy", "blog", "site") == "ccc"


def test_a_restore_elsewhere_says_so_in_its_plan() -> None:
    model = started(PROXY_WITH_DATA, BLOG)
    node = model.node("b")
    part = RestorePart("posts", node, {}, OnNode(node, VolumeBackup(volume="posts", id="1")))
    assert "requests for blog will fail" in consequences_of(model.state, RestorePlan([part]))[-1]


async def test_commands_warn_and_a_move_asks_a_person(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = started(PROXY, BLOG).state

    def copy(tx: Transaction) -> None:
        for item in (*state.nodes, *state.networks, *state.services, *state.tasks):
            tx.create(item)

    await shop.node.store().update(copy)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    said = await shop("volume", "move", "posts", "b", code=1)
    assert "its requests for blog will fail" in said
    assert "nothing was changed" in said
    assert "blog cannot leave a" in await shop("node", "update", "--availability", "drain", "a")


async def test_expose_reaches_the_cluster_only_if_the_proxy_has_to_choose_a_port(
    shop: Shop,
) -> None:
    file = "services: {web: {image: i, expose: [8000], labels: [%s=1]}}"
    assert EXPOSE_LABEL in str(wanted_by(file % "traefik.enable"))
    for label in ("other", "traefik.http.services.a.loadbalancer.server.port"):
        assert EXPOSE_LABEL not in str(wanted_by(file % label))

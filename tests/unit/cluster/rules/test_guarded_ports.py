"""A database's port is closed, and no change opens a port or cuts its clients off unasked."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollbacks import find_revision, restore_revision
from cluster.commands.limited_ports import as_written
from cluster.model.services.service import numbers_of
from cluster.model.tasks.hooks import extensions_of
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.well_known import EXTENSION_LABEL, PUBLIC_PORTS_LABEL
from stack.translate.to_compose import to_compose
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, accepts_in, shop, wanted_by

__all__ = ["shop"]

DIFF = ("diff", "--resolve-image", "never")
ROLLBACK = ("rollback", "shop", "--detach")
SERVICE_ROLLBACK = ("service", "rollback", "--detach", "shop_db")
OPEN = ()
CLUSTER = ("cluster",)
LOOPBACK = ("127.0.0.1",)
OFFICE = "203.0.113.0/24"
BINDING = "com.docker.network.bridge.host_binding_ipv4"


def service(*ports: Any, image: str = "app", **keys: Any) -> dict[str, Any]:
    return {"image": image, "ports": ports, **keys}


def project(*ports: Any, network: Any = None, **keys: Any) -> str:
    return json.dumps(
        {"services": {"db": service(*ports, **keys)}, "networks": {"default": network}}
    )


def services(**named: Any) -> str:
    return json.dumps({"services": named})


def allowed(sources: Any, number: int = 8000, **keys: Any) -> dict[str, Any]:
    return {"target": number, "published": number, "x-allow": sources, **keys}


def public(listed: str) -> dict[str, Any]:
    return {"labels": {PUBLIC_PORTS_LABEL: listed}}


def limits(shop: Shop, name: str = "shop_db") -> list[tuple[str, ...]]:
    """The allowed sources of each port that the nodes get, or else its addresses."""
    spec = shop.state.service_by_name(name).spec
    settings = {numbers_of(one): one.allow or one.host_ips for one in port_settings_of(spec.labels)}
    return [settings.get(numbers_of(port), OPEN) for port in spec.ports]


async def as_docker(shop: Shop, file: str) -> list[str]:
    """Send services one by one, and without addresses or x-allow; return what is refused."""
    for spec in wanted_by(file).services:
        spec["Labels"].pop(EXTENSION_LABEL, None)
        path = "/services/create"
        if present := shop.state.service_by_name(spec["Name"]):
            path = f"/services/{present.id}/update?version={present.meta.version}"
        status, answer = await shop.api("POST", path, spec)
        if status >= 300:
            return accepts_in(answer["message"].replace("`", "")) or [answer["message"]]
    return []


async def left_open(shop: Shop, file: str) -> None:
    """Give the cluster the state that release 0.7.0 makes of a file."""
    await shop(*DEPLOY, file=file)

    def forget(tx: Transaction) -> None:
        stored = tx.state.service_by_name("shop_db")
        spec = as_written(stored.spec)
        tx.update(replace(stored, spec=spec))
        for revision in tx.state.revisions_of("shop"):
            tx.update(replace(revision, services=(spec,)))

    await shop.node.store().update(forget)
    assert limits(shop) == [OPEN]


async def roll_back_automatically(shop: Shop) -> None:
    def work(tx: Transaction) -> None:
        revision = find_revision(tx.state, "shop", 1)
        restore_revision(tx, "shop", revision, lambda: "r" * 25, author="", message="failed")

    await shop.node.store().update(work)


# A database's own port


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        (project("5432:5432"), [CLUSTER]),
        (project("6379"), [CLUSTER]),
        (project("80:80", "15432:5432", image="postgres"), [OPEN, CLUSTER]),
        (project("5432:80"), [OPEN]),
        (project("27016-27018:27016-27018"), [OPEN, CLUSTER, CLUSTER]),
        (project("5440-5441:5432"), [CLUSTER, CLUSTER]),
        (project("5432:5432/udp", "11211:11211/udp"), [OPEN, CLUSTER]),
        (project({"target": 3306, "published": 3306, "mode": "host"}), [CLUSTER]),
        (project({"target": 3306, "mode": "host"}), [LOOPBACK]),
        (project({"target": 3306, "x-hide-client": True}), [CLUSTER]),
        (project("8123:8123", image="clickhouse/clickhouse-server:24"), [CLUSTER]),
        (project("8123:8123", image="homeassistant/home-assistant"), [OPEN]),
        (project("7000:7000", image="redis", command="redis-server --port 7000"), [CLUSTER]),
        (project("7000:7000", command="serve --port 7000"), [OPEN]),
        (project("5000:5000", image="postgres", environment=["PGPORT=5000"]), [CLUSTER]),
        (project("0.0.0.0:5432:5432"), [("0.0.0.0",)]),
        (project("[::]:5432:5432"), [("::",)]),
        (project("5432:5432", "[::]:5432:5432"), [("0.0.0.0", "::")]),
        (project("5432:5432", "127.0.0.1:5432:5432"), [CLUSTER]),
        (project(allowed(OFFICE, 5432)), [(OFFICE,)]),
        (project("5440:5432", "6379:6379", deploy=public("80, 5440")), [OPEN, CLUSTER]),
        (project("5432:5432", network={"driver_opts": {BINDING: "10.0.0.1"}}), [("10.0.0.1",)]),
    ],
)
async def test_a_database_is_closed_unless_its_file_chooses(
    shop: Shop, file: str, expected: Any
) -> None:
    await shop(*DEPLOY, file=file)
    assert limits(shop) == expected
    await shop(*DIFF)


async def test_one_line_says_so_once(shop: Shop) -> None:
    said = await shop(*DEPLOY, "--strict", file=project("5440:5432", "6379:6379"))
    [line] = [one for one in said.splitlines() if "stack port-forward shop_db 5432" in one]
    assert "0.0.0.0:5440:5432" in line
    assert "port-forward" not in await shop(*DEPLOY, file=project("5440:5432", user="other"))
    await shop("services", "shop")
    assert "*:5440->5432/tcp (only cluster)" in shop.out


async def test_dockers_client_opens_a_database_by_a_label(shop: Shop) -> None:
    await shop("network", "create", "shop_default")
    assert not await as_docker(shop, project("0.0.0.0:5432:5432"))
    assert limits(shop) == [CLUSTER]
    assert not await as_docker(shop, project("5432:5432", deploy=public("5432")))
    assert limits(shop) == [OPEN]


@pytest.mark.parametrize(("keys", "expected"), [({}, CLUSTER), ({"deploy": public("5432")}, OPEN)])
async def test_printed_files_mean_the_same(shop: Shop, keys: Any, expected: Any) -> None:
    await shop(*DEPLOY, file=project("5432:5432", **keys))
    await shop("config")
    await shop(*DIFF, file=shop.out)
    spec = (await shop.api("GET", "/services/shop_db"))[1]["Spec"]
    networks = (await shop.api("GET", "/networks"))[1]
    await shop(*DEPLOY, file=json.dumps(to_compose("shop", [spec], networks, {}).compose))
    assert limits(shop) == [expected]


@pytest.mark.with_features
async def test_a_run_does_not_open_a_database_either(shop: Shop) -> None:
    await shop(*DEPLOY, file=project())
    [spec] = wanted_by(project("5440:5432")).services
    status, made = await shop.api("POST", "/stackyard/runs?ports=1", {"Services": [{"Spec": spec}]})
    assert status < 300, made
    assert [one.allow for one in extensions_of(shop.state.task(made["ID"]).spec).ports] == [CLUSTER]


# A database's port that is open already


async def test_an_open_database_stays_open_while_its_service_is_only_edited(shop: Shop) -> None:
    await left_open(shop, project("5432:5432"))
    await shop("service", "scale", "--detach", "shop_db=0")
    await shop("stop")
    await shop("start", "--stable", "0")
    await shop("service", "update", "--detach", "--force", "shop_db")
    assert (await shop.api("POST", "/stackyard/services/shop_db/restart"))[0] == 200
    await shop(*SERVICE_ROLLBACK)
    await shop("rollback", "shop", "1", "--detach")
    assert limits(shop) == [OPEN]
    await shop("service", "update", "--detach", "--publish-add", "6379:6379", "shop_db")
    await shop("service", "update", "--detach", "--force", "shop_db")
    assert limits(shop) == [OPEN, CLUSTER]
    assert await shop.refused(*DEPLOY) == ["5432"]


@pytest.mark.parametrize(
    ("file", "options", "expected"),
    [
        (project("5440:5432"), ("--accept", "5440"), [CLUSTER]),
        (project("5440:5432"), ("--accept", "5440/tcp"), [CLUSTER]),
        (project("0.0.0.0:5440:5432"), (), [("0.0.0.0",)]),
        (project(allowed(OFFICE, 5432, published=5440)), (), [(OFFICE,)]),
        (project("5440:5432", deploy=public("5440")), (), [OPEN]),
        (project(), (), []),
    ],
)
async def test_the_next_deployment_of_an_open_database_needs_a_choice(
    shop: Shop, file: str, options: Any, expected: Any
) -> None:
    await left_open(shop, project("5440:5432"))
    assert await shop.refused(*DEPLOY) == ["5440"]
    assert await shop.refused(*DEPLOY, "--no-protect-data") == ["5440"]
    assert await as_docker(shop, project("5440:5432")) == ["5440"]
    assert await shop.refused(*DEPLOY, "--prune", file=services(pg=service("5440:5432"))) == [
        "5440"
    ]
    await shop(*DEPLOY, *options, file=file)
    assert limits(shop) == expected
    await shop(*DIFF)


@pytest.mark.parametrize("port", ["0.0.0.0:5432:5432", allowed(OFFICE, 5432)])
async def test_an_automatic_rollback_cuts_no_client_off(shop: Shop, port: Any) -> None:
    await left_open(shop, project("5432:5432"))
    await shop(*DEPLOY, file=project(port))
    await roll_back_automatically(shop)
    assert limits(shop) == [OPEN]
    assert await shop.refused(*DEPLOY, file=project("5432:5432")) == ["5432"]


async def test_no_rollback_opens_a_database_that_was_closed_on_purpose(shop: Shop) -> None:
    await left_open(shop, project("5432:5432"))
    await shop(*DEPLOY, "--accept", "5432", file=project("5432:5432", user="other"))
    previous = shop.state.service_by_name("shop_db").previous_spec  # the orchestrator's way back
    assert [one.allow for one in port_settings_of(previous.labels)] == [CLUSTER]
    await shop(*ROLLBACK)
    assert not shop.state.service_by_name("shop_db").spec.task_template.container.user
    assert limits(shop) == [CLUSTER]


# Limits of any port


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (project(allowed("cluster")), project("8000:8000")),
        (project("127.0.0.1:8000:8000"), project("8000:8000")),
        (project("10.0.0.1:8000:8000/udp"), project("8000:8000/udp")),
        (project("127.0.0.1:8000:5432"), project("8000:5432")),
        (project(allowed(OFFICE, target=5432)), project("8000:5432")),
        (project(allowed("cluster", host_ip="0.0.0.0")), project("0.0.0.0:8000:8000")),
        (project(allowed("cluster", mode="host")), project("8000:8000")),
        (project("127.0.0.1::8000"), project("8000")),
        (project("8000:8000", network={"internal": True}), project("8000:8000")),
        (project("8000:80", network={"driver_opts": {BINDING: "127.0.0.1"}}), project("8000:80")),
        (project("127.0.0.1:81:80"), project("8000:80")),
        (project("127.0.0.1:81:80"), project("127.0.0.1:81:80", "8000:80")),
        (project("127.0.0.1:8000:80", "80:80"), project("8000:80", "80:80")),
        (project("127.0.0.1:8000:80"), services(db=service(), web=service("8000:90"))),
        (project("127.0.0.1:81:80"), services(renamed=service("8000:80"))),
    ],
)
async def test_a_port_keeps_its_limit(shop: Shop, before: str, after: str) -> None:
    await shop(*DEPLOY, file=before)
    assert await shop.refused(*DEPLOY, "--prune", file=after) == ["8000"]
    await shop(*DEPLOY, "--prune", "--accept", "8000")
    await shop(*DIFF)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (project("127.0.0.1:8000:8000"), project("0.0.0.0:8000:8000")),
        (project("127.0.0.1:8000:8000"), project("10.0.0.1:8001:8000")),
        (project("127.0.0.1:8000:8000"), project(allowed("cluster"))),
        (project("127.0.0.1:8000:8000"), project("8000:8000", deploy=public("8000"))),
        (project("127.0.0.1:8000:8000"), project()),
        (project("127.0.0.1:8000:8000"), project("127.0.0.1:8000:8000", "80:80")),
        (project("0.0.0.0:8000:8000"), project("8000:8000")),
        (project("0.0.0.0:5432:5432"), project("5432:5432")),
        (project(allowed("cluster")), project(allowed(["cluster", OFFICE]))),
        (project(allowed(["cluster", OFFICE])), project(allowed("cluster"))),
        (project(allowed(["0.0.0.0/0", "::/0"])), project("8000:8000")),
        (project(allowed("cluster", 5432)), project("5432:5432")),
        (project("127.0.0.1:81:80", "80:80"), project("127.0.0.1:81:80", "82:80", user="other")),
        (project("127.0.0.1:81:80"), services(db=service("127.0.0.1:81:80"), web=service("80:80"))),
        (project("127.0.0.1:81:80"), services(web=service("80:80", image="other"))),
    ],
)
async def test_ordinary_changes_of_ports_need_no_consent(
    shop: Shop, before: str, after: str
) -> None:
    await shop(*DEPLOY, file=before)
    await shop(*DEPLOY, "--prune", file=after)
    await shop(*DIFF)


async def test_a_variable_does_not_take_the_address_with_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BIND", "127.0.0.1:")
    await shop(*DEPLOY, file=project("${BIND}8001:8000"))
    monkeypatch.delenv("BIND")
    assert "8001" in await shop.refused(*DEPLOY)
    assert "8001" in await shop.refused(*DEPLOY, "--accept", "BIND")


@pytest.mark.parametrize("port", ["127.0.0.1:5440:5432", allowed("cluster", published=5440)])
async def test_dockers_client_takes_no_limit(shop: Shop, port: Any) -> None:
    await shop(*DEPLOY, file=project(port))
    before = limits(shop)
    assert await as_docker(shop, project(port)) == ["5440"]
    assert limits(shop) == before
    await shop(*DEPLOY, file=services(db=service(port), other=service()))
    await shop.api("DELETE", "/services/shop_db")  # as --prune does, before it creates any
    assert await as_docker(shop, services(renamed=service(port))) == ["5440"]


@pytest.mark.parametrize("command", [ROLLBACK, SERVICE_ROLLBACK])
@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        (project("0.0.0.0:5432:5432"), project("5432:5432"), ["5432"]),
        (project("0.0.0.0:5432:5432"), project(), ["5432"]),
        (project(allowed(["cluster", OFFICE])), project(allowed("cluster")), ["8000"]),
        (project(allowed("203.0.113.7")), project(allowed(OFFICE)), []),
        (project("5432:5432"), project("0.0.0.0:5432:5432"), []),
        (project("80:80"), project(), []),
    ],
)
async def test_a_rollback_by_hand_opens_nothing(
    shop: Shop, command: Any, before: str, after: str, refused: list[str]
) -> None:
    await shop(*DEPLOY, file=before)
    await shop(*DEPLOY, file=after)
    if refused:
        assert await shop.refused(*command) == refused
    else:
        await shop(*command)

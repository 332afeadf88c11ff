"""`stack rm` at a real server: how many requests it needs, and what is refused."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.api.routes import stacks
from cluster.errors import InvalidArgument, NotFound
from stack.deploy.lease import StackLease
from stack.deploy.poller import Poller
from stack.deploy.stopping.removal import remove_stack
from stack.engine.client import EngineClient
from stack.engine_api.well_known import LEASE_HEADER, NAMESPACE_LABEL
from stack.errors import EngineError
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.bench.idle_processes import empty_engine

SERVICES = 40
REMOVE = "/stacks/shop/remove"


def named(name: str) -> dict[str, Any]:
    return {"Name": name, "Labels": {NAMESPACE_LABEL: name.partition("_")[0]}}


def service(name: str, network: str, *secrets: str) -> dict[str, Any]:
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
    container = {"Image": "busybox", "Secrets": [{"SecretName": s, "File": file} for s in secrets]}
    template = {"ContainerSpec": container, "Networks": [{"Target": network}]}
    return {"Spec": {**named(name), "TaskTemplate": template}}


class Cluster(HeaderClient):
    """A manager with the stack shop."""

    socket: Path
    writes: list[str]
    lines: list[str]

    async def deploy(self, stack: str, **members: Any) -> None:
        status, answer = await self("POST", f"/stacks/{stack}/deploy", members)
        assert status == 200, answer

    async def ids(self, kind: str) -> dict[str, str]:
        _, found = await self("GET", f"/{kind}")
        return {one.get("Spec", one)["Name"]: one.get("ID", one.get("Id")) for one in found}

    async def rm(self) -> None:
        writes, self.lines = [], []
        self.writes = writes

        class Client(EngineClient):
            def request(self, method: str, path: str, *more: Any, **options: Any) -> Any:
                if method != "GET" and not path.endswith("/lease"):
                    writes.append(f"{method} {path}")
                return super().request(method, path, *more, **options)

        def run() -> None:
            with (
                Client.at(f"unix://{self.socket}") as client,
                StackLease.acquire(client, "shop", wait_s=0, poller=Poller()),
            ):
                say = self.lines.append
                remove_stack(client, "shop", timeout_s=9, report=say)

        await asyncio.to_thread(run)


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Cluster]:
    (tmp_path / "engine.sock").symlink_to("no-engine.sock")
    with empty_engine(tmp_path):
        async with cluster_client(Cluster, MemoryNode(), ManualClock(), tmp_path) as client:
            client.socket = tmp_path / "stackd.sock"
            await client.deploy(
                "shop",
                Networks=[{**named(name), "Driver": "overlay"} for name in ("shop_a", "shop_b")],
                Secrets=[{**named("shop_key"), "Data": "aHVzaA=="}],
                Configs=[{**named("shop_conf"), "Data": "aHVzaA=="}],
                Services=[service(f"shop_{n:02}", "shop_a", "shop_key") for n in range(SERVICES)],
            )
            yield client


LINES = [
    *(f"Removing service shop_{n:02}" for n in range(SERVICES)),
    "Removing secret shop_key",
    "Removing config shop_conf",
    "Removing network shop_a",
    "Removing network shop_b",
]


async def test_a_stack_goes_with_one_request_and_its_networks_with_another(api: Cluster) -> None:
    await api.rm()
    assert (api.writes, api.lines) == ([f"POST {REMOVE}"] * 2, LINES)
    for kind in ("services", "secrets", "configs", "networks"):
        assert not [name for name in await api.ids(kind) if name.startswith("shop")]
    _, entries = await api("GET", "/stackyard/audit?stack=shop")
    assert [(one["Action"], len(one["Changes"])) for one in entries[:2]] == [
        ("stack rm", 2),
        ("stack rm", SERVICES + 2),
    ]
    assert (await api("POST", "/stacks/shop/rollback", {}))[0] == 200
    assert (len(await api.ids("services")), list(await api.ids("secrets"))) == (40, ["shop_key"])


async def test_a_secret_that_another_stack_uses_ends_the_removal_there(api: Cluster) -> None:
    await api.deploy("other", Services=[service("other_web", "shop_a", "shop_key")])
    with pytest.raises(EngineError, match="in use by the following service: other_web"):
        await api.rm()
    assert api.lines == LINES[: SERVICES + 1]
    assert (list(await api.ids("services")), list(await api.ids("secrets"))) == (
        ["other_web"],
        ["shop_key"],
    )
    assert len(api.writes) < SERVICES / 2


async def test_what_is_too_large_for_a_log_entry_goes_in_parts(
    api: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    remove = stacks.remove_from_stack

    def with_small_entries(tx: Any, name: str, wanted: Any) -> None:
        remove(tx, name, wanted)
        if len(tx.changes) > 30:
            raise InvalidArgument("the changes are too large")

    monkeypatch.setattr(stacks, "remove_from_stack", with_small_entries)
    await api.rm()
    assert (api.writes, api.lines) == ([f"POST {REMOVE}"] * 6, LINES)
    assert not await api.ids("services")


async def test_a_manager_without_the_route_is_asked_for_it_once_for_each_step(
    api: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(*_: object) -> None:
        raise NotFound("page not found")

    monkeypatch.setattr(stacks, "remove_from_stack", unknown)
    await api.rm()
    assert (api.writes.count(f"POST {REMOVE}"), api.lines) == (2, LINES)
    assert not await api.ids("services")


async def test_nothing_is_removed_if_one_object_must_stay(api: Cluster) -> None:
    await api.deploy("other", Services=[service("other_web", "shop_a")])
    ids, networks = await api.ids("services"), await api.ids("networks")
    foreign = ids.pop("other_web")
    own = list(ids.values())
    status, answer = await api("POST", REMOVE, {"Services": own, "Networks": [networks["shop_a"]]})
    assert (status, "in use" in answer["message"]) == (400, True)
    assert (await api("POST", REMOVE, {"Services": [*own, foreign]}))[0] == 404
    assert (await api("POST", REMOVE, {"Services": "all"}))[0] == 400
    assert len(await api.ids("services")) == SERVICES + 1


async def test_only_the_holder_of_the_lease_removes(api: Cluster) -> None:
    wanted = {"Services": [(await api.ids("services"))["shop_00"]] * 2}
    _, lease = await api("POST", "/stacks/shop/lease", {"Seconds": 30})
    assert (await api("POST", REMOVE, wanted))[0] == 409
    held = {LEASE_HEADER: lease["Token"]}
    assert (await api("POST", f"{REMOVE}?prune=true", wanted, **held))[0] == 204
    assert (await api("GET", "/stackyard/audit"))[1][0]["Action"] == "stack prune"


async def test_a_deploy_token_removes_from_its_stacks_and_learns_nothing_of_others(
    api: Cluster,
) -> None:
    await api.deploy("other", Services=[service("other_web", "shop_a")])
    ids = await api.ids("services")
    foreign, unknown = ids.pop("other_web"), "z" * 25
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    api.token = made["Token"]
    assert (await api("POST", "/stacks/other/remove", {"Services": [foreign]}))[0] == 403
    answers = [str(await api("POST", REMOVE, {"Services": [one]})) for one in (foreign, unknown)]
    assert answers[0].replace(foreign, unknown) == answers[1]
    assert (await api("POST", REMOVE, {"Services": list(ids.values())}))[0] == 204
    api.token = ""
    assert list(await api.ids("services")) == ["other_web"]

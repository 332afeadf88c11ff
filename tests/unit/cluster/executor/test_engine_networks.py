"""The engine's networks for those of the cluster, also when the engine does not release one."""

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, PermissionDenied, Unavailable
from cluster.executor.engine_networks import EngineNetworks
from cluster.model.ids import ClusterId, NetworkId
from cluster.model.networks.network_view import NetworkView

FORMER = NetworkView(
    id=NetworkId("former"), name="front", vni=1, subnet="10.0.1.0/24", gateway="10.0.1.1"
)
NEW = NetworkView(
    id=NetworkId("new"), name="front", vni=2, subnet="10.0.2.0/24", gateway="10.0.2.1"
)


class FakeEngine:
    """Networks as the engine has them.

    Attributes:
        networks: by ID.
        members: of networks, by their ID; a network that has some is in use.
        stuck: IDs of networks whose endpoints the engine has miscounted.
        leaving: networks whose members leave after the next refusal.
    """

    def __init__(self) -> None:
        self.networks: dict[str, dict[str, Any]] = {}
        self.members: dict[str, set[str]] = {}
        self.stuck: set[str] = set()
        self.leaving: set[str] = set()
        self.containers: list[dict[str, Any]] = []

    async def list_networks(self, filters: Mapping[str, Sequence[str]]) -> list[dict[str, Any]]:
        parts = filters.get("name", [""])
        found = list(self.networks.values())
        return [one for one in found if any(part in one["Name"] for part in parts)]

    async def network_members(self, network: str) -> dict[str, Any]:
        return {member: {} for member in self.members.get(network, ())}

    async def list_containers(self, filters: Mapping[str, Sequence[str]]) -> list[dict[str, Any]]:
        assert not filters
        return self.containers

    async def disconnect(self, network: str, container_id: str) -> None:
        [container] = (one for one in self.containers if one["Id"] == container_id)
        if container.get("Dead"):
            raise FailedPrecondition("container is marked for removal")
        del container["NetworkSettings"]["Networks"][network]

    async def create_network(self, payload: dict[str, Any]) -> str:
        assert payload["Name"] not in self.names()
        network_id = f"engine{len(self.networks) + 1}"
        self.networks[network_id] = {**payload, "Id": network_id}
        return network_id

    async def reserve_network_name(self, name: str, labels: Mapping[str, str]) -> None:
        assert name not in self.names()
        network = {"Name": name, "Driver": "null", "ConfigOnly": True, "Labels": labels}
        self.networks[name] = {**network, "Id": name}

    async def remove_network(self, network: str) -> None:
        if network in self.stuck or self.members.get(network):
            if network in self.leaving:
                self.members[network] = set()
            raise PermissionDenied(f"network {network} has active endpoints")
        del self.networks[network]

    def names(self) -> list[str]:
        return [str(one["Name"]) for one in self.networks.values()]


@pytest.fixture
def engine() -> FakeEngine:
    return FakeEngine()


@pytest.fixture
def networks(engine: FakeEngine) -> EngineNetworks:
    return EngineNetworks(engine, ClusterId("c"))  # type: ignore[arg-type]  # what it needs of it


async def test_a_network_is_created_once(networks: EngineNetworks, engine: FakeEngine) -> None:
    assert [await networks.ensure(NEW) for _ in range(2)] == ["front", "front"]
    assert engine.names() == ["front"]


async def test_a_former_network_of_the_same_name_is_replaced(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(FORMER)
    assert await networks.ensure(NEW) == "front"
    assert [one["Options"] for one in engine.networks.values()] == [{"stackyard.network": "new"}]


async def test_a_former_network_with_a_container_is_unavailable(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(FORMER)
    engine.members["engine1"] = {"container"}
    with pytest.raises(Unavailable, match="active endpoints"):
        await networks.ensure(NEW)
    assert engine.names() == ["front"]


async def test_a_former_network_is_removed_once_its_last_container_has_left(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(FORMER)
    engine.members["engine1"], engine.leaving = {"container"}, {"engine1"}
    assert await networks.ensure(NEW) == "front"
    assert engine.names() == ["front"]


async def test_a_former_network_that_the_engine_does_not_release_blocks_no_task(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(FORMER)
    engine.stuck = {"engine1"}
    assert [await networks.ensure(NEW) for _ in range(2)] == ["front.new", "front.new"]
    assert engine.names() == ["front", "front.new"]


async def test_a_foreign_network_of_the_same_name_is_kept(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await engine.create_network({"Name": "front", "Driver": "bridge", "Labels": {}})
    with pytest.raises(FailedPrecondition, match="has a network of that name already"):
        await networks.ensure(NEW)


async def test_unwanted_networks_are_removed_unless_they_are_wanted_again(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    for network in (FORMER, replace(NEW, name="back")):
        await networks.ensure(network)
    wanted = {"former"}

    def is_wanted(network_id: NetworkId) -> bool:
        wanted.add("new")  # a view that comes while the engine is being asked
        return network_id in wanted

    await networks.remove_unused(is_wanted)
    assert engine.names() == ["front", "back"]
    wanted.clear()
    await networks.remove_unused(lambda network_id: network_id in wanted)
    assert not engine.names()


async def test_a_container_of_an_earlier_release_does_not_join_ingress_twice() -> None:
    ingress = {"DriverOpts": {"stackyard.address": "10.255.0.9/16"}}
    joined = {"ingress": ingress}

    class WithContainer:
        async def inspect(self, _):
            return {"NetworkSettings": {"Networks": dict(joined)}}

        async def connect(self, name, _, settings):
            joined[name] = settings

    networks = EngineNetworks(WithContainer(), ClusterId("c"))
    await networks.join("container", {"ingress.task1": ingress, "bridge": {}})
    assert list(joined) == ["ingress", "bridge"]


async def test_plain_containers_are_disconnected_when_the_node_leaves_the_cluster(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(NEW)

    def container(name: str, **more: Any) -> dict[str, Any]:
        joined = {"front": {}, "bridge": {}}
        return {"Id": name, "Labels": {}, "NetworkSettings": {"Networks": joined}, **more}

    engine.containers = [
        container("dead", Dead=True),
        container("running"),
        container("task", Labels={"com.docker.swarm.task.id": "t1"}),
        {"Id": "none"},
    ]
    await networks.disconnect_plain_containers()
    left = [one for one in engine.containers if "NetworkSettings" in one]
    assert [sorted(one["NetworkSettings"]["Networks"]) for one in left] == [
        ["bridge", "front"],
        ["bridge"],
        ["bridge", "front"],
    ]


async def test_a_name_is_reserved_whenever_the_stacks_own_network_does_not_have_it(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    def drivers() -> dict[str, str]:
        return {one["Name"]: one["Driver"] for one in engine.networks.values()}

    reserved = {"shop": ("back", "front")}
    await engine.create_network({"Name": "back", "Driver": "bridge", "Labels": {}})
    await networks.remove_unused(lambda _: False, reserved)
    assert drivers() == {"back": "bridge", "front": "null"}
    assert await networks.ensure(NEW) == "front"
    await networks.remove_unused(lambda _: True, reserved)
    assert drivers() == {"back": "bridge", "front": "stackyard"}
    await networks.remove_unused(lambda _: False, reserved)
    assert drivers() == {"back": "bridge", "front": "null"}
    await networks.remove_unused(lambda _: False)
    assert drivers() == {"back": "bridge"}


async def test_a_removed_stack_keeps_its_names_until_a_user_frees_them(
    networks: EngineNetworks, engine: FakeEngine
) -> None:
    await networks.ensure(replace(NEW, labels={"com.docker.stack.namespace": "shop"}))
    for _ in range(2):
        await networks.remove_unused(lambda _: False, {"shop": ()})
        assert [one["Driver"] for one in engine.networks.values()] == ["null"]
    await engine.remove_network("front")
    await networks.remove_unused(lambda _: False, {"shop": ()})
    assert engine.names() == []

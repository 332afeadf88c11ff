"""The volumes of all nodes, in the API's form."""

import pytest
from msgspec.structs import replace

from cluster.model.volumes.volume import NodeVolume
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.volumes.token_requests import with_token
from tools.support.builders import make_node


async def test_volumes_are_listed_filtered_and_forgotten(
    manager: Client, local_node: MemoryNode
) -> None:
    assert local_node.memory is not None

    def work(tx: Transaction) -> None:
        made = NodeVolume(name="data", labels={"a": "b"}, options={"o": "size=1g"})
        node = tx.state.node(MANAGER_ID)
        assert node is not None
        tx.update(replace(node, volumes=(made,)))
        tx.create(replace(make_node(WORKER_ID, hostname="worker"), volumes=None))

    await local_node.memory.update(work)
    shown = {
        "Name": "data",
        "Driver": "local",
        "Labels": {"a": "b"},
        "Options": {"o": "size=1g"},
        "CreatedAt": "0001-01-01T00:00:00Z",
        "NodeID": MANAGER_ID,
        "Node": "one",
        "NodeState": "ready",
        "Use": "own",
        "Services": [],
    }
    assert await manager("GET", "/stackyard/volumes") == (
        200,
        {"Volumes": [shown], "Copies": [], "KeepDays": 3, "Unreported": ["worker"]}
        | {"ProjectPaths": {}, "ArchiveFormat": 2, "CanKeep": True},
    )
    status, content = await manager("POST", "/stackyard/volumes/data/use?node=worker")
    assert (status, content) == (200, {"NodeID": WORKER_ID})
    chosen = {
        "Name": "data",
        "NodeID": WORKER_ID,
        "Node": "worker",
        "Use": "data",
        "IsMissing": False,
        "Services": [],
    }
    listed = (await manager("GET", "/stackyard/volumes"))[1]["Volumes"]
    assert listed == [chosen, {**shown, "Use": "own"}]
    assert (await manager("DELETE", "/stackyard/volumes/data?node=worker"))[0] == 404
    assert (await manager("POST", "/stackyard/volumes/nothing/move?node=worker"))[0] == 404
    forget = f"/stackyard/volumes/data?node={WORKER_ID}"
    assert (await manager("DELETE", forget))[0] == 503, "a ready node is asked, as it may have it"
    worker = local_node.store().view().node(WORKER_ID)
    down = replace(worker, status=replace(worker.status, state="down"))
    await local_node.memory.update(lambda tx: tx.update(down))
    assert (await manager("DELETE", forget))[0] == 204
    assert (await manager("GET", "/stackyard/volumes"))[1]["Volumes"] == [shown]
    entries = (await manager("GET", "/stackyard/audit"))[1][:2]
    assert [(one["Action"], one["Changes"][0]["Name"]) for one in entries] == [
        ("volume rm", "data"),
        ("volume use", "data"),
    ]


async def test_a_deploy_token_sees_the_volumes_of_its_stacks(
    manager: Client, local_node: MemoryNode
) -> None:
    assert local_node.memory is not None
    names = ("shop_data", "shop_admin_data", "other_data", "data")

    def work(tx: Transaction) -> None:
        node = tx.state.node(MANAGER_ID)
        assert node is not None
        tx.update(replace(node, volumes=tuple(NodeVolume(name=name) for name in names)))

    await local_node.memory.update(work)
    for stack in ("shop", "shop_admin"):
        mounts = [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]
        template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
        labels = {NAMESPACE_LABEL: stack}
        service = {"Name": f"{stack}_db", "Labels": labels, "TaskTemplate": template}
        assert (await manager("POST", "/services/create", service))[0] == 201
    wanted = {"Name": "ci", "Stacks": ["shop"]}
    token = (await manager("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    headers = {"Authorization": f"Bearer {token}"}
    async with manager.session.get("http://d/stackyard/volumes?sizes=1", headers=headers) as answer:
        volumes = (await answer.json())["Volumes"]
    assert [(one["Name"], one["Services"]) for one in volumes] == [("shop_data", ["shop_db"])]
    path = "http://d/stackyard/volumes/shop_data/archive"
    async with manager.session.get(path, headers=headers) as answer:
        assert answer.status == 403


@pytest.mark.parametrize(
    ("source", "name", "options"),
    [
        ("cache{{.Task.Slot}}", "cache1", {"Labels": {"com.stackyard.volume": "scratch"}}),
        ("far", "far", {"DriverConfig": {"Name": "rexray"}}),
        ("logs-{{.Node.Hostname}}", "logs-one", {}),
    ],
)
async def test_a_volume_that_binds_no_task_has_its_services_too(
    manager: Client, local_node: MemoryNode, source: str, name: str, options: dict[str, object]
) -> None:
    assert local_node.memory is not None

    def work(tx: Transaction) -> None:
        node = tx.state.node(MANAGER_ID)
        assert node is not None
        tx.update(replace(node, volumes=(NodeVolume(name=name),)))

    mount = {"Type": "volume", "Source": source, "Target": "/cache"}
    container = {"Image": "busybox", "Mounts": [{**mount, "VolumeOptions": options}]}
    service = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}}
    assert (await manager("POST", "/services/create", service))[0] == 201
    await local_node.memory.update(work)
    [listed] = (await manager("GET", "/stackyard/volumes"))[1]["Volumes"]
    assert (listed["Use"], listed["Services"]) == ("own", ["web"]), "or a prune would take it"


@pytest.mark.parametrize("is_used", [True, False])
async def test_the_leader_refuses_a_prune_of_data_and_of_volumes_that_it_does_not_know(
    manager: Client, local_node: MemoryNode, is_used: bool
) -> None:
    assert local_node.memory is not None

    def work(tx: Transaction) -> None:
        tx.update(replace(tx.state.node(MANAGER_ID), volumes=(NodeVolume(name="data"),)))

    await local_node.memory.update(work)
    if is_used:
        await manager("POST", "/stackyard/volumes/data/use?node=one")
    status, content = await manager("DELETE", f"/stackyard/volumes/data?node={MANAGER_ID}&spare=1")
    assert status == 400
    assert "stack volume rm" in content["message"]


async def test_the_node_of_a_path_is_named_listed_for_its_stack_and_forgotten(
    manager: Client,
) -> None:
    for stack in ("shop", "blog"):
        mounts = [{"Type": "bind", "Source": f"/srv/{stack}", "Target": "/data"}]
        template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
        service = {"Name": stack, "Labels": {NAMESPACE_LABEL: stack}, "TaskTemplate": template}
        assert (await manager("POST", "/services/create", service))[0] == 201
        answer = await manager("POST", f"/stackyard/paths/use?path=/srv/{stack}/&node=one")
        assert answer == (200, {"NodeID": MANAGER_ID, "Paths": [f"/srv/{stack}"]})
    assert (await manager("POST", "/stackyard/paths/use?path=srv&node=one"))[0] == 400
    assert (await manager("POST", "/stackyard/paths/use?path=/opt&node=one"))[0] == 404
    wanted = {"Name": "ci", "Stacks": ["shop"]}
    token = (await manager("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    headers = {"Authorization": f"Bearer {token}"}
    async with manager.session.get("http://d/stackyard/volumes", headers=headers) as answer:
        assert [one["Name"] for one in (await answer.json())["Paths"]] == ["/srv/shop"]
    forget = f"/stackyard/paths?path=/srv/blog&stack=blog&node={MANAGER_ID}"
    assert (await manager("DELETE", forget))[0] == 400, "its service needs it"
    await manager("DELETE", "/services/blog")
    assert [(await manager("DELETE", forget))[0] for _ in range(2)] == [204, 404]


async def test_requests_for_volumes_of_the_engine_are_passed_on(with_engine: Client) -> None:
    status, content = await with_engine("GET", "/volumes")
    assert (status, content) == (299, b"GET /volumes ")


async def test_an_anonymous_volume_has_its_service_and_is_the_only_kind_that_a_token_removes(
    manager: Client, local_node: MemoryNode
) -> None:
    assert local_node.memory is not None
    name = anonymous_name("shop_db", 1, "/data")
    labels = anonymous_labels("shop", "shop_db", 1, "/data")
    volumes = (NodeVolume(name="shop_data", labels=labels), NodeVolume(name=name, labels=labels))
    worker = replace(make_node(WORKER_ID), volumes=volumes)
    await local_node.memory.update(lambda tx: tx.create(worker))
    template = {"ContainerSpec": {"Image": "busybox"}}
    service = {"Name": "shop_db", "Labels": {NAMESPACE_LABEL: "shop"}, "TaskTemplate": template}
    assert (await manager("POST", "/services/create", service))[0] == 201
    token = await with_token(manager)
    listed = (await token("GET", "/stackyard/volumes"))[1]["Volumes"]
    shown = {one["Name"]: (one["Services"], "IsProtected" in one) for one in listed}
    assert shown == {"shop_data": ([], True), name: (["shop_db"], False)}
    assert (await token("DELETE", f"/stackyard/volumes/shop_data?node={WORKER_ID}"))[0] == 403
    status, _ = await token("DELETE", f"/stackyard/volumes/{name}?node={WORKER_ID}")
    assert status == 503, "it is allowed, but this manager reaches no node"

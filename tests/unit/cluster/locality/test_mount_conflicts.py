"""Commands and the diagnosis compare the mounts of services with the volumes of nodes."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.services import create_service, update_service
from cluster.errors import FailedPrecondition
from cluster.features.doctor.findings.storage import mount_findings
from cluster.model.nodes.node import Node
from cluster.model.placement import Placement
from cluster.model.services.container import ContainerSpec, Driver, Mount, VolumeOptions
from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.memory_store import MemoryStore
from tools.support.builders import counting_ids, make_node

SHOP = {NAMESPACE_LABEL: "shop"}


def node(name: str, device: str, stack: str = "shop", **state: Any) -> Node:
    options = {"type": "cifs", "device": device, "o": "password=(not shown)"}
    volume = NodeVolume(name="nas", labels={NAMESPACE_LABEL: stack}, options=options)
    return replace(make_node(name, **state), volumes=(volume,))


def spec(device: str, *constraints: str, read_only: bool = False) -> ServiceSpec:
    driver = Driver(options={"type": "cifs", "device": device, "o": "password=hunter2"})
    options = VolumeOptions(labels=SHOP, driver_config=driver)
    mount = Mount(
        type="volume", source="nas", target="/d", volume_options=options, read_only=read_only
    )
    template = TaskSpec(
        container_spec=ContainerSpec(image="a", mounts=(mount,)),
        placement=Placement(constraints=constraints),
    )
    return ServiceSpec(name="shop_web", labels=SHOP, task_template=template)


def created(wanted: ServiceSpec, *nodes: Node) -> tuple[MemoryStore, tuple[str, ...]]:
    store = MemoryStore()
    store.commit(lambda tx: [tx.create(one) for one in nodes])
    return store, store.commit(lambda tx: create_service(tx, wanted, counting_ids())).warnings


def test_other_options_are_refused_with_nodes_and_values() -> None:
    with pytest.raises(FailedPrecondition, match="on a, b has device '/old' instead of '/new': "):
        created(spec("/new"), node("a", "/old"), node("b", "/old"), node("c", "/new"))


def test_the_options_of_another_stack_are_not_shown() -> None:
    with pytest.raises(FailedPrecondition, match="on a has other options: "):
        created(spec("/new"), node("a", "/old", "other"))


def test_nodes_that_get_no_task_refuse_nothing() -> None:
    others = node("b", "/old", availability="drain"), node("c", "/old", state="down")
    store, _ = created(spec("/new", "node.hostname!=a"), node("a", "/old"), *others)
    assert [one.node for one in mount_findings(store.view())] == ["b", "c"]


def test_a_service_that_differs_already_can_be_updated() -> None:
    store, _ = created(spec("/new"))
    store.commit(lambda tx: tx.create(node("a", "/old")))

    def update(wanted: ServiceSpec) -> None:
        [service] = store.view().services
        store.commit(lambda tx: update_service(tx, service.id, service.meta.version, wanted))

    update(spec("/new", read_only=True))
    with pytest.raises(FailedPrecondition):
        update(spec("/third"))
    [finding] = mount_findings(store.view())
    assert (finding.severity, finding.node) == ("error", "a")
    assert "device '/old' instead of '/new'" in finding.text


def test_a_second_writer_is_named() -> None:
    host = node("a", "/old")
    host = replace(host, volumes=tuple(replace(v, writers=("db",)) for v in host.volumes or ()))
    store, [warning] = created(spec("/old"), host)
    [finding] = mount_findings(store.view())
    assert warning.startswith(finding.text)
    assert finding.text.startswith("container db on a uses volume nas for writing")
    assert created(spec("/old", read_only=True), host)[1] == ()

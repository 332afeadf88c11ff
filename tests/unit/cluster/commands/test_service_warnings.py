import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.services import create_service, update_service
from cluster.model.nodes.node import EngineDescription, Node
from cluster.model.placement import Placement
from cluster.model.services.container import ContainerSpec, HealthCheck, Mount, VolumeOptions
from cluster.model.services.service import (
    GlobalMode,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.commands.transactions import spec
from tools.support.builders import counting_ids, make_cluster, make_node, make_state, seconds


def node(name: str, version: str) -> Node:
    made = make_node(name)
    engine = EngineDescription(engine_version=version)
    return replace(made, description=replace(made.description, engine=engine))


def checked(start_interval: int, *constraints: str) -> ServiceSpec:
    container = ContainerSpec(image="a:1", health_check=HealthCheck(start_interval=start_interval))
    template = TaskSpec(container_spec=container, placement=Placement(constraints=constraints))
    return ServiceSpec(name="web", task_template=template)


def test_engines_without_start_interval_are_named() -> None:
    old = [node(f"old{number}", "20.10.24+dfsg1") for number in range(5)]
    tx = Transaction(make_state(*old, node("new", "25.0.1"), node("odd", "")), seconds(1000))
    made = create_service(tx, checked(10**9), counting_ids())
    [warning] = made.warnings
    assert "StartInterval: needs Docker Engine 25" in warning
    assert "old0, old1, old2 and 2 more" in warning
    for harmless in (checked(0), checked(10**9, "node.hostname==new")):
        version = next(iter(tx.state.services)).meta.version
        assert not update_service(tx, "web", version, harmless).warnings


def warnings(document: Any, **members: Any) -> tuple[str, ...]:
    wanted = spec(labels={EXTENSION_LABEL: json.dumps(document)}, **members)
    return MemoryStore().commit(lambda tx: create_service(tx, wanted, counting_ids())).warnings


def test_network_settings_without_effect_are_named() -> None:
    found = warnings({"depends_on": {"db": {}}, "networks": {"n": {"priority": 2}}})
    assert [text.split(" ")[0] for text in found] == [
        'Labels["com.stackyard.ext"].networks.n',
    ]
    assert all("has no effect in this version" in text for text in found)


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ({}, ""),
        ({"update_config": UpdateConfig(order="stop-first")}, ""),
        ({"mode": ServiceMode(replicated=ReplicatedMode(replicas=2))}, "2 replicas cannot share"),
        ({"mode": ServiceMode(global_=GlobalMode())}, "mode global may have several tasks"),
        ({"update_config": UpdateConfig(order="start-first")}, "use stop-first"),
        ({"rollback_config": UpdateConfig(order="start-first")}, "use stop-first"),
    ],
)
def test_a_fixed_address_that_no_task_can_have_is_named(
    members: dict[str, Any], reason: str
) -> None:
    found = warnings({"networks": {"n": {"ipv4_address": "10.0.0.9"}}}, **members)
    if not reason:
        assert not found
        return
    (warning,) = found
    assert warning.startswith(
        'Labels["com.stackyard.ext"].networks.n.ipv4_address: 10.0.0.9 is stored but not assigned'
    )
    assert reason in warning


@pytest.mark.parametrize("before_deploy", [False, True])
def test_a_new_image_outside_a_deployment_names_the_backup_that_it_skips(before_deploy) -> None:
    options = VolumeOptions(labels=BackupPolicy(backups=1, before_deploy=before_deploy).labels())
    mount = Mount(type="volume", source="data", target="/data", volume_options=options)

    def with_image(image: str) -> ServiceSpec:
        container = ContainerSpec(image=image, mounts=(mount,))
        return ServiceSpec(name="db", task_template=TaskSpec(container_spec=container))

    tx = Transaction(make_state(make_cluster(), make_node("a")), seconds(1000))
    create_service(tx, with_image("db:1"), counting_ids())
    for image, is_said in (("db:1", False), ("db:2", before_deploy)):
        version = next(iter(tx.state.services)).meta.version
        warnings = update_service(tx, "db", version, with_image(image)).warnings
        assert any("volume data has before_deploy" in one for one in warnings) == is_said

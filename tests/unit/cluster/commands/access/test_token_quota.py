"""Limits for what the stacks of a deploy token store."""

import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import (
    MOST_MIB,
    MOST_OBJECTS,
    MOST_TASKS,
    MOST_VOLUMES,
    Sizes,
    check_quota,
)
from cluster.errors import PermissionDenied
from cluster.model.ids import ConfigId, ServiceId
from cluster.model.meta import Meta
from cluster.model.services.container import Mount
from cluster.model.services.secrets_configs import Config, ConfigSpec
from cluster.model.services.service import ReplicatedMode, Service, ServiceMode
from cluster.model.volumes.volume import NodeVolume
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import EXTENSION_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.commands.access.scoped_token import TOKEN, service
from tools.support.builders import make_node, make_task, seconds

COPIES = 3
MOST_BYTES = MOST_MIB << 20


def config(number: int, size: int = 0, stack: str = "shop") -> Config:
    spec = ConfigSpec(name=f"{stack}_{number}", labels={NAMESPACE_LABEL: stack}, data=bytes(size))
    return Config(id=ConfigId(f"{stack}{number}"), meta=Meta(), spec=spec)


def replicas(number: int) -> Service:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=number))
    spec = replace(service("shop_web"), mode=mode)
    return Service(id=ServiceId("s"), meta=Meta(), spec=spec, spec_version=1)


def change_as_token(state: ClusterState, work: Callable[[Transaction], None]) -> ClusterState:
    """Change a state as the token, and return what comes of it."""
    tx = Transaction(state, seconds(1))
    work(tx)
    check_quota(tx, state, TOKEN, Sizes())
    return state.apply(tx.changes)


def test_the_number_of_objects_in_the_stacks_of_a_token_is_limited() -> None:
    def fill(tx: Transaction) -> None:
        for number in range(MOST_OBJECTS):
            tx.create(config(number))
            tx.create(config(number, stack="other"))

    full = change_as_token(ClusterState(), fill)
    with pytest.raises(PermissionDenied, match=r"may have 5000 objects, .* would have 5001"):
        change_as_token(full, lambda tx: tx.create(config(-1)))
    less = change_as_token(full, lambda tx: tx.delete(config(0)))
    change_as_token(less, lambda tx: tx.create(config(-1)))


def test_volumes_count_also_when_their_stack_is_gone() -> None:
    def mounting(source: str, tasks: int = 1) -> Callable[[Transaction], None]:
        stored = replicas(tasks)
        template = stored.spec.task_template
        container = replace(template.container_spec, mounts=(Mount(source=source, target="/d"),))
        spec = replace(stored.spec, task_template=replace(template, container_spec=container))
        return lambda tx: tx.create(replace(stored, spec=spec))

    def left_by(stack: str, *, labelled: str) -> ClusterState:
        labels = {NAMESPACE_LABEL: labelled}  # the token's holder chooses them
        left = tuple(NodeVolume(name=f"{stack}_{n}", labels=labels) for n in range(MOST_VOLUMES))
        tx = Transaction(ClusterState(), seconds(1))
        tx.create(replace(make_node("n1"), volumes=left))
        return ClusterState().apply(tx.changes)

    change_as_token(left_by("blog", labelled="shop"), mounting("shop_new"))
    full = left_by("shop", labelled="blog")
    change_as_token(full, mounting("shop_7"))
    with pytest.raises(PermissionDenied, match=r"may have 1000 volumes, .* would have 1001"):
        change_as_token(full, mounting("shop_new"))
    with pytest.raises(PermissionDenied, match="may have 1000 volumes"):
        change_as_token(ClusterState(), mounting("shop_{{.Task.Slot}}", MOST_VOLUMES + 1))


def test_allowed_sources_are_limited_and_a_shared_list_counts_once() -> None:
    def create(lists: int) -> None:
        ports = [
            {"target": port, "allow": [f"10.{port % lists}.{n}.0/24" for n in range(100)]}
            for port in range(1, 21)
        ]
        stored = replicas(1)
        labels = {**stored.spec.labels, EXTENSION_LABEL: json.dumps({"ports": ports})}
        stored = replace(stored, spec=replace(stored.spec, labels=labels))
        change_as_token(ClusterState(), lambda tx: tx.create(stored))

    create(10)
    with pytest.raises(PermissionDenied, match=r"may have 1000 allowed sources .* have 1100"):
        create(11)


def test_the_size_of_objects_is_limited() -> None:
    quarter = MOST_BYTES // COPIES // 4
    state = ClusterState()
    for number in range(3):
        state = change_as_token(state, lambda tx, n=number: tx.create(config(n, quarter)))
    with pytest.raises(PermissionDenied, match="MiB of the managers' memory"):
        change_as_token(state, lambda tx: tx.create(config(3, quarter)))
    change_as_token(state, lambda tx: tx.create(config(3, quarter // 2)))


def test_small_members_and_specs_of_tasks_count_by_their_memory() -> None:
    def with_variables(env: tuple[str, ...], replicas_: int) -> Service:
        stored = replicas(replicas_)
        template = stored.spec.task_template
        assert template.container_spec is not None
        container = replace(template.container_spec, env=env)
        template = replace(template, container_spec=container)
        return replace(stored, spec=replace(stored.spec, task_template=template))

    many, long = ("",) * (MOST_BYTES // 80), ("A=" + "a" * (MOST_BYTES // COPIES // 1000),)
    for wrong in (with_variables(many, 1), with_variables(long, 1000)):
        with pytest.raises(PermissionDenied, match="MiB of the managers' memory"):
            change_as_token(ClusterState(), lambda tx, wrong=wrong: tx.create(wrong))
    change_as_token(ClusterState(), lambda tx: tx.create(with_variables(long, 10)))


@pytest.mark.slow
def test_existing_objects_beyond_the_limits_can_be_deployed_again() -> None:
    tx = Transaction(ClusterState(), seconds(1))
    large = config(1, MOST_BYTES)
    tx.create(large)
    tx.create(config(2))
    before = ClusterState().apply(tx.changes)
    change_as_token(
        before, lambda tx: tx.update(replace(large, spec=replace(large.spec, data=b"")))
    )
    other = replace(large.spec, data=b"a" * MOST_BYTES)
    change_as_token(before, lambda tx: tx.update(replace(large, spec=other)))
    with pytest.raises(PermissionDenied, match="remove what is not needed"):
        change_as_token(before, lambda tx: tx.create(config(3, 1 << 20)))


def test_a_service_beyond_the_limit_for_tasks_can_only_shrink() -> None:
    with pytest.raises(PermissionDenied, match="may have 5000 tasks"):
        change_as_token(ClusterState(), lambda tx: tx.create(replicas(MOST_TASKS + 1)))
    tx = Transaction(ClusterState(), seconds(1))
    tx.create(replicas(MOST_TASKS * 3))  # by an administrator
    large = ClusterState().apply(tx.changes)
    change_as_token(large, lambda tx: tx.update(replicas(MOST_TASKS * 2)))
    with pytest.raises(PermissionDenied):
        change_as_token(large, lambda tx: tx.update(replicas(MOST_TASKS * 4)))


def test_large_tasks_count_while_they_outlive_their_spec() -> None:
    small = replicas(20)
    labels = {**small.spec.labels, "text": "a" * (1 << 20)}
    tx = Transaction(ClusterState(), seconds(1))
    tx.create(small)
    for slot in range(20):
        tx.create(replace(make_task(f"t{slot}", small, slot=slot), service_labels=labels))
    with pytest.raises(PermissionDenied, match="MiB of the managers' memory"):
        change_as_token(tx.state, lambda tx: tx.create(config(1, 2 << 20)))

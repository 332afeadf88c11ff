"""Removed stacks can be restored for a day."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands import removed_stacks
from cluster.commands.deployments.rollbacks import find_revision
from cluster.commands.deployments.stacks import Deployment, deploy_stack
from cluster.commands.removed_stacks import KEPT_NAMES, KEPT_STACKS, RemovedStacks
from cluster.commands.secrets_configs import create_file, remove_file
from cluster.commands.services import create_service, remove_service
from cluster.errors import AlreadyExists, NotFound
from cluster.model.ids import SecretId
from cluster.model.stack import ARCHIVE_RETENTION_NS
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.codec import decode_snapshot, encode_snapshot
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.commands.stack_steps import Cluster, new, secret, service
from tools.support.builders import counting_ids, seconds

HUSH = b"hush-hush"


def removed() -> Cluster:
    """A stack of two revisions that was removed with its secret, as `stack rm` does it."""
    cluster = Cluster()
    cluster.deploy(new("shop_web", "i:1", "pass"), secrets=(secret("pass", HUSH),))
    cluster.deploy(cluster.again("shop_web", service("shop_web", "i:2", "pass")))
    cluster(remove_service, "shop_web")
    cluster(remove_file, "secret", "pass")
    return cluster


def plan_of(cluster: Cluster) -> Any:
    reconciler = RemovedStacks()
    now = seconds(cluster.now)
    return reconciler.reconcile(cluster.state, reconciler.name, now, counting_ids("y"))


def test_a_rollback_restores_a_removed_stack_with_its_secrets() -> None:
    cluster = removed()
    assert not list(cluster.state.services)
    assert not list(cluster.state.secrets)
    cluster.state = decode_snapshot(encode_snapshot(cluster.state))
    deployed = cluster.roll_back()
    assert deployed.revision == 2
    container = cluster.service("shop_web").spec.task_template.container_spec
    assert container is not None
    assert container.image == "i:2"
    [found] = cluster.state.secrets
    assert (found.spec.name, found.spec.data) == ("pass", HUSH)
    assert found.id == container.secrets[0].secret_id
    assert cluster.roll_back().revision == 3, "the one before, as if nothing had happened"


def test_any_revision_of_a_removed_stack_can_be_restored() -> None:
    cluster = removed()
    cluster.roll_back(1)
    container = cluster.service("shop_web").spec.task_template.container_spec
    assert container is not None
    assert container.image == "i:1"


def test_an_archived_secret_is_not_in_the_representation() -> None:
    cluster = removed()
    assert HUSH.decode() not in repr(list(cluster.state.revisions))


def test_a_new_secret_of_the_same_name_is_not_replaced() -> None:
    cluster = removed()
    cluster(create_file, secret("pass"), SecretId("another"))
    with pytest.raises(AlreadyExists, match="secret pass already exists"):
        cluster.roll_back()


def test_a_new_deployment_replaces_the_archived_stack() -> None:
    cluster = removed()
    cluster.deploy(new("shop_web", "i:9"))
    assert cluster.numbers() == [1]
    with pytest.raises(NotFound, match="no revision before 1"):
        cluster.roll_back()
    cluster(remove_service, "shop_web")
    assert find_revision(cluster.state, "shop", 0).number == 1


def test_an_archived_stack_is_deleted_after_a_day_except_for_its_name() -> None:
    cluster = removed()
    due = seconds(cluster.now) + ARCHIVE_RETENTION_NS
    plan = plan_of(cluster)
    assert (plan.delete, plan.wake_at) == ((), Timestamp(due))
    cluster.now += ARCHIVE_RETENTION_NS / SECOND_NS
    cluster(lambda tx: tx.carry_out(plan_of(cluster)))
    assert not list(cluster.state.revisions)
    assert plan_of(cluster).is_empty
    with pytest.raises(NotFound, match="removed more than a day ago"):
        cluster.roll_back()


def removed_one_by_one(count: int, label: str = "") -> Cluster:
    cluster = Cluster()
    for number in range(count):
        name = f"review{number}"
        spec = replace(service(f"{name}_web"), labels={NAMESPACE_LABEL: name, "a": label})
        cluster(create_service, spec, cluster._new_id)
        cluster(deploy_stack, name, Deployment(), cluster._new_id)
        cluster.now += 1
        cluster(remove_service, f"{name}_web")
    return cluster


def test_the_number_of_archived_stacks_is_limited() -> None:
    surplus = plan_of(removed_one_by_one(KEPT_STACKS + 2)).delete
    assert sorted(one.stack for one in surplus) == [":review0", ":review1"]
    assert KEPT_NAMES > KEPT_STACKS


@pytest.mark.parametrize(("kept_bytes", "kept"), [(250_000, 2), (1, 1)])
def test_the_size_of_archived_stacks_is_limited(
    monkeypatch: pytest.MonkeyPatch, kept_bytes: int, kept: int
) -> None:
    monkeypatch.setattr(removed_stacks, "KEPT_BYTES", kept_bytes)
    surplus = plan_of(removed_one_by_one(4, "x" * 100_000)).delete
    assert sorted(one.stack for one in surplus) == [f":review{n}" for n in range(4 - kept)]

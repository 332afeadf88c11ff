"""What a deployment leaves over: how a client names it, and when it is removed."""

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollouts import Rollouts
from cluster.commands.deployments.stacks import Watch
from cluster.errors import ClusterError, InvalidArgument, NotFound
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import ReplicatedMode, ServiceMode
from cluster.model.stack import Rollout
from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.commands.stack_steps import LABELS, Cluster, new, service
from tools.support.builders import counting_ids, make_task, seconds

A, B, NET = "shop_a", "shop_b", "shop_net"


@pytest.fixture
def cluster() -> Cluster:
    made = Cluster()
    spec = NetworkSpec(name=NET, driver="overlay", labels=LABELS)
    made.deploy(new(A), new(B), networks=(spec,))
    return made


def watch(services: tuple[str, ...] = (), networks: tuple[str, ...] = ()) -> Watch:
    return Watch(timeout=10**9, prune_services=services, prune_networks=networks)


def rollout(cluster: Cluster) -> Rollout:
    stack = cluster.state.stack_by_name("shop")
    assert stack is not None
    assert stack.rollout is not None
    return stack.rollout


def test_surplus_objects_are_named_by_id_or_name_even_repeatedly(cluster: Cluster) -> None:
    a, b = (cluster.service(name).id for name in (A, B))
    network = cluster.state.network_by_name(NET)
    assert network is not None
    cluster.deploy(watch=watch((B, b), (NET, network.id)), giving_way=(A, a, A))
    assert cluster.state.service_by_name(A) is None
    assert rollout(cluster).surplus_services == (b,)
    assert rollout(cluster).surplus_networks == (network.id,)


@pytest.mark.parametrize("text", ["nobody", ""])
def test_an_unknown_surplus_object_is_rejected_with_its_place(cluster: Cluster, text: str) -> None:
    for place, kind, more in (
        ("Remove", "service", {"giving_way": (A, text)}),
        ("Atomic.PruneServices", "service", {"watch": watch((A, text))}),
        ("Atomic.PruneNetworks", "network", {"watch": watch((), (NET, text))}),
    ):
        with pytest.raises(NotFound) as failed:
            cluster.deploy(**more)
        assert str(failed.value) == f"{place}[1]: {kind} {text} not found"


def test_an_updated_service_cannot_be_removed_in_the_same_step(cluster: Cluster) -> None:
    wanted = replace(cluster.again(A, service(A)), service_id=A)
    more: dict[str, object]
    for more in ({"giving_way": (cluster.service(A).id,)}, {"watch": watch((A,))}):
        with pytest.raises(InvalidArgument, match=f"{A}: the request both updates and removes it"):
            cluster.deploy(wanted, **more)


def reconcile_rollouts(cluster: Cluster) -> None:
    """Reconcile the stack as the leader does."""
    plan = Rollouts().reconcile(
        cluster.state, "shop", seconds(cluster.now), counting_ids(f"r{cluster.state.revision}")
    )
    cluster(lambda tx: tx.carry_out(plan))


def with_task(cluster: Cluster, name: str) -> None:
    """Give a service a task in the network."""
    network = cluster.state.network_by_name(NET)
    assert network is not None
    places = (NetworkAttachment(network_id=network.id, address="10.0.0.2/24"),)
    task = make_task("t1", cluster.service(name), node="n1")
    cluster(lambda tx: tx.create(replace(task, networks=places, service_labels=LABELS)))


def end_task(cluster: Cluster) -> None:
    """Remove the task as the reaper does, once it is to be removed."""
    ended = cluster.state.tasks.get("t1")
    assert ended is not None
    assert ended.desired_state is TaskState.REMOVE
    cluster(lambda tx: tx.delete(ended))


def test_a_surplus_network_stays_until_tasks_of_removed_services_have_left_it(
    cluster: Cluster,
) -> None:
    nothing = ServiceMode(replicated=ReplicatedMode(replicas=0))
    cluster.deploy(cluster.again(B, replace(service(B), mode=nothing)))
    with_task(cluster, A)
    cluster.deploy(giving_way=(A,), watch=watch((), (NET,)))
    reconcile_rollouts(cluster)
    reconcile_rollouts(cluster)
    assert rollout(cluster).is_pruning
    assert NET in {one.spec.name for one in cluster.state.networks}
    end_task(cluster)
    reconcile_rollouts(cluster)
    assert not rollout(cluster).is_pruning
    assert not list(cluster.state.networks)


def test_a_surplus_network_stays_until_replaced_tasks_have_left_it(
    cluster: Cluster,
) -> None:
    nothing = ServiceMode(replicated=ReplicatedMode(replicas=0))
    with_task(cluster, A)
    template = replace(service(A).task_template, force_update=1)
    changed = replace(service(A), task_template=template, mode=nothing)
    cluster.deploy(
        cluster.again(A, changed),
        cluster.again(B, replace(service(B), mode=nothing)),
        watch=watch((), (NET,)),
    )
    reconcile_rollouts(cluster)
    reconcile_rollouts(cluster)
    assert rollout(cluster).is_pruning
    assert NET in {one.spec.name for one in cluster.state.networks}
    cluster(lambda tx: tx.delete(tx.state.tasks.get("t1")))
    reconcile_rollouts(cluster)
    assert not list(cluster.state.networks)


def test_a_stack_that_is_entirely_surplus_is_removed(cluster: Cluster) -> None:
    with_task(cluster, A)
    cluster.deploy(watch=watch((A, B), (NET,)))
    reconcile_rollouts(cluster)
    assert not list(cluster.state.services)
    end_task(cluster)
    reconcile_rollouts(cluster)
    assert not list(cluster.state.networks)
    assert cluster.state.stack_by_name("shop") is None
    assert not cluster.state.revisions_of("shop")


def test_one_unknown_name_rejects_the_whole_deployment(cluster: Cluster) -> None:
    before = cluster.state
    with pytest.raises(ClusterError):
        cluster.deploy(giving_way=(A,), watch=watch(("nobody",)))
    assert cluster.state is before

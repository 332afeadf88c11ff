"""The cluster's state as Prometheus reads it."""

from msgspec.structs import replace

from cluster.api.convert.metrics import cluster_metrics
from cluster.model.ids import NodeId, StackId
from cluster.model.meta import Meta
from cluster.model.services.service import ReplicatedJobMode, RestartPolicy, UpdateStatus
from cluster.model.stack import Stack, archived_name
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.store.state import ClusterState
from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.support.builders import make_cluster, make_node, make_service, make_state, make_task

SHOP = {NAMESPACE_LABEL: "shop"}


def lines(state: ClusterState) -> list[str]:
    return cluster_metrics(state).decode().splitlines()


def test_replica_counts_equal_those_of_the_service_list() -> None:
    web = make_service("web", replicas=3, labels=SHOP)
    tasks = [make_task(f"t{i}", web, slot=i, node=f"n{i}") for i in (1, 2)]
    ended = make_task("t0", web, slot=1, state=TaskState.FAILED, desired=TaskState.SHUTDOWN)
    shown = lines(make_state(web, *tasks, ended, make_node("n1"), make_node("n2", state="down")))
    labels = '{service="web",stack="shop"}'
    assert f"stackyard_service_replicas_wanted{labels} 3.0" in shown
    assert f"stackyard_service_replicas_running{labels} 1.0" in shown
    assert 'swarm_manager_tasks_total{state="running"} 2.0' in shown
    assert 'swarm_manager_tasks_total{state="failed"} 1.0' in shown
    assert 'swarm_manager_nodes{state="down"} 1.0' in shown
    assert 'swarm_manager_nodes{state="disconnected"} 0.0' in shown
    assert 'stackyard_node_ready{node_id="n2",node_name="n2"} 0.0' in shown


def test_a_one_shot_wants_only_the_tasks_that_have_not_ended_well() -> None:
    once = make_service("once", replicas=3, restart=RestartPolicy(condition="none"))
    ends = (TaskState.COMPLETE, TaskState.COMPLETE, TaskState.FAILED)
    tasks = [
        make_task(f"t{slot}", once, slot=slot, state=end, desired=TaskState.SHUTDOWN)
        for slot, end in enumerate(ends, 1)
    ]
    shown = lines(make_state(once, *tasks))
    for name, count in (("wanted", 1), ("running", 0), ("completed", 2)):
        assert f'stackyard_service_replicas_{name}{{service="once",stack=""}} {count}.0' in shown


def test_a_completed_job_has_no_replica_metrics() -> None:
    job = make_service("job", job=ReplicatedJobMode(max_concurrent=1, total_completions=2))
    done = make_task("t1", job, slot=0, state=TaskState.COMPLETE, desired=TaskState.COMPLETE)
    shown = lines(make_state(job, done))
    assert 'stackyard_job_completions_wanted{service="job",stack=""} 2.0' in shown
    assert 'stackyard_job_completions{service="job",stack=""} 1.0' in shown
    assert not any("replicas" in line for line in shown)


def test_the_last_update_and_stack_revisions_are_shown() -> None:
    web = replace(make_service("web"), update_status=UpdateStatus(state="paused"))
    names = ("shop", archived_name("old"))
    stacks = [Stack(id=StackId(n), meta=Meta(), name=n, revision=4) for n in names]
    shown = lines(make_state(web, *stacks))
    assert 'stackyard_service_update_info{service="web",stack="",state="paused"} 1.0' in shown
    assert [line for line in shown if line.startswith("stackyard_stack_revision{")] == [
        'stackyard_stack_revision{stack="shop"} 4.0'
    ]


def test_a_volume_is_available_while_the_node_with_its_data_exists() -> None:
    homes = {
        "db": VolumeHome(node_id=NodeId("n1"), node_name="one"),
        "logs": VolumeHome(node_id=NodeId("gone"), node_name="two"),
    }
    node = replace(make_node("n1"), volumes=(NodeVolume(name="db"),))
    shown = lines(make_state(replace(make_cluster(), volume_homes=homes), node))
    assert 'stackyard_volume_available{node_id="n1",node_name="one",volume="db"} 1.0' in shown
    assert 'stackyard_volume_available{node_id="gone",node_name="two",volume="logs"} 0.0' in shown
    assert 'stackyard_node_volumes{node_id="n1",node_name="n1"} 1.0' in shown

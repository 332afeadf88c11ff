"""What the leader counts for metrics: started and failed tasks, updates and deployments."""

from msgspec.structs import replace

from cluster.control.change_counts import ChangeCounts
from cluster.model.ids import RevisionId, StackId
from cluster.model.meta import Meta
from cluster.model.services.service import UpdateStatus
from cluster.model.stack import Rollout, Stack, StackRevision
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.store.change import Change, Created, Deleted, StoredObject, Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import Committed
from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER, RolloutState
from tools.support.builders import make_service, make_state, make_task, seconds

WEB = make_service("web")
STARTING = make_task("t1", WEB, state=TaskState.STARTING, made_at=10)


def status(state: TaskState, at: float = 0, message: str = "") -> TaskStatus:
    return TaskStatus(state=state, timestamp=seconds(at), message=message)


def counted(before: ClusterState, *changes: Change) -> ChangeCounts:
    counts = ChangeCounts()
    counts.record(before, Committed(changes=changes, state=before.apply(changes)))
    return counts


def test_the_start_time_of_a_task_is_counted_once() -> None:
    running = STARTING.observed(status(TaskState.RUNNING, 12.5))
    later = running.observed(status(TaskState.RUNNING, 60))
    counts = counted(make_state(WEB, STARTING), Updated(running), Updated(later))
    assert counts.start_times.total_s == 2.5
    assert counts.start_times.cumulative()[-1] == 1


def test_stopped_and_moved_tasks_do_not_count_as_failed() -> None:
    others = [make_task(f"t{i}", WEB) for i in range(2, 5)]
    unwanted = make_task("t5", WEB, desired=TaskState.SHUTDOWN)
    moved = others[2].observed(status(TaskState.REJECTED, message=REJECTED_BY_ENFORCER))
    counts = counted(
        make_state(WEB, *others, unwanted),
        Updated(others[0].observed(status(TaskState.FAILED))),
        Updated(others[1].observed(status(TaskState.REJECTED))),
        Updated(moved),
        Updated(unwanted.observed(status(TaskState.FAILED))),
    )
    assert counts.failures == {"web": 2}
    counts.record(make_state(WEB), Committed(changes=(Deleted(WEB),), state=ClusterState()))
    assert not counts.failures  # a removed service takes no memory


def test_an_update_is_counted_when_it_ends() -> None:
    updating = replace(WEB, update_status=UpdateStatus(state="updating"))
    paused = replace(WEB, update_status=UpdateStatus(state="paused"))
    scaled = replace(paused, spec_version=2)
    done = replace(WEB, update_status=UpdateStatus(state="completed"))
    changes = [Updated(one) for one in (updating, paused, scaled, updating, done)]
    assert counted(make_state(WEB), *changes).updates == {"paused": 1, "completed": 1}


def test_deployments_are_counted_when_accepted_and_atomic_ones_again_at_their_end() -> None:
    def shop(state: RolloutState) -> Stack:
        rollout = Rollout(
            revision=1, former=0, state=state, began_at=Timestamp(0), timeout_ns=1, stable_ns=1
        )
        return Stack(id=StackId("s"), meta=Meta(), name="shop", revision=1, rollout=rollout)

    revision = StackRevision(id=RevisionId("r"), meta=Meta(), stack="shop", number=1)
    renewed: StoredObject = replace(revision, message="a new login")
    counts = counted(
        ClusterState(),
        Created(revision),
        Created(shop("under way")),
        Updated(renewed),
        Updated(shop("going back")),
        Updated(shop("back")),
    )
    assert counts.deployments == 1
    assert counts.rollouts == {"rolled_back": 1}

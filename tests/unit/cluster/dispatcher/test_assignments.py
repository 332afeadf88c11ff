"""Complete sets and differences: a node that applies them has what the store wants of it."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.agent.task_dependencies import TaskDependencies
from cluster.dispatcher.assignments import Assignments
from cluster.errors import NotFound, Unavailable
from cluster.model.ids import ConfigId, NodeId, RevisionId, SecretId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.services.container import ConfigReference, ContainerSpec, SecretReference
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.model.stack import StackRevision
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from stack.engine_api.anonymous_volumes import is_deployed
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.memory_store import MemoryStore

NODE = NodeId("n1")


def task(
    name: str,
    *,
    node: str = NODE,
    state=TaskState.ASSIGNED,
    desired=TaskState.RUNNING,
    container=None,
):
    return Task(
        id=TaskId(name),
        meta=Meta(),
        service_id=ServiceId("web"),
        service_name="web",
        slot=1,
        node_id=NodeId(node),
        spec=TaskSpec(container_spec=container),
        desired_state=desired,
        status=TaskStatus(state=state),
    )


class Stream:
    """The messages for a node; it is told of all tasks, also of those that have not changed."""

    def __init__(self, store: MemoryStore, node: NodeId = NODE) -> None:
        self._store, self._state, self._assignments = store, store.view(), Assignments(node)

    def next(self):
        before, self._state = self._state, self._store.view()
        for one in (*before.tasks, *self._state.tasks):
            self._assignments.note_change(one.id, self._state)
        return self._assignments.next_message(self._state)


def test_the_first_message_is_complete_even_when_empty() -> None:
    message = Stream(MemoryStore()).next()
    assert message.is_complete
    assert message.sequence == 0
    assert message.tasks == ()


def test_a_node_learns_which_services_stack_has_deployed() -> None:
    def of(name: str, stack: str, service: str) -> Task:
        labels = {NAMESPACE_LABEL: stack}
        return msgspec.structs.replace(task(name), service_name=service, service_labels=labels)

    deployed = (ServiceSpec(name="shop_web", task_template=TaskSpec()),)
    store = MemoryStore(
        StackRevision(id=RevisionId("r"), meta=Meta(), stack="shop", number=1, services=deployed),
        of("deployed", "shop", "shop_web"),
        of("added by docker", "shop", "shop_tool"),
        of("deployed by docker", "blog", "blog_web"),
    )
    sent = Stream(store).next().tasks
    assert [one.id for one in sent if is_deployed(one.service_labels)] == ["deployed"]


def test_a_node_gets_its_tasks_from_state_assigned_on() -> None:
    store = MemoryStore(
        task("early", state=TaskState.PENDING),
        task("due"),
        task("ended", state=TaskState.FAILED, desired=TaskState.SHUTDOWN),
        task("other", node="n2"),
    )
    assert [t.id for t in Stream(store).next().tasks] == ["due", "ended"]


def test_the_second_message_holds_only_differences() -> None:
    store = MemoryStore(task("a"), task("b"))
    stream = Stream(store)
    stream.next()
    assert stream.next() is None
    store.put(task("a", desired=TaskState.SHUTDOWN), task("c"))
    store.remove(task("b"))
    message = stream.next()
    assert not message.is_complete
    assert message.sequence == 1
    assert [t.id for t in message.tasks] == ["a", "c"]
    assert message.removed == ("b",)


def test_a_node_is_told_once_that_the_managers_have_rejected_its_task() -> None:
    store = MemoryStore(task("a", state=TaskState.RUNNING))
    stream = Stream(store)
    stream.next()
    store.put(task("a").observed(TaskStatus(state=TaskState.REJECTED, timestamp=Timestamp(5))))
    assert [t.status.state for t in stream.next().tasks] == [TaskState.REJECTED]
    store.put(task("a").observed(TaskStatus(state=TaskState.REJECTED, timestamp=Timestamp(6))))
    assert stream.next() is None


def test_a_status_reported_by_the_node_is_not_sent_back() -> None:
    store = MemoryStore(task("a"))
    stream = Stream(store)
    stream.next()
    store.put(task("a").observed(TaskStatus(state=TaskState.RUNNING, timestamp=Timestamp(5))))
    assert stream.next() is None
    store.put(task("a", state=TaskState.RUNNING, desired=TaskState.SHUTDOWN))
    assert [t.id for t in stream.next().tasks] == ["a"]


WITH_FILES = ContainerSpec(
    secrets=(SecretReference(secret_id="s1", secret_name="s1"),),
    configs=(ConfigReference(config_id="c1", config_name="c1"),),
)


def store_with_files(*tasks: Task) -> MemoryStore:
    return MemoryStore(
        Secret(id=SecretId("s1"), meta=Meta(), spec=SecretSpec(name="s1", data=b"x")),
        Secret(id=SecretId("s2"), meta=Meta(), spec=SecretSpec(name="s2", data=b"x")),
        Config(id=ConfigId("c1"), meta=Meta(), spec=ConfigSpec(name="c1", data=b"x")),
        *tasks,
    )


def test_a_node_gets_only_the_files_that_its_tasks_need() -> None:
    store = store_with_files(task("a", container=WITH_FILES), task("b", node="n2"))
    wants = Stream(store).next()
    assert ([s.id for s in wants.secrets], [c.id for c in wants.configs]) == (["s1"], ["c1"])
    others = Stream(store, NodeId("n2")).next()
    assert (others.secrets, others.configs) == ((), ())


@pytest.mark.parametrize(
    ("state", "desired", "needs"),
    [
        (TaskState.PENDING, TaskState.RUNNING, False),
        (TaskState.ASSIGNED, TaskState.READY, True),
        (TaskState.RUNNING, TaskState.RUNNING, True),
        (TaskState.RUNNING, TaskState.COMPLETE, True),
        (TaskState.RUNNING, TaskState.SHUTDOWN, False),
        (TaskState.FAILED, TaskState.RUNNING, False),
        (TaskState.RUNNING, TaskState.REMOVE, False),
    ],
)
def test_files_are_sent_for_tasks_that_are_still_wanted(state, desired, needs) -> None:
    store = store_with_files(task("a", state=state, desired=desired, container=WITH_FILES))
    assert bool(Stream(store).next().secrets) is needs


def test_files_are_sent_once_and_removed_after_the_last_task() -> None:
    store = store_with_files(task("a", container=WITH_FILES))
    stream = Stream(store)
    first = stream.next()
    assert ([s.id for s in first.secrets], [c.id for c in first.configs]) == (["s1"], ["c1"])
    store.put(task("b", container=WITH_FILES))
    second = stream.next()
    assert (second.secrets, second.configs) == ((), ())
    store.put(task("a", desired=TaskState.SHUTDOWN, container=WITH_FILES))
    assert stream.next().removed_secrets == ()
    store.put(task("b", state=TaskState.FAILED, container=WITH_FILES))
    last = stream.next()
    assert last.tasks == ()
    assert (last.removed_secrets, last.removed_configs) == (("s1",), ("c1",))


def wanted(tasks):
    return {
        key: msgspec.structs.replace(t, meta=Meta(), status=TaskStatus())
        for key, t in tasks.items()
    }


STEP = st.tuples(
    st.sampled_from("abcdef"),
    st.sampled_from(["n1", "n2"]),
    st.sampled_from([TaskState.PENDING, TaskState.ASSIGNED, TaskState.RUNNING, TaskState.FAILED]),
    st.sampled_from([TaskState.READY, TaskState.RUNNING, TaskState.SHUTDOWN, None]),
    st.booleans(),
)


@given(st.lists(STEP, max_size=40))
def test_the_sum_of_all_messages_equals_the_state(steps) -> None:
    store = MemoryStore()
    stream, applied, sequence = Stream(store), {}, 0
    for name, node, state, desired, is_sent in [
        *steps,
        ("a", "n1", TaskState.ASSIGNED, None, True),
    ]:
        if desired is not None:
            store.put(task(name, node=node, state=state, desired=desired))
        elif store.view().task(TaskId(name)):
            store.remove(task(name))
        if not is_sent:
            continue  # several changes go into one message
        message = stream.next()
        if message is not None:
            assert message.sequence == sequence
            sequence += 1
            if message.is_complete:
                applied.clear()
            applied.update((t.id, t) for t in message.tasks)
            for gone in message.removed:
                del applied[gone]
        assert wanted(applied) == wanted({t.id: t for t in Stream(store).next().tasks})


def test_registry_credentials_are_sent_to_nodes_with_tasks_of_the_service() -> None:
    def service(auth: str) -> Service:
        return Service(
            id=ServiceId("web"),
            meta=Meta(),
            spec=ServiceSpec(name="web"),
            spec_version=1,
            registry_auth=RegistryAuth(encoded=auth) if auth else None,
        )

    store = MemoryStore(service("alice"), task("t1", container=ContainerSpec()))
    stream = Stream(store)

    def news() -> tuple[list[str], list[str]]:
        message = stream.next()
        if message is None:
            return [], []
        return [login.auth.encoded for login in message.logins], list(message.removed_logins)

    assert Stream(store, NodeId("n2")).next().logins == ()
    assert news() == (["alice"], [])
    assert news() == ([], [])
    store.put(service("bob"))
    assert news() == (["bob"], [])
    store.put(task("t1", container=ContainerSpec(), desired=TaskState.SHUTDOWN))
    assert news() == ([], ["web"])


def test_large_archives_follow_in_further_messages_and_tasks_wait_for_them() -> None:
    archive = SecretSpec(labels={ARCHIVE_LABEL: "[]"}, data=bytes(MOST_BYTES))
    names = [f"a{number}" for number in range(9)]  # more than the largest message
    secrets = [
        Secret(id=SecretId(one), meta=Meta(), spec=msgspec.structs.replace(archive, name=one))
        for one in names
    ]
    tasks = [
        task(one, container=ContainerSpec(secrets=(SecretReference(secret_id=one),)))
        for one in names
    ]
    store = store_with_files(*secrets, *tasks, task("plain", container=WITH_FILES))
    stream, held = Stream(store), TaskDependencies()
    held.apply(first := stream.next())
    assert [one.id for one in first.secrets] == ["a0", "s1"]
    with pytest.raises(Unavailable, match="a manager is sending it"):
        held.secret(SecretId("a8"), "a8")
    store.remove(tasks[4])
    while message := stream.next():
        assert len(message.secrets) == 1
        held.apply(message)
    assert held.secret(SecretId("a8"), "a8").data == archive.data
    with pytest.raises(NotFound):
        held.secret(SecretId("a4"), "a4")


def test_large_replaced_tasks_do_not_crowd_others_out_of_the_first_message() -> None:
    large = ContainerSpec(env=("A=" + "a" * 1_400_000,))
    ended = {"state": TaskState.FAILED, "desired": TaskState.SHUTDOWN}
    history = (task(f"h{number}", container=large, **ended) for number in range(50))
    store = MemoryStore(*history, task("live", container=large), task("small", **ended))
    message = Assignments(NODE).next_message(store.view())
    assert {"live", "small"} <= {one.id for one in message.tasks}
    assert len(msgspec.msgpack.encode(message)) < 20 << 20

"""Moves take whole groups, paths hold them, and the list shows what is kept.

The reconcilers are real. A move is its transactions, without the files.
"""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.volumes.convert import paths_json, volumes_json
from cluster.features.volumes.leader.transfers import _begin_move, _check_whole, _end_move
from cluster.features.volumes.paths import forget_path, use_path
from cluster.features.volumes.rules import no_way, plan_moves, source_of, unmoved_paths
from cluster.locality.homes import close_hold, report_volumes, use_volume
from cluster.model.placement import Placement
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.service import (
    ReplicatedJobMode,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceMode,
)
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.volumes.volume import HomeDoubt, NodeVolume, VolumeHome
from cluster.store.transaction import Transaction
from stack.engine_api.spare_volumes import spare_volumes
from stack.engine_api.well_known import NAMESPACE_LABEL, SCRATCH, SHARED, VOLUME_LABEL
from tests.support.cluster_model import START, ClusterModel
from tools.support.builders import make_cluster, make_node, make_service, make_state, make_task


def service(name: str, *sources: str, stack: str = "shop", **settings: Any) -> Service:
    """A service with mounts: "/path", "volume", or "volume:role"."""
    mounts = []
    for number, text in enumerate(sources):
        source, _, role = text.partition(":")
        options = VolumeOptions(labels={VOLUME_LABEL: role}) if role else None
        kind: Any = "bind" if source.startswith("/") else "volume"
        mounts.append(Mount(type=kind, source=source, target=f"/{number}", volume_options=options))
    made = make_service(name, labels={NAMESPACE_LABEL: stack}, **settings)
    container = ContainerSpec(image=name, mounts=tuple(mounts))
    template = replace(made.spec.task_template, container_spec=container)
    return replace(made, spec=replace(made.spec, task_template=template))


def node(name: str, *volumes: str, **settings: Any) -> Any:
    made = make_node(name, **settings)
    return replace(made, volumes=tuple(NodeVolume(name=one) for one in volumes))


class Cluster(ClusterModel):
    """Three nodes; the services begin on "a"."""

    def __init__(self, *services: Service) -> None:
        super().__init__(make_cluster(), node("a"), *services)
        self.run()
        self.put(node("b"), node("c"))

    def do(self, work: Callable[[Transaction], Any]) -> Any:
        tx = Transaction(self.state, self.now)
        result = work(tx)
        self._commit(tx)
        self.settle()
        return result

    def run(self) -> None:
        """Let tasks start, and their nodes report the volumes."""
        self.run_for(60)
        for one in self.state.nodes:
            tasks = self.state.tasks_of_node(one.id)
            self.report(one.id, *(volume.name for task in tasks for volume in volumes_of(task)))

    def report(self, node_id: str, *more: str) -> None:
        names = {*more, *(one.name for one in self.node(node_id).volumes or ())}
        volumes = [NodeVolume(name=name) for name in sorted(names)]
        self.do(lambda tx: report_volumes(tx, self.node(node_id), volumes))

    def move(self, name: str, to: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        moves, refusals = plan_moves(self.state, name, self.node(to), self.now)
        if not moves:
            raise no_way(name, self.node(to), refusals)
        [move] = moves
        self.do(lambda tx: _begin_move(tx, name, move, "m"))
        self.report(to, *move.names)
        meanwhile()
        self.do(lambda tx: _check_whole(tx, move))
        self.do(lambda tx: [close_hold(tx, one.name, one.source, "m") for one in move.parts])
        self.run()
        self.do(lambda tx: _end_move(tx, move, "m"))
        self.run()

    def use(self, path: str, to: str, stack: str | None = None) -> list[str]:
        paths = self.do(lambda tx: use_path(tx, path, self.node(to), stack))
        self.run()
        return paths

    def scale(self, name: str, replicas: int) -> None:
        self.change_service(name, mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)))
        self.run()

    def listed(self, name: str, node_id: str) -> dict[str, Any]:
        found = volumes_json(self.state, self.now, {})
        return next(one for one in found if (one["Name"], one["NodeID"]) == (name, node_id))


def test_all_replicas_on_a_shared_volume_move_with_the_rest_of_their_group() -> None:
    shared = f"uploads:{SHARED}"
    cluster = Cluster(service("web", shared, replicas=3), service("worker", shared, "queue"))
    cluster.move("uploads", "b")
    assert (cluster.per_node("web"), cluster.per_node("worker")) == ({"b": 3}, {"b": 1})
    assert [cluster.listed("queue", one)["Use"] for one in "ab"] == ["copy", "data"]


def test_a_volume_moves_once_its_service_has_lost_a_constraint_without_a_restart() -> None:
    free = service("db", "data")
    template = free.spec.task_template
    held = replace(template, placement=Placement(constraints=("node.id==a",)))
    cluster = Cluster(replace(free, spec=replace(free.spec, task_template=held)))
    [task] = cluster.state.tasks_of_node("a")
    cluster.change_service("db", task_template=template)
    cluster.run()
    assert [one.id for one in cluster.state.tasks_of_node("a")] == [task.id]
    cluster.move("data", "b")
    assert cluster.per_node("db") == {"b": 1}


def test_a_shared_volume_moves_only_where_all_replicas_fit() -> None:
    cluster = Cluster(service("web", f"uploads:{SHARED}", replicas=3, cpus=1))
    cluster.put(node("b", cpus=2))
    with pytest.raises(FailedPrecondition, match=r"web would find .*insufficient resources"):
        cluster.move("uploads", "b")


def test_a_volume_of_each_node_is_not_moved() -> None:
    cluster = Cluster(service("web", "logs", replicas=2))
    cluster.report("b", "logs")
    cluster.do(lambda tx: tx.update(replace(cluster.service("web"), shares_storage=False)))
    with pytest.raises(FailedPrecondition, match=r"a volume logs of its node: .* use logs NODE"):
        cluster.move("logs", "c")


def test_a_service_that_shares_only_a_scratch_volume_follows_and_its_constraints_count() -> None:
    sockets = f"sockets:{SCRATCH}"
    nginx = service("nginx", sockets, constraints=["node.hostname!=c"])
    cluster = Cluster(service("php", "data", sockets), nginx)
    with pytest.raises(FailedPrecondition, match="constraints of service nginx"):
        cluster.move("data", "c")
    cluster.move("data", "b")
    assert cluster.per_node("php") == cluster.per_node("nginx") == {"b": 1}


def test_a_job_forbids_a_move_only_while_it_runs() -> None:
    job = service(
        "report", "data", job=ReplicatedJobMode(), restart=RestartPolicy(condition="none")
    )
    objects = make_cluster(), node("a", "data"), node("b"), service("db", "data"), job
    waiting = make_task("t", job, state=TaskState.PENDING)
    for state in (make_state(*objects), make_state(*objects, waiting)):
        assert [one.target.id for one in plan_moves(state, "data", None, START)[0]] == ["b"]
    with pytest.raises(FailedPrecondition, match=r"report would not .* wait until it has ended"):
        plan_moves(make_state(*objects, make_task("t", job, node="a")), "data", None, START)


def test_a_path_holds_the_group_until_the_advice_was_followed() -> None:
    cluster = Cluster(service("db", "data", "/srv/files"), service("app", "/srv/files"))
    held = "path /srv/files keeps app, db on a, .* `stack volume use /srv/files b`"
    with pytest.raises(FailedPrecondition, match=held):
        cluster.move("data", "b")
    with pytest.raises(FailedPrecondition, match="writes to path /srv/files on a: stop it"):
        cluster.use("/srv/files", "b")
    cluster.set_node("a", availability="drain")
    cluster.run()
    cluster.use("/srv/files", "b")
    with pytest.raises(FailedPrecondition, match="keeps app, db on b"):
        cluster.move("data", "c")
    cluster.move("data", "b")
    assert cluster.per_node("db") == cluster.per_node("app") == {"b": 1}


def test_a_move_ends_if_a_path_has_come_to_hold_its_group() -> None:
    cluster = Cluster(service("db", "data"), service("app", "/srv/files"))
    template = service("app", "/srv/files", "data").spec.task_template
    with pytest.raises(ClusterError, match="have changed meanwhile"):
        cluster.move("data", "b", lambda: cluster.change_service("app", task_template=template))


def test_a_move_names_a_path_whose_node_is_not_recorded() -> None:
    db = service("db", "data", "/srv/files")
    ran = make_task("t", db, node="a", at=5)
    state = make_state(make_cluster(), node("a", "data"), node("b"), db, ran)
    [move], _ = plan_moves(state, "data", None, START)
    assert unmoved_paths(state, move) == ["/srv/files"]


def test_a_volume_that_is_still_to_be_made_is_not_left_behind() -> None:
    cluster = Cluster(service("db", "data"))
    cluster.scale("db", 0)
    cluster.change_service("db", task_template=service("db", "data", "new").spec.task_template)
    cluster.do(lambda tx: use_volume(tx, "new", cluster.node("a")))
    with pytest.raises(FailedPrecondition, match="`stack volume use new b`"):
        cluster.move("data", "b")
    cluster.do(lambda tx: use_volume(tx, "new", cluster.node("b")))
    cluster.move("data", "b")
    cluster.scale("db", 1)
    assert cluster.per_node("db") == {"b": 1}


def test_nested_paths_and_those_of_removed_services_go_to_the_chosen_node() -> None:
    old = service("old", "/srv/data")
    cluster = Cluster(service("all", "/srv"), service("logs", "/srv/logs"), old)
    cluster.remove_service("old")
    cluster.run()
    cluster.lose_node("a")
    cluster.run()
    assert "`stack volume use /srv NODE`" in cluster.wanted("all")[0].status.error
    assert cluster.use("/srv/logs/", "c") == ["/srv", "/srv/data", "/srv/logs"]
    cluster.restore_node("a")
    cluster.put(old)
    cluster.run()
    assert [cluster.per_node(one) for one in ("all", "logs", "old")] == [{"c": 1}] * 3


def test_of_two_stacks_with_one_path_the_waiting_one_is_meant() -> None:
    cluster = Cluster(service("shop", "/srv"))
    cluster.set_node("a", availability="pause")
    cluster.set_node("c", availability="pause")
    cluster.put(service("blog", "/srv", stack="blog"))
    cluster.run()
    cluster.set_node("a", availability="active")
    cluster.set_node("c", availability="active")
    with pytest.raises(ClusterError, match=r"\(blog on b, shop on a\): name one with --stack"):
        cluster.use("/srv", "c")
    assert cluster.use("/srv", "a", "shop") == ["/srv"]
    cluster.lose_node("b")
    cluster.use("/srv", "c")
    assert (cluster.per_node("shop"), cluster.per_node("blog")) == ({"a": 1}, {"c": 1})


def test_the_path_of_a_removed_service_is_listed_until_it_is_forgotten() -> None:
    db = service("db", "/srv")
    cluster = Cluster(db)
    cluster.remove_service("db")
    cluster.run()
    cluster.set_node("a", availability="drain")
    assert [(one["Node"], one["Services"]) for one in paths_json(cluster.state)] == [("a", [])]
    cluster.do(lambda tx: forget_path(tx, "/srv", "a", "shop"))
    cluster.put(db)
    cluster.run()
    assert cluster.running("db")


def test_the_home_of_a_service_that_was_scaled_or_removed_is_shown_and_not_pruned() -> None:
    cluster = Cluster(service("web", "data"), service("db", "shard-{{.Task.Slot}}", replicas=2))
    cluster.scale("web", 3)
    cluster.scale("db", 1)
    assert cluster.listed("data", "a")["Use"] == "data"
    assert [cluster.listed(f"shard-{n}", "a").get("IsIdle") for n in (1, 2)] == [None, True]
    cluster.remove_service("web")
    cluster.remove_service("db")
    assert not list(spare_volumes(volumes_json(cluster.state, cluster.now, {})))


@pytest.mark.parametrize("source", ["s1{{.Task.Slot}}", f"s1{{{{.Task.Slot}}}}:{SCRATCH}"])
def test_volumes_of_former_slots_keep_their_service_beyond_a_gap(source: str) -> None:
    state = make_state(node("a", "s11", "s13", "s140", "s1x", "s2"), service("db", source))
    shown = volumes_json(state, START, {})
    assert [one["Name"] for one in shown if one["Services"]] == ["s11", "s13", "s140"]


def test_data_in_doubt_after_a_restore_is_neither_moved_nor_pruned() -> None:
    home = VolumeHome(node_id="a", node_name="a", former_nodes=("c",), doubt=HomeDoubt())
    restored = replace(make_cluster().begun_anew(1), volume_homes={"data": home})
    state = make_state(restored, *(node(one, "data") for one in "abc"), service("db", "data"))
    with pytest.raises(FailedPrecondition, match="choose the newest data"):
        source_of(state, "data", START)
    [(copy, why_kept)] = spare_volumes(volumes_json(state, START, {}))
    assert (copy["Node"], bool(why_kept)) == ("c", True)

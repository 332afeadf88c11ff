"""No sequence of commands and faults loses data in silence, and the simulation finds former bugs."""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import count, islice
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from cluster.commands.deployments import stacks
from cluster.commands.guard import added_writers
from cluster.executor.fills.container_writes import ContainerWrites
from cluster.features.backups.rules import failover, held_moments, lost_volumes
from cluster.locality import anonymous, renewal, runs, storage
from cluster.locality.storage import Storage
from cluster.model.tasks.task import Task
from cluster.orchestrator import restored_state
from cluster.scheduler import schedule
from cluster.store.change import Updated
from cluster.store.state import ClusterState
from stack.engine_api.project_files import Origin
from stack.project_files import deliveries, two_places
from tests.simulation import data_hosts
from tests.simulation.data_ledger import (
    FOREIGN_FILE,
    LAST_COPY,
    LOST_EDIT,
    NO_RETURN,
    OLDER_DATA,
    SECOND_WRITER,
    TWO_PLACES,
    Violation,
)
from tests.simulation.data_scenarios import Scenario, Step, scenario_of
from tests.simulation.data_simulation import DataSimulation, failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after

FEW_SEEDS = 2
SEEDS = cases(1000)
BUDGET = 200

MUST_HAPPEN = (
    "starts",
    "deploy",
    "rollback",
    "rm",
    "service scale",
    "node drain",
    "volume move",
    "volume use",
    "backup restore",
    "failovers",
    "joins",
    "restores of the cluster",
    "steps publish",
    "steps drop",
    "steps remove",
    "steps aside",
    "steps discard",
    "deploy from the laptop",
    "deploy from the node",
    "deploy from a pipeline",
    "directories taken over",
    "paths judged",
    "starts of runs",
    "volumes left unwritten",
)


@pytest.mark.timeout(3600)  # a thousand seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [FEW_SEEDS, SEEDS]))
def test_no_data_is_lost_in_silence(seed_count: int, only_seed: int | None) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds(seed_count, only_seed):
        simulation = DataSimulation(scenario_of(seed))
        try:
            simulation.play()
        except Exception as error:
            error.add_note(story_of(scenario_of(seed)))
            error.add_note(f"repeat it with: scripts/simulate --seeds {seed} --data")
            raise
        seen += simulation.seen
    if seeds(seed_count, only_seed) == range(SEEDS):  # other seeds may miss a rare event
        assert [name for name in MUST_HAPPEN if not seen[name]] == []


def test_a_restored_cluster_does_not_take_a_recovered_volume_for_the_old_copy() -> None:
    kinds = ("update", "move", "back_up", "back_up_cluster", "recover", "restore_cluster", "heal")
    simulation = DataSimulation(Scenario({"db": ("saved",)}, tuple(Step(k, 4) for k in kinds)))
    simulation.play()
    story = "\n".join(simulation.story)
    assert "volume move s_saved h2\n" in story
    assert "a backup of s_saved is restored on h1" in story


def test_scaling_to_one_during_a_start_first_rollback_leaves_one_writer() -> None:
    steps = (
        *(Step("update"), Step("update"), Step("scale", 715250395), Step("roll_back", 438894636)),
        *(Step("scale", 675010258), Step("roll_back", 838796701, 0.15), Step("scale", 721533877)),
    )
    simulation = DataSimulation(Scenario({"db": ("plain",)}, steps, 1, "start-first", (0.3,) * 3))
    simulation.play()
    assert [line.split("  ")[-1] for line in simulation.story[-3:]] == [
        "stack service scale s_db=2",
        "stack rollback -d s",
        "stack service scale s_db=1",
    ]


def test_scaling_up_and_back_does_not_end_the_doubt_after_a_restore() -> None:
    steps = (
        *(Step("update"), Step("back_up_cluster"), Step("move", 920144666)),
        *(Step("restore_cluster", 825040769), Step("scale", 269630805), Step("scale", 445330832)),
    )
    simulation = DataSimulation(Scenario({"db": ("plain",)}, steps))
    simulation.play()
    assert [line.split("  ")[-1] for line in simulation.story[-3:]] == [
        "the manager h3 is lost; stack backup cluster restore on h2",
        "stack service scale s_db=2",
        "stack service scale s_db=1",
    ]


def test_a_run_beside_a_service_does_not_get_the_old_copy_of_its_anonymous_volume() -> None:
    steps = (Step("update"), Step("move", 654496866), Step("run", 1040718259))
    simulation = DataSimulation(Scenario({"db": ("VOLUME",)}, steps))
    simulation.play()
    assert [line.split("  ")[-1] for line in simulation.story[-2:]] == [
        "stack volume move s_db.1-image-rows-51b72d h3",
        "stack run -d s_db repair",
    ]


FORMER_FAILURES = {
    "a rejected run ends on a node that returns": 40147,
    "two replicas leave an anonymous volume in a drain": 40166,
    "Compose writes to a file after it was copied": 50328,
    "a file is copied from a drained node": 50351,
    "an edit is deployed while the node is away": 50927,
    "another node is chosen before a write is reported": 61187,
    "a take-over is not reported yet": 61470,
    "a node is drained while its volumes are in doubt": 61895,
    "a deployment frees a service that has waited for a drained node": 70425,
    "a file is overwritten before its node is drained": 70739,
    "a task starts during a take-over": 72053,
    "a drained node has data for a path of the project": 73505,
    "a container writes just after a take-over on another node": 80289,
    "a deleted file stays in a directory that was taken over": 731554,
    "a file that was added in place is deleted after its volume has moved": 731211,
    "a file from the laptop is deleted by a deployment from the node": 912746,
    "a deployment that withholds a file follows a rollback at once": 455429,
    "such a deployment is repeated while its own update is under way": 268263,
    "a run still waits when the rename of its service is rolled back": 731590,
    "a renamed service is pruned while its node is down": 710207,
    "an unused anonymous volume moves to a node that is then lost": 710690,
    "a volume is removed just after it has taken a directory over": 820139,
    "a restored volume is removed before its node has reported it": 820647,
    "a tracked manifest names a new log that git does not track": 930944,
    "a volume moves while a first write to another one is not reported": 931154,
    "a file that no task has brought is deleted from the project": 8100666,
    "a volume within a path that is sent is no longer mounted the second time": 8200026,
}


@pytest.mark.parametrize("seed", variants_after(8, FORMER_FAILURES.values()), ids=FORMER_FAILURES)
def test_a_seed_that_has_failed_passes(seed: int) -> None:
    DataSimulation(scenario_of(seed)).play()


def test_a_seed_always_plays_the_same() -> None:
    first, second = (DataSimulation(scenario_of(1)) for _ in range(2))
    first.play()
    second.play()
    assert (first.story, first.seen) == (second.story, second.seen)


# Bugs that releases have had: each function takes the fix out.


def a_renamed_service_runs_beside_the_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (stacks, added_writers):
        monkeypatch.setattr(module, "second_writers", lambda *_, **__: iter(()))


def a_bind_mount_keeps_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "may_hold_data", lambda _: False)


def a_restored_cluster_believes_its_homes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restored_state, "_in_doubt", lambda home, _: home)


def a_home_waits_for_a_report(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schedule, "with_claims", lambda *_: None)


def a_drained_node_fails_over(monkeypatch: pytest.MonkeyPatch) -> None:
    def stops_after_s(state: ClusterState, name: str) -> int:
        active = (replace(n, spec=replace(n.spec, availability="active")) for n in state.nodes)
        return lost_volumes.stops_after_s(state.preview(map(Updated, active), 1), name)

    monkeypatch.setattr(failover, "stops_after_s", stops_after_s)
    monkeypatch.setattr(lost_volumes, "_stopped", lambda _: [])


def a_failover_leaves_other_storage_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost_volumes, "_left_behind", lambda *_: iter(()))
    monkeypatch.setattr(failover, "check_target", lambda *_: None)


def a_ruin_replaces_all_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_moments, "before_shrinking", lambda _: [])


def each_file_is_delivered_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    def in_the_way(writes: ContainerWrites, path: str, origin: Origin) -> list[str]:
        return [path] if writes.is_theirs(path, origin) else []

    monkeypatch.setattr(ContainerWrites, "in_the_way", in_the_way)


def an_images_volume_ends_with_its_container(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_hosts, "keeps_anonymous", lambda _: False)


def an_images_volume_keeps_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(anonymous, "as_anonymous", lambda _: None)


def a_volume_wins_over_the_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(two_places, "choose_place", lambda _layout, _local, volume, *_: volume)


def a_service_starts_beside_its_run(monkeypatch: pytest.MonkeyPatch) -> None:
    contested = runs.contested

    def of_runs_only(task: Task, other: Task) -> Storage | None:
        return contested(task, other) if task.one_off else None

    monkeypatch.setattr(runs, "contested", of_runs_only)


def a_projects_file_keeps_its_service_on_a_lost_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal, "is_renewable", lambda *_: False)


def an_edit_is_withheld_in_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deliveries._Plan, "_about_withheld", lambda *_: ("", ""))


class Bug(NamedTuple):
    """A former bug, the invariant that it breaks, and the steps and mounts that it needs.

    The search leaves other seeds out, and begins with the `first` one that has shown it.
    """

    put_in: Callable[[pytest.MonkeyPatch], None]
    invariant: str
    needs: str
    first: int = 0

    def scenarios(self) -> Iterator[tuple[int, Scenario]]:
        for seed in count(self.first):
            scenario = scenario_of(seed)
            has = {step.kind for step in scenario.steps}.union(*scenario.project.values())
            if has.issuperset(self.needs.split()):
                yield seed, scenario


BUGS = (
    Bug(a_renamed_service_runs_beside_the_old_one, SECOND_WRITER, "rename_service saved", 169),
    Bug(a_bind_mount_keeps_no_task, OLDER_DATA, "/srv/db", 1),
    Bug(a_restored_cluster_believes_its_homes, OLDER_DATA, "move restore_cluster", 390),
    Bug(a_home_waits_for_a_report, OLDER_DATA, "lose_node rename_service /srv/db", 13321),
    Bug(a_drained_node_fails_over, OLDER_DATA, "reboot fenced", 3146),
    Bug(a_failover_leaves_other_storage_behind, LAST_COPY, "long_outage fenced plain", 9917),
    Bug(a_ruin_replaces_all_backups, LAST_COPY, "ruin back_up saved", 1410),
    Bug(each_file_is_delivered_alone, FOREIGN_FILE, "work_locally ./data", 541),
    Bug(an_images_volume_ends_with_its_container, LAST_COPY, "update VOLUME", 19),
    Bug(an_images_volume_keeps_no_task, OLDER_DATA, "VOLUME", 19),
    Bug(a_volume_wins_over_the_directory, TWO_PLACES, "use_compose ./data", 47),
    Bug(a_service_starts_beside_its_run, SECOND_WRITER, "run", 12),
    Bug(
        a_projects_file_keeps_its_service_on_a_lost_node, NO_RETURN, "lose_server ./nginx.conf", 244
    ),
    Bug(an_edit_is_withheld_in_silence, LOST_EDIT, "write_late edit ./conf", 628),
)


@pytest.mark.slow
@pytest.mark.parametrize("bug", variants_after(2, BUGS), ids=lambda bug: bug.put_in.__name__)
def test_the_simulation_finds_a_former_bug(bug: Bug) -> None:
    for seed, scenario in islice(bug.scenarios(), BUDGET):
        with pytest.MonkeyPatch.context() as monkeypatch:
            bug.put_in(monkeypatch)
            error = failure_of(scenario)
        is_found = isinstance(error, Violation) and error.invariant == bug.invariant
        if is_found and failure_of(scenario) is None:
            print(f"found with seed {seed}: {error}")
            return
    pytest.fail(f"not found in {BUDGET} seeds")


def test_a_failure_is_told_in_few_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    a_renamed_service_runs_beside_the_old_one(monkeypatch)
    kinds = ("update", "lose_leader", "rename_service")
    scenario = Scenario({"db": ("plain",)}, tuple(Step(kind, 1) for kind in kinds))
    first, renamed, failure = story_of(scenario).splitlines()
    assert "stack deploy -d s  # 1 x db v1 with plain" in first
    assert "1 x db2 v1 with plain" in renamed
    assert failure.endswith(f"{SECOND_WRITER}: s_db2.1 starts on s_plain of h1 beside s_db.1")


def test_the_doctor_spares_a_backup_that_is_newer_than_the_restored_cluster() -> None:
    assert failure_of(scenario_of(6100123)) is None

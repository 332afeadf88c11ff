"""What the leader does after a failed deployment without --atomic, with no client waiting."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.convert.stacks import rollout_json
from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.deployments.rollouts import watch_update
from cluster.commands.deployments.stacks import Deployment, WantedService, Watch, deploy_stack
from cluster.commands.deployments.way_back import WayBack, way_back
from cluster.commands.services import update_service
from cluster.conditions.condition import condition_of
from cluster.model.nodes.node import ManagerStatus
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import (
    ReplicatedJobMode,
    RestartPolicy,
    ServiceSpec,
    UpdateConfig,
)
from cluster.model.stack import Rollout
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.store.transaction import Transaction
from stack.deploy.waiting.deployment_status import describe_end
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import Dependency, Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.simulation.simulated_stack import BEHAVIOURS, LABELS, node
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import make_cluster, make_network, make_node, make_service
from tools.support.random_cases import seeds, variants_after

TIMEOUT_S = 60
IMAGES = {
    **BEHAVIOURS,
    "migrate:1": Behaviour(finish_after_s=1),
    "migrate:2": Behaviour(finish_after_s=1),
    "migrate:long": Behaviour(finish_after_s=30),
    "starting": Behaviour(start_s=9999),
    "crashing:2": Behaviour(crash_after_s=0.5),
}
JOBS = {
    "replicated-job": {"job": ReplicatedJobMode(max_concurrent=1, total_completions=1)},
    "restart: no": {"restart": RestartPolicy(condition="none")},
}


def service(
    name: str, image: str, *, volume: str = "", after: str = "", port: int = 0, **keys: Any
) -> ServiceSpec:
    spec = make_service(name, image=image, **keys).spec
    template = spec.task_template
    if volume:
        mounts = (Mount(type="volume", source=volume, target="/data"),)
        template = replace(template, container_spec=replace(template.container, mounts=mounts))
    condition = "service_completed_successfully" if after == "migrate" else "service_healthy"
    extensions = Extensions(
        depends_on={after: Dependency(condition=condition)} if after else {},
        http=(HttpRoute(name="shop.test", port=port),) if port else (),
    )
    labels = {**LABELS, EXTENSION_LABEL: label_text(extensions)} if after or port else LABELS
    return replace(spec, labels=labels, task_template=template)


class Shop(ClusterModel):
    def __init__(self) -> None:
        self.started: list[str] = []
        ingress = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)
        super().__init__(make_cluster(), ingress, node("n1"), behaviours=IMAGES)

    def send(self, *specs: ServiceSpec, remove: tuple[str, ...] = (), **keys: Any) -> None:
        self.run_for(1)
        wanted = []
        for spec in specs:
            known = self.state.service_by_name(spec.name)
            identity = {"service_id": known.id, "version": known.meta.version} if known else {}
            wanted.append(WantedService(spec=spec, **identity))
        keys = {"on_failure": "return", **keys}
        watch = Watch(timeout=TIMEOUT_S * SECOND_NS, stable=5 * SECOND_NS, **keys)
        deployment = Deployment(services=tuple(wanted), watch=watch, giving_way=remove)
        self.change(lambda tx: deploy_stack(tx, "shop", deployment, self.new_id))

    def change(self, command: Any) -> None:
        tx = Transaction(self.state, self.now)
        command(tx)
        self._commit(tx)
        self.settle()

    def deploy(self, *specs: ServiceSpec, **keys: Any) -> Rollout:
        self.send(*specs, **keys)
        return self.outcome()

    def outcome(self) -> Rollout:
        for _ in range(3 * TIMEOUT_S):
            if not self.rollout.is_pending:
                return self.rollout
            self.run_for(1)
        raise AssertionError(self.rollout)

    @property
    def rollout(self) -> Rollout:
        return self.state.stack_by_name("shop").rollout

    @property
    def images(self) -> dict[str, str]:
        return {one.spec.name: one.spec.image for one in self.state.services}

    @property
    def serving(self) -> dict[str, str]:
        tasks = (task for task in self.state.tasks if task.is_serving)
        return {task.service_name: task.spec.container.image for task in tasks}

    def report_ports(self, **ports: tuple[int, ...]) -> None:
        for task in self.state.tasks:
            if task.is_active:
                self.put(replace(task, status=replace(task.status, **ports)))

    def _report(self, task: Any, state: TaskState, error: Any) -> None:
        if state is TaskState.STARTING:
            self.started.append(task.spec.container.image)
        super()._report(task, state, error)


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    assert shop.deploy(service("web", "web:1"), service("worker", "worker:1")).state == "held"
    return shop


@pytest.mark.parametrize(
    "broken",
    [
        service("web", "crashing"),
        service("web", "missing"),
        service("web", "web:2", constraints=["node.labels.none==x"]),
        service("web", "crashing", update=UpdateConfig(order="start-first")),
        service("added", "crashing"),
    ],
    ids=["crash", "no image", "no node", "an update_config without an action", "a new service"],
)
def test_all_services_return_after_a_failed_update(shop: Shop, broken: ServiceSpec) -> None:
    rollout = shop.deploy(broken, service("worker", "worker:2"))
    assert (rollout.outcome, rollout.culprits) == ("back", (broken.name,))
    assert shop.images == shop.serving == {"web": "web:1", "worker": "worker:1"}
    assert describe_end(rollout_json(rollout)).endswith("all services are back at revision 1")


@pytest.mark.parametrize("seed", variants_after(3, seeds(20)))
def test_elections_change_no_outcome(shop: Shop, seed: int) -> None:
    rng = random.Random(seed)
    shop.send(service("web", "crashing"), service("worker", "worker:2"))
    while shop.rollout.is_pending:
        shop.run_leaderless_for(rng.uniform(0, 3))
        shop.run_for(rng.uniform(0, 2))
    assert shop.rollout.outcome == "back"
    assert shop.serving == {"web": "web:1", "worker": "worker:1"}


@pytest.mark.parametrize(
    ("action", "watch", "outcome", "web"),
    [
        ("", {"on_failure": "stay"}, "failed", "crashing"),
        ("pause", {"pausing": ("web",)}, "failed", "crashing"),
        ("continue", {}, "failed", "crashing"),
        ("rollback", {}, "back", "web:1"),
    ],
)
def test_the_file_or_the_option_may_say_otherwise(
    shop: Shop, action: Any, watch: dict[str, Any], outcome: str, web: str
) -> None:
    broken = service("web", "crashing", update=UpdateConfig(failure_action=action))
    assert shop.deploy(broken, service("worker", "worker:2"), **watch).outcome == outcome
    assert shop.images == {"web": web, "worker": "worker:2"}


def test_the_timeout_stops_no_task(shop: Shop) -> None:
    rollout = shop.deploy(service("web", "starting"), service("worker", "worker:2"))
    assert (rollout.outcome, rollout.failure) == ("failed", "timed out")
    active = {task.spec.container.image for task in shop.state.tasks if task.is_active}
    assert active == {"starting", "worker:2"}


def test_a_failed_first_deployment_stays_and_so_does_an_attempt_to_cure_it() -> None:
    shop = Shop()
    assert shop.deploy(service("web", "crashing"), service("db", "db:1")).outcome == "failed"
    assert shop.deploy(service("web", "web:1"), service("db", "crashing")).outcome == "failed"
    assert shop.images == {"web": "web:1", "db": "crashing"}


def test_an_atomic_deployment_does_not_remove_an_undecided_first_one() -> None:
    shop = Shop()
    shop.send(service("web", "web:1"))
    assert shop.deploy(service("web", "missing"), on_failure="atomic").outcome == "back"
    assert shop.serving == {"web": "web:1"}


def test_a_service_that_failed_before_does_not_hide_the_failure_of_the_release(shop: Shop) -> None:
    shop.deploy(service("old", "missing"), on_failure="stay")
    assert shop.deploy(service("web", "web:2")).culprits == ("old",)
    assert shop.deploy(service("web", "crashing")).outcome == "back"
    assert shop.serving == {"web": "web:2", "worker": "worker:1"}


def test_a_service_outside_the_files_fails_no_deployment(shop: Shop) -> None:
    shop.deploy(service("old", "missing"), on_failure="stay")
    assert shop.deploy(service("web", "web:2"), services=("web", "x" * 999)).state == "held"
    assert shop.rollout.services == ("web",)


def test_a_change_by_hand_in_the_meantime_is_not_undone(shop: Shop) -> None:
    shop.send(service("web", "crashing"))
    shop.change_image(shop.state.service_by_name("worker").id, "worker:by-hand")
    assert shop.outcome().outcome == "failed"
    assert shop.images["worker"] == "worker:by-hand"


def test_a_rollback_that_fails_blocks_no_deployment(shop: Shop) -> None:
    shop.behaviours = {**IMAGES, "web:1": Behaviour(is_missing=True)}
    assert shop.deploy(service("web", "crashing")).outcome == "stuck"
    assert shop.deploy(service("web", "web:3")).state == "held"
    assert shop.serving["web"] == "web:3"


def test_surplus_services_go_only_after_a_success(shop: Shop) -> None:
    shop.deploy(service("web", "crashing"), prune_services=("worker",))
    assert "worker" in shop.serving
    shop.deploy(service("web", "web:2"), prune_services=("worker",))
    assert shop.images == {"web": "web:2"}


# -- jobs ------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", JOBS)
@pytest.mark.parametrize(
    ("db", "job", "web", "runs"),
    [
        ("db:1", "migrate:2", "crashing", ["migrate:2"]),
        ("db:1", "missing", "web:2", []),
        ("crashing", "migrate:2", "web:2", []),
    ],
    ids=["after the job", "the job", "before the job"],
)
def test_the_return_runs_no_job(kind: str, db: str, job: str, web: str, runs: list[str]) -> None:
    def release(db: str, job: str, web: str) -> list[ServiceSpec]:
        migrate = service("migrate", job, after="db", **JOBS[kind])
        return [service("db", db), migrate, service("web", web, after="migrate")]

    shop = Shop()
    assert shop.deploy(*release("db:1", "migrate:1", "web:1")).state == "held"
    shop.started.clear()
    assert shop.deploy(*release(db, job, web)).outcome == "back"
    shop.run_for(600)
    assert [image for image in shop.started if image.startswith("migrate")] == runs
    assert shop.images["migrate"] == "migrate:1"
    assert shop.serving == {"db": "db:1", "web": "web:1"}
    migrate = shop.state.service_by_name("migrate")
    assert condition_of(shop.state, migrate, shop.now).phase == "completed"

    shop.started.clear()
    assert shop.deploy(*release("db:1", "migrate:2", "web:2")).state == "held"
    assert shop.started.count("migrate:2") == 1


@pytest.mark.parametrize("kind", JOBS)
def test_the_return_interrupts_no_job(shop: Shop, kind: str) -> None:
    shop.deploy(service("migrate", "migrate:1", **JOBS[kind]))
    rollout = shop.deploy(
        service("migrate", "migrate:long", **JOBS[kind]), service("web", "crashing")
    )
    assert rollout.outcome == "back"
    shop.run_for(60)
    [task] = [one for one in shop.state.tasks if one.spec.container.image == "migrate:long"]
    assert task.status.state is TaskState.COMPLETE


def test_a_server_that_is_never_restarted_is_no_job(shop: Shop) -> None:
    never = RestartPolicy(condition="none")
    shop.deploy(service("web", "web:1", restart=never))
    assert shop.deploy(service("web", "crashing", restart=never)).outcome == "back"
    assert shop.serving["web"] == "web:1"


# -- data ------------------------------------------------------------------------------------


@pytest.fixture
def with_db(shop: Shop) -> Shop:
    assert shop.deploy(service("db", "db:1", volume="data")).state == "held"
    return shop


@pytest.mark.parametrize("image", ["db:2", "starting"])
def test_a_database_stays_on_an_image_that_has_used_its_files(with_db: Shop, image: str) -> None:
    rollout = with_db.deploy(service("db", image, volume="data"), service("added", "crashing"))
    assert (rollout.outcome, rollout.kept) == ("back", ("db",))
    assert with_db.images == {"db": image, "web": "web:1", "worker": "worker:1"}
    assert "db stays at revision 3" in describe_end(rollout_json(rollout))


def test_a_worker_with_data_returns_although_it_crashes_later_than_its_site(shop: Shop) -> None:
    shop.behaviours = {**IMAGES, "worker:2": Behaviour(crash_after_s=3)}
    shop.deploy(service("worker", "worker:1", volume="uploads"))
    rollout = shop.deploy(
        service("web", "crashing"), service("worker", "worker:2", volume="uploads")
    )
    assert (rollout.outcome, rollout.kept) == ("back", ())
    assert shop.serving == {"web": "web:1", "worker": "worker:1"}


def test_a_database_stays_that_has_served_after_a_crash(with_db: Shop) -> None:
    with_db.behaviours = {
        **IMAGES,
        "db:2": Behaviour(crash_after_s=1),
        "slow:2": Behaviour(prepare_s=20, crash_after_s=1),
    }
    goes_on = UpdateConfig(max_failure_ratio=1.0)
    with_db.send(service("db", "db:2", volume="data", update=goes_on), service("web", "slow:2"))
    with_db.run_for(3)
    del with_db.behaviours["db:2"]
    assert with_db.outcome().kept == ("db",)


def test_a_database_that_refuses_its_files_returns(with_db: Shop) -> None:
    rollout = with_db.deploy(service("db", "crashing", volume="data"))
    assert (rollout.outcome, rollout.kept) == ("back", ())
    assert with_db.serving["db"] == "db:1"


def test_a_database_returns_from_other_settings_of_its_image(with_db: Shop) -> None:
    changed = service("db", "db:1", volume="data", force_update=1)
    assert with_db.deploy(changed, service("added", "crashing")).kept == ()
    assert with_db.state.service_by_name("db").spec.task_template.force_update == 0


def test_a_database_that_fails_after_it_has_served_stays_and_the_rest_returns(
    with_db: Shop,
) -> None:
    release = service("db", "late", volume="data"), service("web", "starting")
    rollout = with_db.deploy(*release)
    assert (rollout.outcome, rollout.kept) == ("failed", ("db",))
    with_db.run_for(20)
    assert (with_db.images["db"], with_db.serving["web"]) == ("late", "web:1")


def test_a_renamed_database_stays_the_only_writer_of_its_files(with_db: Shop) -> None:
    release = service("postgres", "db:2", volume="data"), service("added", "crashing")
    assert with_db.deploy(*release, remove=("db",)).kept == ("postgres",)
    assert with_db.images == {"postgres": "db:2", "web": "web:1", "worker": "worker:1"}


def test_atomic_returns_a_database_too(with_db: Shop) -> None:
    release = service("db", "db:2", volume="data"), service("added", "crashing")
    assert with_db.deploy(*release, on_failure="atomic").outcome == "back"
    assert with_db.serving["db"] == "db:1"


# -- domains and releases --------------------------------------------------------------------


@pytest.mark.parametrize("is_deployment", [True, False])
def test_the_leader_applies_the_failure_action_to_a_silent_domain(
    shop: Shop, *, is_deployment: bool
) -> None:
    update = UpdateConfig(failure_action="rollback")
    shop.deploy(service("web", "web:1", port=80, update=update))
    shop.report_ports(open_ports=(80,))
    deaf = service("web", "starting", port=80, update=update)

    def update_alone(tx: Transaction) -> None:
        web = tx.state.service_by_name("web")
        update_service(tx, web.id, web.meta.version, deaf)
        watch_update(tx, tx.state.service(web.id), TIMEOUT_S * SECOND_NS)

    shop.send(deaf) if is_deployment else shop.change(update_alone)
    shop.run_for(5)
    [new] = [task for task in shop.state.tasks if task.spec.container.image == "starting"]
    shop.put(replace(new, status=replace(new.status, closed_ports=(80,))))
    rollout = shop.outcome()
    assert (rollout.outcome, rollout.failure) == ("back", "timed out")
    assert shop.images["web"] == shop.serving["web"] == "web:1"


def test_only_an_atomic_deployment_is_watched_beside_a_manager_of_0_7(shop: Shop) -> None:
    shop.put(
        replace(
            make_node("old", version="0.7.0", role="manager"),
            manager_status=ManagerStatus(raft_id=1, addr="old:2377"),
        )
    )
    shop.send(service("web", "web:2"))
    assert shop.rollout is None, "that manager would roll it back as an atomic one"
    shop.send(service("web", "web:3"), on_failure="atomic")
    assert shop.rollout.is_pending


# -- the rollback that a failure advises -----------------------------------------------------


@pytest.mark.parametrize(
    ("images", "revision"),
    [
        (["starting"], 1),
        (["web:2", "crashing"], 2),
        (["crashing", "crashing:2"], 1),
        (["web:2"], 0),
    ],
)
def test_the_way_back_passes_over_failed_revisions(
    shop: Shop, images: list[str], revision: int
) -> None:
    for image in images:
        shop.deploy(service("web", image), on_failure="stay")
    assert way_back(shop.state, "shop") == WayBack(revision)


@pytest.mark.parametrize("is_automatic", [True, False])
def test_it_passes_over_a_revision_that_fails_when_it_returns(
    shop: Shop, *, is_automatic: bool
) -> None:
    shop.deploy(service("web", "web:2"))
    shop.behaviours = {**IMAGES, "web:2": Behaviour(is_missing=True)}
    shop.deploy(service("web", "crashing"), on_failure="return" if is_automatic else "stay")
    if not is_automatic:
        shop.change(lambda tx: roll_back_stack(tx, "shop", 2, shop.new_id, author="", lease=""))
        shop.run_for(20)
    assert way_back(shop.state, "shop") == WayBack(1)


def test_it_is_the_newest_revision_after_an_update_by_hand(shop: Shop) -> None:
    shop.deploy(service("web", "web:2"))
    shop.change_image(shop.state.service_by_name("web").id, "crashing")
    shop.run_for(20)
    assert way_back(shop.state, "shop") == WayBack(2)


def test_it_takes_no_database_back_that_has_stayed_for_its_data(with_db: Shop) -> None:
    with_db.deploy(service("db", "late", volume="data"), service("web", "starting"))
    assert way_back(with_db.state, "shop") == WayBack()


@pytest.mark.parametrize(
    ("command", "way"), [(("cat",), WayBack(services=("web",))), ((), WayBack(2))]
)
def test_it_takes_no_database_back_that_may_have_read_a_dump(
    shop: Shop, command: tuple[str, ...], way: WayBack
) -> None:
    def database(image: str) -> ServiceSpec:
        spec = service("db", image, volume="data")
        policy = BackupPolicy(backups=1, dump=command, restore=command)
        [mount] = spec.task_template.container.mounts
        mounts = (replace(mount, volume_options=VolumeOptions(labels=policy.labels())),)
        container = replace(spec.task_template.container, mounts=mounts)
        return replace(spec, task_template=replace(spec.task_template, container_spec=container))

    shop.deploy(database("db:15"))
    shop.deploy(database("db:17"), service("web", "crashing"), on_failure="stay")
    assert way_back(shop.state, "shop") == way

"""Which backup a rollback with data returns to, after retries, rollbacks and removals."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.leases import take_lease
from cluster.commands.deployments.rollbacks import known_revisions, roll_back_stack
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.commands.services import drop_services
from cluster.commands.stack_revisions import archive_if_empty, record_revision
from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import data_rollbacks, deployments, pins, rollback_stops
from cluster.features.backups.rules.retention import DAY_NS
from cluster.model.services.container import FileTarget, SecretReference
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.services.timetable import Timetable
from cluster.model.stack import KEPT_REVISIONS
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.backup_pin import RESTING_PREFIX, BackupPin, DataRollback, Occasion
from cluster.store.backup_pins import data_rollback_of, pins_in
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import INTERIM_STOP_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import counting_ids, make_cluster, make_node, make_service, make_state
from tools.support.builders import make_task as task_of


class Shop:
    """A stack with one service, whose deployments begin with a backup."""

    def __init__(self) -> None:
        self.state = make_state(make_cluster(), make_node("a"))
        self.now = Timestamp(DAY_NS)
        self.new_id = counting_ids()
        self.set_image("good", TaskState.RUNNING)

    def write(self, work: Callable[[Transaction], Any]) -> None:
        self.now = Timestamp(self.now + SECOND_NS)
        tx = Transaction(self.state, self.now)
        work(tx)
        self.state = tx.state

    def set_image(self, image: str, outcome: TaskState) -> None:
        service = make_service("shop_web", image=image, labels={NAMESPACE_LABEL: "shop"})

        def work(tx: Transaction) -> None:
            for task in list(tx.state.tasks):
                tx.delete(task)
            if present := tx.state.service(service.id):
                tx.update(replace(present, spec=service.spec))
            else:
                tx.create(service)
            tx.create(task_of(self.new_id(), service, node="a", state=outcome))
            record_revision(tx, "shop", self.new_id, message="", author="")

        self.write(work)

    def back_up(self, occasion: Occasion | None = None, pin_id: str = "") -> None:
        occasion = occasion or ("retry" if deployments.is_retry(self.state, "shop") else "deploy")
        pin_id = pin_id or self.new_id()
        pin = BackupPin(
            id=pin_id, occasion=occasion, made_at=self.now, until=self.now, stack="shop"
        )
        revision = known_revisions(self.state, "shop")[-1]
        self.write(lambda tx: pins.pin_volumes(tx, pin, ["shop_data"], self.now))
        self.write(lambda tx: pins.complete_pin(tx, pin.id, revision.id))

    def deploy(self, image: str, outcome: TaskState = TaskState.RUNNING) -> None:
        self.back_up()
        self.set_image(image, outcome)

    def roll_back(self, number: int) -> None:
        self.write(lambda tx: roll_back_stack(tx, "shop", number, self.new_id, author="", lease=""))

    def set_task(self, outcome: TaskState) -> None:
        """Replace the task of the service by one that reaches a state now."""

        def work(tx: Transaction) -> None:
            [service] = tx.state.services
            [task] = tx.state.tasks
            tx.delete(task)
            at = tx.now / SECOND_NS
            tx.create(task_of(self.new_id(), service, node="a", state=outcome, at=at))

        self.write(work)

    def scale(self, replicas: int, *labels: str) -> None:
        def work(tx: Transaction) -> None:
            [service] = tx.state.services
            all_labels = {NAMESPACE_LABEL: "shop", **dict.fromkeys(labels, "true")}
            mode = make_service("shop_web", replicas=replicas).spec.mode
            spec = replace(service.spec, mode=mode, labels=all_labels)
            changed = replace(service, spec=spec, previous_spec=service.spec)
            tx.update(replace(changed, spec_version=service.spec_version + 1))

        self.write(work)

    def pass_time(self, duration_ns: int) -> None:
        """Let time pass, and record what the leader then finds."""
        self.now = Timestamp(self.now + duration_ns)
        for pin in deployments.newly_succeeded(self.state, self.now):
            self.write(partial(pins.note_success, pin_id=pin.id))

    def put_other(self, image: str, replicas: int = 1, timetable: Timetable | None = None) -> None:
        """Deploy a second service, which has no task."""
        labels = {NAMESPACE_LABEL: "shop"}
        other = make_service("shop_other", image=image, replicas=replicas, labels=labels)

        def work(tx: Transaction) -> None:
            store = tx.update if tx.state.service(other.id) else tx.create
            store(replace(other, timetable=timetable))
            record_revision(tx, "shop", self.new_id, message="", author="")

        self.write(work)

    def interrupt_rollback(self, *, has_undo: bool = True) -> None:
        """Deploy a release, and store what a client left that had stopped it for a rollback."""
        self.deploy("new")
        self._store_rollback(
            DataRollback(left_revision=2, pin_id=self.target().pin.id, undo_pin_id="undo")
        )
        self.scale(0, INTERIM_STOP_LABEL)
        if has_undo:
            self.back_up("rollback", "undo")

    def restore_partly(self) -> None:
        """Store that the interrupted rollback had begun to replace the data."""
        begun = data_rollback_of(self.state, "shop")
        [service] = self.state.services
        self._store_rollback(replace(begun, restore_version=service.spec_version))
        self.write(partial(pins.note_success, pin_id="undo"))

    def _store_rollback(self, begun: DataRollback) -> None:
        stack = replace(self.state.stack_by_name("shop"), data_rollback=begun)
        self.write(lambda tx: tx.update(stack))

    def take_over(self) -> None:
        """Begin a rollback to revision 1, as the leader does."""

        def work(tx: Transaction) -> None:
            left = data_rollbacks.revision_to_leave(tx, "shop", self.new_id)
            data_rollbacks.begin_on_leader(tx, left, self.target(1), self.new_id)
            rollback_stops.stop_next(tx, "shop")

        self.write(work)

    def findings(self) -> list[str]:
        return [one.text for one in data_rollbacks.interrupted_findings(self.state, self.now)]

    def has_succeeded(self) -> bool:
        return pins_in(self.state)[-1].has_succeeded

    def target(self, number: int = 0) -> data_rollbacks.Target:
        return data_rollbacks.choose_target(self.state, "shop", number, self.now)


@pytest.fixture
def shop() -> Shop:
    return Shop()


@pytest.mark.parametrize("retry", ["another image", "the same revision", "after a rollback"])
def test_no_number_of_retries_pushes_out_the_first_backup_or_its_revision(
    shop: Shop, retry: str
) -> None:
    shop.deploy("bad", TaskState.FAILED)
    first = shop.target()
    for number in range(2 * KEPT_REVISIONS):
        if retry == "after a rollback":
            shop.set_image("good", TaskState.RUNNING)
        shop.deploy("bad" if retry == "the same revision" else f"bad{number}", TaskState.FAILED)
    shop.deploy("fixed")
    assert shop.target() == first
    assert first.revision.number == 1
    assert len(pins_in(shop.state)) <= 3


def test_the_last_three_releases_keep_their_backups(shop: Shop) -> None:
    for number in range(5):
        shop.deploy(f"release{number}")
    assert [shop.target(number).revision.number for number in (0, 3, 4)] == [5, 3, 4]
    with pytest.raises(NotFound, match="revision 2 of stack shop has no backup"):
        shop.target(2)


@pytest.mark.parametrize("failed_attempts", [0, 1])
def test_a_later_failure_of_a_service_makes_the_next_release_no_retry(
    shop: Shop, failed_attempts: int
) -> None:
    for _ in range(failed_attempts):
        shop.deploy("bad", TaskState.FAILED)
    shop.deploy("morning")
    morning = shop.state.revisions_of("shop")[-1]
    shop.pass_time(deployments.STEADY_NS)
    shop.set_task(TaskState.FAILED)
    shop.deploy("evening", TaskState.FAILED)
    shop.deploy("fixed")
    assert shop.target().revision == morning


@pytest.mark.parametrize("course", ["fails", "restarts", "is stopped", "runs briefly"])
def test_a_release_that_has_not_run_steadily_is_retried(shop: Shop, course: str) -> None:
    shop.deploy("bad", TaskState.FAILED if course == "fails" else TaskState.RUNNING)
    if course == "restarts":
        shop.now = Timestamp(shop.now + deployments.STEADY_NS)
        shop.set_task(TaskState.RUNNING)
    if course == "is stopped":
        shop.scale(0)
    shop.pass_time(deployments.STEADY_NS if course in ("fails", "is stopped") else SECOND_NS)
    shop.scale(1)
    shop.set_task(TaskState.FAILED)
    shop.deploy("fixed")
    assert shop.target().revision.number == 1


def test_a_cron_run_during_the_backup_is_no_successful_release(shop: Shop) -> None:
    shop.put_other("cron", timetable=Timetable())
    good = shop.state.revisions_of("shop")[-1]
    shop.back_up()
    shop.put_other("cron", timetable=Timetable(handled_until=shop.now))
    shop.pass_time(deployments.STEADY_NS)
    assert not shop.has_succeeded()
    shop.set_image("bad", TaskState.FAILED)
    shop.deploy("still bad", TaskState.FAILED)
    assert shop.target().revision == good


def test_a_release_of_only_a_cron_service_does_not_succeed_at_once(shop: Shop) -> None:
    shop.put_other("cron", timetable=Timetable())
    shop.back_up()
    shop.put_other("cron:2", timetable=Timetable())
    shop.pass_time(SECOND_NS)
    assert not shop.has_succeeded()
    shop.pass_time(deployments.STEADY_NS)
    assert shop.has_succeeded()


def test_a_service_that_is_deployed_without_replicas_prevents_no_success(shop: Shop) -> None:
    shop.put_other("good", replicas=0)
    shop.back_up()
    shop.put_other("morning", replicas=0)
    shop.set_image("morning", TaskState.RUNNING)
    shop.pass_time(deployments.STEADY_NS)
    assert shop.has_succeeded()


@pytest.mark.parametrize("way", ["a plain rollback", "a deployment"])
def test_a_rollback_that_was_given_up_does_not_count_as_done(shop: Shop, way: str) -> None:
    shop.interrupt_rollback()
    assert shop.findings()
    if way == "a plain rollback":
        shop.roll_back(2)
    else:
        shop.set_image("good", TaskState.RUNNING)
    assert not shop.findings()
    assert data_rollback_of(shop.state, "shop") is None
    assert shop.target().revision.number == 1
    assert shop.target(2).pin.occasion == "rollback", "its backup can still be named"


def test_a_rollback_is_no_finding_while_a_client_holds_the_lease(shop: Shop) -> None:
    shop.interrupt_rollback()
    lock = partial(take_lease, name="shop", holder="", token="", seconds=60, new_id=shop.new_id)
    shop.write(lock)
    assert not shop.findings()
    shop.pass_time(60 * SECOND_NS)
    assert shop.findings()


@pytest.mark.parametrize(
    ("has_undo", "is_started", "expected"),
    [(True, False, "made"), (False, False, "impossible"), (True, True, "needed")],
)
def test_partly_restored_data_is_backed_up_only_if_services_have_run_on_it(
    shop: Shop, has_undo: bool, is_started: bool, expected: str
) -> None:
    shop.interrupt_rollback(has_undo=has_undo)
    shop.restore_partly()
    if is_started:
        shop.scale(1)
    assert data_rollbacks.undo_state(shop.state, "shop", shop.target()) == expected


@pytest.mark.parametrize("is_begun_again", [False, True])
def test_a_start_on_partly_restored_data_leaves_the_decision_to_the_user(
    shop: Shop, is_begun_again: bool
) -> None:
    shop.interrupt_rollback()
    shop.restore_partly()
    shop.scale(2)  # no revision may record that, as a new one would end the rollback's record
    if is_begun_again:
        shop.take_over()
        shop.write(partial(rollback_stops.give_up, name="shop"))
    shop.pass_time(20 * DAY_NS)
    [finding] = shop.findings()
    assert "partly restored" in finding
    with pytest.raises(FailedPrecondition, match="`stack rollback shop 1 --with-data` gives up"):
        shop.target()
    assert shop.target(1).pin.occasion == "deploy"
    shop.roll_back(2)
    assert not shop.findings()


def test_the_backup_of_a_deployment_that_was_never_sent_gives_way(shop: Shop) -> None:
    shop.back_up(pin_id="unused")
    shop.back_up(pin_id="used")
    assert [pin.id for pin in pins_in(shop.state)] == ["used"]


def test_attempts_that_are_days_apart_need_a_revision(shop: Shop) -> None:
    shop.deploy("bad", TaskState.FAILED)
    shop.now = Timestamp(shop.now + 2 * DAY_NS)
    shop.deploy("fixed")
    with pytest.raises(FailedPrecondition, match=r"shop 1 --with-data.*shop 2 --with-data"):
        shop.target()
    assert shop.target(1).pin.occasion == "deploy"


def test_a_backup_from_long_before_the_last_deployment_needs_its_revision(shop: Shop) -> None:
    shop.deploy("new")
    shop.now = Timestamp(shop.now + 25 * DAY_NS)
    shop.set_image("without a backup", TaskState.FAILED)
    with pytest.raises(FailedPrecondition, match="name a revision"):
        shop.target()


def test_a_second_attempt_of_a_rollback_keeps_the_backup_of_the_first(shop: Shop) -> None:
    shop.back_up("rollback", "first")
    shop.back_up("rollback", "second")
    assert [pin.id for pin in pins_in(shop.state)] == ["first", "second"]


def test_a_new_stack_of_the_same_name_gets_no_data_of_the_removed_one(shop: Shop) -> None:
    def remove(tx: Transaction) -> None:
        drop_services(tx, list(tx.state.services))
        archive_if_empty(tx, "shop")

    shop.deploy("new")
    shop.write(remove)
    with pytest.raises(FailedPrecondition, match="was removed"):
        shop.target()
    shop.roll_back(0)
    assert shop.target().revision.number == 1
    shop.back_up("rollback", RESTING_PREFIX + "earlier")
    shop.write(remove)
    shop.set_image("good", TaskState.RUNNING)
    with pytest.raises(NotFound, match="revision 1 of stack shop has no backup"):
        shop.target(1)


@pytest.mark.parametrize("password", [b"old", b"new"])
def test_a_stack_that_began_with_a_backup_of_a_removed_one_can_return_to_its_secrets(
    shop: Shop, password: bytes
) -> None:
    def deploy(tx: Transaction, image: str, data: bytes) -> None:
        labels = {NAMESPACE_LABEL: "shop"}
        spec = make_service("shop_db", image=image, labels=labels).spec
        used = SecretReference(secret_name="shop_key", file=FileTarget(name="key"))
        container = replace(spec.task_template.container, secrets=(used,))
        spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
        secret = SecretSpec(name="shop_key", labels=labels, data=data)
        wanted = Deployment(services=(WantedService(spec=spec),), secrets=(secret,))
        deploy_stack(tx, "shop", wanted, shop.new_id)

    def remove(tx: Transaction) -> None:
        drop_services(tx, list(tx.state.services))
        archive_if_empty(tx, "shop")
        tx.delete(*tx.state.secrets)

    shop.write(partial(deploy, image="first", data=b"old"))
    shop.write(remove)
    shop.back_up("deploy", RESTING_PREFIX + "pin")
    shop.write(partial(deploy, image="second", data=password))
    shop.roll_back(shop.target().revision.number)
    container = shop.state.service_by_name("shop_db").spec.task_template.container
    assert container.image == "first"
    assert shop.state.secret(container.secrets[0].secret_id).spec.data == b"old"


def test_an_unfinished_rollback_keeps_its_backups_and_records_no_stopped_state(shop: Shop) -> None:
    def stop(tx: Transaction) -> None:
        [service] = tx.state.services
        stopped = make_service("shop_web", replicas=0).spec.mode
        spec = replace(service.spec, mode=stopped, labels={NAMESPACE_LABEL: "shop"})
        tx.update(replace(service, spec=spec, spec_version=tx.revision))

    shop.interrupt_rollback()
    target = shop.target()
    shop.write(stop)
    assert data_rollbacks.undo_state(shop.state, "shop", target) == "needed", "nothing is restored"
    shop.restore_partly()
    assert shop.target() == target
    assert data_rollbacks.undo_state(shop.state, "shop", target) == "made"
    removal = Deployment(giving_way=("shop_web",))
    with pytest.raises(FailedPrecondition, match="an unfinished rollback"):
        shop.write(lambda tx: deploy_stack(tx, "shop", removal, shop.new_id))
    later = Timestamp(shop.now + 100 * DAY_NS)
    assert not pins.expired_pins(shop.state, later)
    assert list(data_rollbacks.interrupted_findings(shop.state, later))

    shop.roll_back(1)
    assert [one.number for one in shop.state.revisions_of("shop")] == [1, 2, 3]
    assert not list(data_rollbacks.interrupted_findings(shop.state, later))
    assert len(pins.expired_pins(shop.state, later)) == 2
    with pytest.raises(FailedPrecondition, match="`stack rollback shop 2 --with-data` undoes"):
        shop.target()


@pytest.mark.with_features
@pytest.mark.parametrize(
    ("method", "path", "volume"),
    [
        ("POST", "/stacks/shop/backups", "blog_data"),
        ("POST", "/stacks/blog/backups", "shop_data"),
        ("GET", "/stacks/blog/backups", ""),
        ("GET", "/stacks/blog/data-rollback", ""),
        ("POST", "/stacks/blog/data-rollback/job", ""),
    ],
)
async def test_a_token_reaches_no_backup_of_another_stack(
    tmp_path: Path, method: str, path: str, volume: str
) -> None:
    async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path) as api:
        _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
        api.token = made["Token"]
        status, said = await api(method, path, {"Volumes": [volume]} if volume else None)
    assert status == 403
    assert "may only deploy shop" in said["message"]


def test_a_release_without_a_backup_is_passed_over_only_on_request(shop: Shop) -> None:
    shop.deploy("second")
    shop.set_image("third", TaskState.RUNNING)
    with pytest.raises(
        FailedPrecondition, match=r"after revision 2 without a backup.*shop 1 --with"
    ):
        shop.target()
    assert shop.target(1).revision.number == 1

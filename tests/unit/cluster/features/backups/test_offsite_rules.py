"""What may be a destination, which snapshot is taken, and what a restored cluster does."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules import offsite_choice, offsite_jobs
from cluster.features.backups.rules.groups import desired_backups
from cluster.features.backups.rules.health import offsite_statuses
from cluster.locality.homes import homes_of, report_volumes, set_home, use_volume
from cluster.model.nodes.node import Node
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.services.timetable import Timetable
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    Destination,
    Offsite,
    OffsiteSnapshot,
    Saved,
)
from cluster.model.volumes.volume import BackupPause, NodeVolume, VolumeBackup, VolumeHome
from cluster.orchestrator.restored_state import begin_restored
from cluster.rules.storage import backup_problems
from cluster.store.migrations import migrate
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from tools.support.builders import (
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task,
    seconds,
)

PASSWORD = "a password of some length"
S3 = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "hush"}
SSH = {"SSH_KEY": "hush", "SSH_KNOWN_HOSTS": "host"}
THERE = Destination(url="/backup", password=PASSWORD)
SETTING = Offsite(destination=THERE, key="hush", line=seconds(1), keep={})


def cluster_with_volume(now_s: float, saved: Saved) -> Transaction:
    options = VolumeOptions(labels=BackupPolicy(offsite=True, every_s=60).labels())
    mount = Mount(type="volume", source="data", target="/data", volume_options=options)
    service, node = make_service("db"), replace(make_node("n1"), volumes=())
    container = ContainerSpec(image="db", mounts=(mount,))
    template = replace(service.spec.task_template, container_spec=container)
    service = replace(service, spec=replace(service.spec, task_template=template))
    cluster = replace(
        make_cluster(),
        offsite=replace(SETTING, saved={"data": saved}),
        volume_homes={"data": VolumeHome(node_id=node.id, node_name=node.hostname)},
    )
    return Transaction(make_state(cluster, node, service), seconds(now_s))


@pytest.mark.parametrize(
    ("url", "credentials"),
    [
        ("/mnt/backup", {}),
        ("s3:https://s3.example.com/bucket/shop", S3),
        ("s3:http://[fd00::1]:9000/bucket", {**S3, "AWS_DEFAULT_REGION": "eu"}),
        ("sftp:me@example.com:/srv/backup", SSH),
        ("sftp://me@example.com:2222//srv/backup", SSH),
    ],
)
def test_three_kinds_of_destinations_are_accepted(url: str, credentials: dict[str, str]) -> None:
    rules.check_destination(replace(THERE, url=url, credentials=credentials), {"daily": 7})


@pytest.mark.parametrize(
    "wrong",
    [
        replace(THERE, url="backup"),
        replace(THERE, url="rclone:remote:path"),
        replace(THERE, url="s3:https://id:hush@example.com/bucket", credentials=S3),
        replace(THERE, url="s3:https://example.com/bucket"),
        replace(THERE, url="sftp:-oProxyCommand=x@host:/a", credentials=SSH),
        replace(THERE, url="sftp:me@host:/a", credentials={"SSH_KEY": "hush"}),
        replace(THERE, credentials={"RESTIC_PASSWORD_COMMAND": "hush"}),
        replace(THERE, url="s3:https://example.com/b", credentials={**S3, "PROXY": "me:hush@p"}),
        replace(THERE, password="hush"),
    ],
)
def test_other_destinations_are_refused_without_showing_a_secret(wrong: Destination) -> None:
    with pytest.raises(InvalidArgument) as refusal:
        rules.check_destination(wrong, {})
    assert "hush" not in str(refusal.value)


def test_a_node_gets_a_password_for_one_volume_and_no_name_leads_to_the_backup() -> None:
    passwords = {SETTING.for_node(name).password for name in ("a", "b")}
    assert len(passwords - {PASSWORD, SETTING.key}) == 2
    assert "hush" not in repr(SETTING)
    assert PASSWORD not in repr(SETTING)
    with pytest.raises(InvalidArgument):
        SETTING.for_node("../cluster")


def test_volumes_come_back_at_the_newest_moment_that_all_have() -> None:
    a1, a2, b1 = (OffsiteSnapshot(id=one, at=Timestamp(int(one[1]))) for one in ("a1", "a2", "b1"))
    assert offsite_choice.choose({"a": [a1, a2], "b": [b1]}, "") == {"a": a1, "b": b1}
    assert offsite_choice.choose({"a": [a1, a2]}, "") == {"a": a2}
    for wanted in ("a2", "a", "c"):
        with pytest.raises(NotFound):
            offsite_choice.choose({"a": [a1, a2], "b": [b1]}, wanted)


@pytest.mark.parametrize(
    ("now_s", "error", "is_due"),
    [(159, "", False), (160, "", True), (99, "", True), (101, "x", True)],
)
def test_a_volume_is_saved_when_its_time_is_up(now_s: int, error: str, *, is_due: bool) -> None:
    tx = cluster_with_volume(now_s, Saved(at=seconds(100), error=error))
    assert bool(list(offsite_jobs.due_groups(tx.state, tx.now))) == is_due


@pytest.mark.parametrize("source", [None, THERE])
def test_a_restored_cluster_writes_nothing_until_it_begins_a_line(
    source: Destination | None,
) -> None:
    tx = cluster_with_volume(9000, Saved())
    rules.after_restore(tx, source)
    assert not list(offsite_jobs.due_groups(tx.state, tx.now))
    assert not offsite_jobs.is_backup_due(tx.state, tx.now)
    with pytest.raises(FailedPrecondition, match="paused"):
        rules.the_offsite(tx.state, writes=True)
    rules.resume(tx)
    assert rules.the_offsite(tx.state, writes=True).line == tx.now
    assert bool(list(offsite_jobs.due_groups(tx.state, tx.now))) == (source is None)


def test_a_scheduled_job_on_the_volume_of_a_server_is_neither_dumped_nor_verified() -> None:
    tx = cluster_with_volume(9000, Saved())
    [server], job = tx.state.services, make_service("a-cleanup")
    spec = replace(job.spec, task_template=server.spec.task_template)
    tx.create(replace(job, spec=spec, timetable=Timetable()))
    assert desired_backups(tx.state)["data"].service.id == server.id


def test_a_volume_of_a_slot_is_refused_for_a_job_whose_first_slot_no_backup_would_find() -> None:
    options = VolumeOptions(labels=BackupPolicy(offsite=True).labels())
    mount = Mount(type="volume", source="data{{.Task.Slot}}", target="/d", volume_options=options)
    spec = make_service("db").spec
    container = ContainerSpec(image="db", mounts=(mount,))
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    assert not list(backup_problems(spec))
    [problem] = backup_problems(replace(spec, labels={"swarm.cronjob.enable": "true"}))
    assert "no fixed slot" in problem.text


def test_only_a_user_lets_a_volume_of_the_same_name_stand_for_an_awaited_one() -> None:
    tx = cluster_with_volume(9000, Saved())
    rules.after_restore(tx, THERE)
    [node] = tx.state.nodes
    report_volumes(tx, node, [NodeVolume(name="data")])
    assert offsite_jobs.awaited(tx.state) == [("data",)]
    use_volume(tx, "data", node)
    assert not offsite_jobs.awaited(tx.state)
    assert homes_of(tx.state)["data"].node_id == node.id


@pytest.mark.parametrize(
    ("now_s", "error", "trouble"),
    [
        (280, "", ""),
        (281, "", "no recent off-site"),
        (101, "it is full", "not backed up off-site last"),
    ],
)
def test_a_failure_is_said_at_once_and_an_old_backup_after_two_more_were_due(
    now_s: int, error: str, trouble: str
) -> None:
    tx = cluster_with_volume(now_s, Saved(at=seconds(100), error=error))
    [found] = (one for one in offsite_statuses(tx.state, tx.now) if one.name == "data")
    assert trouble in found.trouble
    assert bool(found.trouble) == bool(trouble)


@pytest.mark.parametrize(("saved_s", "is_due"), [(0, False), (900, False), (100, True)])
def test_a_service_that_starts_is_not_paused_unless_its_backup_is_overdue(
    saved_s: int, *, is_due: bool
) -> None:
    tx = cluster_with_volume(1000, Saved(at=seconds(saved_s)))
    [service] = tx.state.services
    tx.create(make_task("t1", service, node="n1", state=TaskState.STARTING))
    assert bool(list(offsite_jobs.due_groups(tx.state, tx.now))) == is_due


def test_the_cluster_is_backed_up_again_when_data_gets_another_node() -> None:
    tx = cluster_with_volume(1000, Saved())
    rules.note(tx, THERE.url, CLUSTER, at=seconds(900))
    saved = offsite_jobs.places_of(tx.state)
    assert not offsite_jobs.is_backup_due(tx.state, tx.now, saved)
    use_volume(tx, "data", make_node("n2"))
    assert offsite_jobs.is_backup_due(tx.state, tx.now, saved)


def test_workers_get_time_to_return_before_a_snapshot_takes_the_place_of_their_data() -> None:
    def is_fetched(after_s: int) -> bool:
        return bool(offsite_jobs.due_jobs(tx.state, {}, set(), seconds(1000 + after_s), 0))

    tx = cluster_with_volume(1000, Saved())
    begin_restored(tx)
    rules.after_restore(tx, THERE)
    tx.create(replace(make_node("new"), volumes=()))
    assert (is_fetched(14), is_fetched(15)) == (False, True)


def test_a_job_waits_while_its_volume_is_busy_and_longer_after_each_failure() -> None:
    def due(retry: offsite_jobs.Retry, now_s: float, *busy: str) -> list[tuple[str, ...]]:
        jobs = offsite_jobs.due_jobs(tx.state, {"data": retry}, set(busy), tx.now, now_s)
        return [job.names for job in jobs]

    tx, retry = cluster_with_volume(9000, Saved()), offsite_jobs.Retry()
    assert due(retry, 0) == [("data",), (CLUSTER,)]
    assert due(retry, 0, "data") == [(CLUSTER,)]
    for wait_s in (30, 60, 120, 240, 480, 600, 600):
        retry = retry.after_failure(1000)
        assert due(retry, 999 + wait_s, CLUSTER) == []
        assert due(retry, 1000 + wait_s, CLUSTER) == [("data",)]


def test_only_managers_get_credentials() -> None:
    def is_relayed(one: Node) -> bool:
        setting = replace(SETTING, older_nodes=(one.id,))
        return rules.needs_relay(make_state(replace(make_cluster(), offsite=setting), one), one)

    worker = make_node("n1")
    assert is_relayed(worker)
    assert is_relayed(replace(worker, role="manager")), "it is being demoted"
    manager = make_node("n1", role="manager")
    assert not is_relayed(manager)
    assert rules.needs_relay(make_state(make_cluster()), manager), "it was removed"


def shrink_findings(now_s: float, saved: Saved, generation_s: float = 0) -> list[str]:
    tx = cluster_with_volume(now_s, saved)
    set_home(tx, "data", replace(homes_of(tx.state)["data"], generation=seconds(generation_s)))
    found = backup_findings(tx.state, tx.now, lambda *_, **__: "")
    return [one.text for one in found if "shrunk" in one.text]


def saved_after_8_mb(size_bytes: int, **facts) -> Saved:
    tx = cluster_with_volume(20, Saved(at=seconds(10), size_bytes=8_000_000, is_dump=False))
    [group] = rules.groups_with(tx.state, ())
    record = VolumeBackup(volume="data", id="run", size_bytes=size_bytes, **facts)
    offsite_jobs.note_snapshots(tx, THERE.url, group, [record], tx.now)
    return rules.saved_of(tx.state, "data")


@pytest.mark.parametrize("is_of_0_6_0", [False, True])
def test_the_doctor_warns_for_three_days_of_a_volume_that_has_shrunk(is_of_0_6_0: bool) -> None:
    saved = saved_after_8_mb(1000)
    if is_of_0_6_0:
        stored = replace(saved, before_shrinking=(), shrunk_at=saved.at, larger_bytes=8_000_000)
        tx = cluster_with_volume(30, stored)
        migrate(tx)
        saved = rules.saved_of(tx.state, "data")
    assert shrink_findings(30, saved) == ["volume data has shrunk from 8 MB to 1 kB"]
    assert not shrink_findings(30 + 3 * 24 * 3600, saved)
    assert not shrink_findings(30, replace(saved, size_bytes=7_000_000)), "it has grown again"
    assert not shrink_findings(30, saved, generation_s=25), "it was restored"
    assert not saved_after_8_mb(3_000_000).before_shrinking
    assert not saved_after_8_mb(1000, is_dump=True).before_shrinking
    assert not saved_after_8_mb(1000, generation=seconds(15)).before_shrinking, "other data"


def test_a_pause_that_has_timed_out_delays_the_next_upload() -> None:
    tx = cluster_with_volume(1000, Saved(error="the pause has reached its limit"))
    home = homes_of(tx.state)["data"]
    pause = BackupPause(node_id=home.node_id, at=tx.now, length_s=30, volumes=("data",), timeouts=1)
    set_home(tx, "data", replace(home, backup_pause=pause))
    assert not list(offsite_jobs.due_groups(tx.state, seconds(1299)))
    assert list(offsite_jobs.due_groups(tx.state, seconds(1300)))

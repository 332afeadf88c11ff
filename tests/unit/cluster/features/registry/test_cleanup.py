"""What a cleanup may remove, what the leader calls needed, and how a push gets its room."""

from functools import partial

import pytest
from msgspec.structs import replace

from cluster.errors import NotLeader, PermissionDenied
from cluster.features.registry.cleanup import rules
from cluster.features.registry.cleanup.leader import answer_node
from cluster.features.registry.cleanup.node import NodeCleanup
from cluster.features.registry.cleanup.pushed_images import remove_pushed_images
from cluster.features.registry.cleanup.records import FILE_NAME, BroughtRecords
from cluster.features.registry.storage.blob_files import BlobFiles, NoSpace
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import ImageReplication
from cluster.model.cluster import ClusterSpec
from cluster.model.images.local_image import LocalImage
from cluster.model.images.pushed_image import ImageDeployment
from cluster.model.messages.node_images import BroughtImage, BuildPeriod, CleanupQuestion
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.well_known import CLEANUP_LABEL
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.registry.images import digest_of, fill, image
from tools.support.builders import make_cluster, make_service, make_task, seconds

HOUR_S = 3600
DAY_S = 24 * HOUR_S
LAYER_BYTES = 10_000


def expendable(tags, records, pressure="none", now_s=DAY_S):
    images = [LocalImage(image_id, names, ()) for image_id, names in tags.items()]
    return [one.id for one in rules.expendable_images(images, records, pressure, seconds(now_s))]


def test_an_image_stays_if_a_user_has_brought_it_or_given_it_a_name():
    tags = {"own": ("docker.io/library/web:1",), "named": ("web:2", "mine:1"), "other": ("db:1",)}
    records = {
        "own": BroughtImage(at=0, tags=("web:1",)),
        "named": BroughtImage(at=0, tags=("web:2",)),
    }
    assert expendable(tags, records, "full") == ["own"]


def test_a_fresh_pull_goes_only_from_a_full_disk():
    records = {"ahead": BroughtImage(at=0)}
    assert expendable({"ahead": ()}, records, "filling", now_s=60) == []
    assert expendable({"ahead": ()}, records, "full", now_s=60) == ["ahead"]
    assert expendable({"ahead": ()}, records, "none", now_s=HOUR_S) == ["ahead"]


def test_the_newest_build_stays_and_so_does_one_that_may_await_its_push():
    ages_s = {"web:1": DAY_S, "web:2": 60, "web:3": 30, "api:1": DAY_S}
    records = {
        tag: BroughtImage(at=seconds(DAY_S - age_s), tags=(tag,), is_built=True)
        for tag, age_s in ages_s.items()
    }
    assert expendable({tag: (tag,) for tag in records}, records, "full") == ["web:1"]


@pytest.mark.parametrize(
    ("pressure", "expected"),
    [("none", ["old"]), ("filling", ["recent", "old"]), ("full", ["fresh", "recent", "old"])],
)
def test_only_the_cache_of_the_clusters_builds_goes_and_sooner_under_pressure(pressure, expected):
    entries = [
        rules.CacheEntry("of a user", created_at=9, used_at=9),
        rules.CacheEntry("old", created_at=10, used_at=10),
        rules.CacheEntry("recent", created_at=11, used_at=seconds(6 * DAY_S)),
        rules.CacheEntry("fresh", created_at=12, used_at=seconds(8 * DAY_S)),
    ]
    builds = [BuildPeriod(began_at=10, ended_at=20)]
    found = rules.expendable_cache(entries, builds, pressure, seconds(8 * DAY_S))
    assert [one.id for one in found] == expected


async def test_records_outlast_a_full_disk_and_a_restart_and_damaged_ones_name_nothing(tmp_path):
    records = BroughtRecords(tmp_path)
    records.add_image("id", BroughtImage(at=1, tags=("web:1",), is_built=True))
    records.add_image("id", BroughtImage(at=2))
    obstacle = tmp_path / f"{FILE_NAME}.tmp"
    obstacle.mkdir()
    await records.save()
    obstacle.rmdir()
    await records.save()
    expected = BroughtImage(at=2, tags=("web:1",), is_built=True)
    assert BroughtRecords(tmp_path).images == {"id": expected}
    (tmp_path / FILE_NAME).write_text('{"images": {"id"')
    assert BroughtRecords(tmp_path).images == {}


class Manager:
    """A leader with real files, whose pushes have it clean up."""

    def __init__(self, directory):
        self.clock = ManualClock()
        self.store = MemoryStore()
        self.files = ImageStore(directory, self.clock)
        self.images = ImageReplication(self.files, self.store, tuple, None, str)
        self.ask = partial(answer_node, self.store, self.images)
        step = partial(remove_pushed_images, self.files, self.ask, self.clock)
        self.files.room.provide(NodeCleanup([step], tuple, self.clock).make_room)

    async def push(self, letter, *, token="", built_for="shop", is_deployed=True):
        digest, blobs = image(letter.encode() * LAYER_BYTES)
        for name, content in blobs.items():
            await self.files.write(name, 0, len(content), content, token, letter)
        author = f"token {token}" if token else "ann"
        record = await self.files.add(f"web:{letter}", digest, author, built_for=built_for)
        self.clock.advance(1)
        if is_deployed:
            stamp = ImageDeployment(stack="shop", service="web", at=self.clock.now())
            await self.files.merge([replace(record, deployments=(stamp,))])
        return digest

    async def create(self, *objects):
        await self.store.update(lambda tx: [tx.create(one) for one in objects])

    def letters(self):
        return "".join(sorted(one.name[-1] for one in self.images.images))


@pytest.fixture
def manager(tmp_path, monkeypatch):
    """A manager that has room for four images, and for three of one token."""
    monkeypatch.setattr(BlobFiles, "limit_bytes", lambda *_: int(4.5 * LAYER_BYTES))
    return Manager(tmp_path)


async def test_the_leader_names_what_runs_and_what_a_rollback_needs_but_no_other_image(manager):
    running, former, ended = [await manager.push(letter) for letter in "abc"]

    def service(name, image_now, image_before):
        before = make_service(name, image=image_before).spec
        return replace(make_service(name, image=image_now), previous_spec=before)

    finished = {"state": TaskState.COMPLETE, "desired": TaskState.SHUTDOWN}
    await manager.create(
        service("web", f"web@{running}", f"web@{former}"),
        service("db", "private/db:2", "docker.io/library/db:1"),
        make_task("run", make_service("web", image=f"web@{ended}"), **finished),
    )
    answer = await manager.ask(CleanupQuestion(images=frozenset({running, former, ended, "db:1"})))
    assert answer.needed == {running, former, "db:1"}
    assert answer.pullable == {former}


@pytest.mark.parametrize("token", ["", "ci"])
async def test_pushes_of_one_day_get_the_room_of_replaced_releases(manager, token):
    used = await manager.push("a", token=token)
    await manager.create(make_service("web", image=f"web@{used}"))
    for letter in "bcdefgh":
        await manager.push(letter, token=token)
    assert manager.letters() == "ah"
    assert await manager.files.incomplete() == ()


async def test_a_build_waits_a_day_for_its_deployment_and_an_explicit_push_its_week(manager):
    await manager.push("a", built_for="", is_deployed=False)
    await manager.push("b", is_deployed=False)
    await manager.files.room.make_room()
    assert manager.letters() == "ab"
    manager.clock.advance(DAY_S)
    await remove_pushed_images(manager.files, manager.ask, manager.clock, "none")
    assert manager.letters() == "ab"
    await manager.files.room.make_room()
    assert manager.letters() == "a"


async def test_replaced_releases_go_before_the_doctor_warns_of_their_limit(manager):
    for letter in "abc":
        await manager.push(letter)
    await remove_pushed_images(manager.files, manager.ask, manager.clock, "none")
    assert manager.letters() == ""


async def test_nothing_is_removed_while_cleanups_are_off(manager):
    await manager.create(replace(make_cluster(), spec=ClusterSpec(labels={CLEANUP_LABEL: "off"})))
    for letter in "abc":
        await manager.push(letter, token="ci")
    with pytest.raises(PermissionDenied, match="there is no room"):
        await manager.push("d", token="ci")
    assert manager.letters() == "abc"


async def test_nothing_is_removed_without_a_leader(manager):
    for letter in "abcd":
        await manager.push(letter)
    manager.store.is_leader = False
    with pytest.raises(NotLeader):
        await manager.ask(CleanupQuestion(images=frozenset()))
    with pytest.raises(NoSpace):
        await manager.push("e")
    assert manager.letters() == "abcd"


async def test_a_layer_that_a_running_push_has_found_outlasts_its_image(manager):
    await manager.push("a")
    layer = digest_of(b"a" * LAYER_BYTES)
    assert (await manager.files.blob(layer, push="next")).is_complete
    await manager.files.room.make_room()
    assert manager.letters() == ""
    assert (await manager.files.blob(layer)).is_complete


async def test_a_layer_goes_on_where_the_room_ran_out(manager):
    layer = b"z" * 2 * LAYER_BYTES
    await manager.files.write(digest_of(layer), 0, len(layer), layer[:100])
    for letter in "abc":
        await manager.push(letter)
    assert (await manager.files.write(digest_of(layer), 100, len(layer), layer[100:])).is_complete


async def test_a_prune_frees_the_layers_when_no_record_can_be_written(manager, tmp_path):
    digest, blobs = image(b"app")
    await fill(manager.files, blobs.values())
    await manager.files.add("web", digest, "")
    (tmp_path / "images.json.tmp").mkdir()
    removed, freed_bytes = await manager.images.remove_unused(-1)
    assert [one.digest for one in removed] == [digest]
    assert freed_bytes == sum(map(len, blobs.values()))

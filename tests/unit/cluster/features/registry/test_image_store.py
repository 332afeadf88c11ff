import asyncio
import os
import random
import threading
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from cluster.features.registry.storage.blob_files import BlobFiles
from cluster.features.registry.storage.image_store import RECORDS_FILE, UNUSED_FOR_NS, ImageStore
from cluster.model.images.pushed_image import PushedImage
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.features.registry.images import digest_of, fill, image
from tools.support.random_cases import seeds

DATA = b"0123456789"
DIGEST = digest_of(DATA)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def store(tmp_path: Path, clock: ManualClock) -> ImageStore:
    return ImageStore(tmp_path / "images", clock)


async def test_an_interrupted_blob_is_continued(tmp_path: Path, store: ImageStore) -> None:
    assert (await store.write(DIGEST, 0, 10, DATA[:4])).received_bytes == 4
    again = ImageStore(tmp_path / "images", ManualClock())
    assert (await again.blob(DIGEST)).received_bytes == 4
    # what does not continue there is ignored
    assert (await again.write(DIGEST, 0, 10, DATA)).received_bytes == 4
    assert (await again.write(DIGEST, 4, 10, DATA[4:])).is_complete
    assert await again.read(DIGEST, 8, 100) == (DATA[8:], 10)


async def test_a_blob_with_a_wrong_digest_is_rejected(store: ImageStore) -> None:
    with pytest.raises(InvalidArgument, match="its content has the digest"):
        await store.write(DIGEST, 0, 10, b"x" * 10)
    assert await store.blob(DIGEST) == await store.blob(digest_of(b"other"))
    with pytest.raises(NotFound):
        await store.read(DIGEST, 0, 1)
    with pytest.raises(InvalidArgument, match="more than the announced 3 bytes"):
        await store.write(DIGEST, 0, 3, DATA)


async def test_blobs_take_at_most_half_of_the_free_space(tmp_path: Path) -> None:
    files = BlobFiles(tmp_path / "blobs")
    disk = os.statvfs(tmp_path)
    with pytest.raises(FailedPrecondition, match="half of the space not used by other files"):
        files.write(DIGEST, 0, disk.f_bavail * disk.f_frsize * 2 // 3, DATA)
    assert not (tmp_path / "blobs").exists()


async def test_a_chunk_is_written_once_although_its_sender_disconnects(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, may_go_on = threading.Event(), threading.Event()
    check_space = BlobFiles.check_space

    def slow(files: BlobFiles, more_bytes: int) -> None:
        begun.set()
        may_go_on.wait()
        check_space(files, more_bytes)

    monkeypatch.setattr(BlobFiles, "check_space", slow)
    async with asyncio.TaskGroup() as group:
        first = group.create_task(store.write(DIGEST, 0, 10, DATA[:5]))
        await asyncio.to_thread(begun.wait)
        first.cancel()
        second = group.create_task(store.write(DIGEST, 0, 10, DATA[:5]))
        for _ in range(5):
            await asyncio.sleep(0)
        may_go_on.set()
    assert first.cancelled()
    assert second.result().received_bytes == 5
    assert (await store.write(DIGEST, 5, 10, DATA[5:])).is_complete


def test_files_may_disappear_while_they_are_counted(tmp_path: Path) -> None:
    (tmp_path / "gone").symlink_to("nowhere")
    files = BlobFiles(tmp_path)
    assert files.used_bytes() == 0
    assert files.sweep((), (), 2**40) == 0


async def test_an_image_needs_all_its_blobs(store: ImageStore) -> None:
    digest, blobs = image(b"base", b"app")
    await fill(store, [content for content in blobs.values() if content != b"app"])
    with pytest.raises(FailedPrecondition, match=f"shop-web:1: blob {digest_of(b'app')}"):
        await store.add("shop-web:1", digest, "ann")
    await fill(store, [b"app"])
    pushed = await store.add("docker.io/library/shop-web", digest, "ann")
    assert (pushed.name, pushed.author) == ("shop-web:latest", "ann")
    assert pushed.size_bytes == sum(map(len, blobs.values()))
    assert [one.architecture for one in pushed.platforms] == ["amd64"]


async def test_each_image_pushed_under_a_name_is_kept(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    digests = []
    for layer in (b"one", b"two"):
        digest, blobs = image(layer)
        await fill(store, blobs.values())
        await store.add("web:1", digest, "")
        digests.append(digest)
        clock.advance(1)
    found = ImageStore(tmp_path / "images", clock).images
    assert [(one.name, one.digest) for one in found] == [("web:1", one) for one in digests]


async def test_unused_images_are_removed_after_a_week_without_shared_layers(
    store: ImageStore, clock: ManualClock
) -> None:
    old, old_blobs = image(b"base", b"old")
    new, new_blobs = image(b"base", b"new")
    used, used_blobs = image(b"used")
    for digest, blobs in ((old, old_blobs), (used, used_blobs)):
        await fill(store, blobs.values())
        await store.add("web", digest, "")
    clock.advance(UNUSED_FOR_NS / 1e9)
    await fill(store, new_blobs.values())
    await store.add("web", new, "")

    removed = await store.remove_unused({used}, unused_for_ns=UNUSED_FOR_NS)
    assert [one.digest for one in removed] == [old]
    await store.sweep()
    assert not (await store.blob(digest_of(b"old"))).is_complete
    for digest in (new, used):
        assert (await store.blobs_of(digest))[1] == ()


async def test_records_of_managers_can_be_merged_in_any_order(
    tmp_path: Path, clock: ManualClock
) -> None:
    first, second = (ImageStore(tmp_path / name, clock) for name in "ab")
    digest, blobs = image(b"layer")
    await fill(first, blobs.values())
    await first.add("web", digest, "")
    await second.merge(first.images)
    clock.advance(1)
    await second.remove_unused((), unused_for_ns=0)
    before = first.images
    await first.merge(second.images)
    await second.merge(before)
    assert first.images == second.images
    assert not any(one.is_kept for one in first.images)
    clock.advance(1)
    await first.add("web", digest, "")  # the blobs are still here
    assert [one.is_kept for one in first.images] == [True]


@pytest.mark.parametrize("seed", seeds(40))
async def test_merging_in_any_order_keeps_the_stacks_of_an_image(
    tmp_path: Path, clock: ManualClock, seed: int
) -> None:
    rng = random.Random(seed)
    digest, blobs = image(b"layer")
    managers = [ImageStore(tmp_path / name, clock) for name in "abcd"]
    first = managers[0]
    await fill(first, blobs.values())
    by_admin = await first.add("redis", digest, "user root")
    clock.advance(1)
    by_token = await first.add("redis", digest, "token ci", ("redis",))
    for _ in range(6):
        one, other = rng.sample(managers, 2)
        before = one.images
        await one.merge(other.images)
        await other.merge(before)
        assert set(first.images) == {by_admin, by_token}
    await managers[1].merge(first.images)
    assert set(managers[1].images) == {by_admin, by_token}
    assert set(ImageStore(tmp_path / "b", clock).images) == {by_admin, by_token}


async def test_invalid_names_are_replaced(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    odd = PushedImage(name="shop\x1b[2J\n:1", digest=DIGEST, pushed_at=clock.now())
    (tmp_path / RECORDS_FILE).write_bytes(msgspec.json.encode([odd]))
    await store.merge((odd, replace(odd, name="a" * 1_000_000)))
    name = f"invalid-name:{DIGEST[7:19]}"
    for one in (store, ImageStore(tmp_path, clock)):
        assert [image.name for image in one.images] == [name]
        assert await one.remove_unused({DIGEST}, unused_for_ns=0) == []  # a service runs it


async def test_removed_images_are_remembered_for_a_day(
    store: ImageStore, clock: ManualClock
) -> None:
    pushed = [PushedImage(name=f"a:{n}", digest=DIGEST, pushed_at=clock.now()) for n in range(2500)]
    await store.merge(pushed)
    for _ in range(5):
        clock.advance(1)
        names = [one.name for one in store.images if one.is_kept][:500]
        removed = [replace(one, removed_at=clock.now()) for one in pushed if one.name in names]
        await store.merge(removed)
    assert len(store.images) == 2500
    clock.advance(24 * 3600)
    await store.merge(())
    left = {one.name for one in store.images}
    assert len(left) < 2001
    assert {f"a:{n}" for n in range(1000, 2500)} <= left
    await store.merge(pushed[:1])  # of a manager that was away
    assert store.images[-1].is_kept
    clock.advance(30 * 24 * 3600)
    await store.merge(())
    assert [one.name for one in store.images] == ["a:0"]


async def test_a_push_that_failed_on_a_full_disk_is_stored_with_the_next_one(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    digest, blobs = image(b"layer")
    await fill(store, blobs.values())
    obstacle = tmp_path / "images" / "images.json.tmp"
    obstacle.mkdir()
    with pytest.raises(FailedPrecondition, match=r"cannot store the names of images in .*images"):
        await store.add("one", digest, "")
    obstacle.rmdir()
    await store.add("two", digest, "")
    found = ImageStore(tmp_path / "images", clock).images
    assert [one.name for one in found] == ["one:latest", "two:latest"]


async def test_a_token_cannot_use_all_of_the_space(store: ImageStore, tmp_path: Path) -> None:
    size = BlobFiles(tmp_path / "images").limit_bytes() * 7 // 8
    with pytest.raises(
        PermissionDenied, match=r"deploy token ci has [\d.]+ k?B of images and may have"
    ):
        await store.write(DIGEST, 0, size, b"x", "ci")
    assert (await store.blob(DIGEST)).received_bytes == 0
    await store.check_room("ci")
    assert (await store.write(DIGEST, 0, size, b"x")).received_bytes == 1


async def test_images_pushed_by_a_token_count_against_its_space(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BlobFiles, "limit_bytes", lambda *_: 10_000)
    for layer in (b"a" * 3000, b"b" * 3000):
        digest, blobs = image(layer)
        for content in blobs.values():
            await store.write(digest_of(content), 0, len(content), content, "ci")
        await store.add("web", digest, "token ci")
    with pytest.raises(PermissionDenied, match="deploy token ci has"):
        await store.write(DIGEST, 0, 2000, b"x", "ci")
    await store.write(DIGEST, 0, 2000, b"x", "other")


async def test_blobs_of_an_image_no_longer_count_as_unnamed(
    store: ImageStore,
) -> None:
    digest, blobs = image(b"base", b"app")
    for name in ("one", "two"):
        for content in blobs.values():
            await store.write(digest_of(content), 0, len(content), content, "ci")
        assert store._quota._unnamed == {"ci": {one: len(blobs[one]) for one in blobs}}
        await store.add(name, digest, "token ci")
        assert store._quota._unnamed == {"ci": {}}
    with pytest.raises(InvalidArgument):
        await store.write(DIGEST, 0, 3, b"abc", "ci")
    assert store._quota._unnamed == {"ci": {}}


async def test_a_token_cannot_damage_uploads_of_others(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    assert (await store.write(DIGEST, 0, 10, b"x", "bad")).received_bytes == 1
    for token in ("ci", ""):
        assert (await store.write(DIGEST, 0, 10, DATA[:4], token)).received_bytes == 4
    assert (await store.blob(DIGEST, "ci")).received_bytes == 4
    assert (await store.write(DIGEST, 4, 10, DATA[4:], "ci")).is_complete
    for token in ("ci", ""):
        assert (await store.blob(DIGEST, token)).is_complete
    assert not (await store.blob(DIGEST, "bad")).is_complete  # it has not sent the content
    digest, blobs = image(DATA)
    await fill(store, blobs.values())
    await store.add("web", digest, "token ci")
    directory = tmp_path / "images/blobs"
    for path in directory.iterdir():
        os.utime(path, (0, 0))
    clock.advance(25 * 3600)
    await store.sweep()
    left = {path.name.removesuffix(".ci.granted") for path in directory.iterdir()}
    assert left == {one.removeprefix("sha256:") for one in blobs}, "no part is left"


async def test_damaged_records_are_ignored(tmp_path: Path, clock: ManualClock) -> None:
    (tmp_path / RECORDS_FILE).write_text("{")
    assert ImageStore(tmp_path, clock).images == ()


def test_blobs_leave_the_reserve_of_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = os.statvfs_result((1 << 20, 1 << 20, 1000, 70, 70, 0, 0, 0, 0, 255))  # in MiB
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    assert BlobFiles(tmp_path).limit_bytes() == 6 << 20


async def test_a_push_without_space_leaves_nothing(store: ImageStore) -> None:
    digest, blobs = image(b"base")
    await fill(store, blobs.values())
    await store.add("base", digest, "ann")
    await store.write(digest_of(b"of a token"), 0, 10, b"of a token", "ci")
    await store.write(digest_of(b"first"), 0, 5, b"first", push="a")
    await store.write(DIGEST, 0, 10, DATA[:4], push="a")
    with pytest.raises(FailedPrecondition, match="no space"):
        await store.write(digest_of(b"large"), 0, 1 << 60, DATA, push="a")
    assert not (await store.blob(digest_of(b"first"))).received_bytes
    assert not (await store.blob(DIGEST)).received_bytes
    assert (await store.blob(digest_of(b"of a token"))).is_complete
    assert not (await store.blobs_of(digest)).missing


async def test_a_prune_removes_pushes_that_broke_off(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    await store.write(DIGEST, 0, 10, DATA[:4])
    [part] = (tmp_path / "images/blobs").iterdir()
    os.utime(part, ns=(clock.now(), clock.now()))
    clock.advance(601)
    assert await store.sweep() == 0
    assert await store.sweep(600 * 10**9) == 4


@pytest.mark.parametrize(("refused", "other"), [("a", "b"), ("a", ""), ("", "")])
async def test_a_push_without_space_leaves_the_layers_of_others(
    store: ImageStore, refused: str, other: str
) -> None:
    shared = digest_of(b"shared")
    await store.write(shared, 0, 6, b"shared", push=refused)
    await store.blob(shared, push=other)
    await store.write(DIGEST, 0, 10, DATA, push=other)
    with pytest.raises(FailedPrecondition, match="no space"):
        await store.write(digest_of(b"large"), 0, 1 << 60, DATA, push=refused)
    assert (await store.blob(shared)).is_complete
    assert (await store.blob(DIGEST)).is_complete


async def test_a_prune_leaves_old_layers_of_a_push_that_runs(
    tmp_path: Path, store: ImageStore, clock: ManualClock
) -> None:
    await store.write(DIGEST, 0, 10, DATA, push="slow")
    await store.write(digest_of(b"left"), 0, 4, b"left", push="broken")
    clock.advance(601)
    await store.write(digest_of(b"next"), 0, 4, b"ne", push="slow")
    for path in (tmp_path / "images/blobs").iterdir():
        at = clock.now() - (0 if path.suffix else 601 * 10**9)
        os.utime(path, ns=(at, at))
    assert await store.sweep(600 * 10**9) == len(b"left")
    clock.advance(601)
    assert await store.sweep(600 * 10**9) == len(DATA + b"ne")

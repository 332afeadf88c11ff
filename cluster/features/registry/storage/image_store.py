"""Stores the images that users push to the cluster, on the disk of one manager.

The blobs are files (`blob_files`), the names are records in one file beside them. `replication`
brings both to the other managers.

A blob is *named* once a recorded image has it, and a *sweep* deletes the blobs that are not needed.
The record of a removed image stays for a while, so that the other managers learn of the removal.
*Packs* are the large paths of projects, which are stored like images.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from cluster.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from cluster.executor.room_maker import RoomMaker
from cluster.features.registry.storage import image_blobs
from cluster.features.registry.storage.blob_files import BlobFiles, NoSpace
from cluster.features.registry.storage.push_quota import MOST_RECORD_BYTES, PushQuota, check_images
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import (
    BlobState,
    ImageBuild,
    PushedImage,
    latest_stamps,
)
from cluster.model.placement import Platform
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.system.durable_files import replace_file

RECORDS_FILE: Final = "images.json"
UNUSED_FOR_NS: Final = 7 * 24 * 3600 * SECOND_NS
"""An image that no service uses is removed this long after its last push."""

PACKS_UNUSED_FOR_NS: Final = 3600 * SECOND_NS
"""The same for a large path that no secret names; each deployment of it sends it again."""

UNFINISHED_FOR_NS: Final = 24 * 3600 * SECOND_NS
"""A push that broke off can go on this long, unless a user prunes."""

_DAY_NS: Final = 24 * 3600 * SECOND_NS
_FORGOTTEN_AFTER_NS: Final = 30 * _DAY_NS  # the record of a removal
_MOST_REMOVED: Final = 2000  # records that are older than a day
_SWEEP_INTERVAL_NS: Final = 3600 * SECOND_NS  # unless something was removed
_QUIET_NS: Final = 600 * SECOND_NS  # a push without a request for so long has broken off
_MOST_PUSHES: Final = 100  # that are followed for one token
_THREADS: Final = 4


_Key = tuple[str, str, str]
"""An image's name, digest and deploy token. So a token's push never replaces an administrator's."""

Only = tuple[Platform, ...]
"""The platforms for which an image from a registry is stored; empty for all."""

_Records = dict[_Key, PushedImage]


class _Push(msgspec.Struct):
    """The blobs of a push that runs: it `needs` those that it has sent, or has found here."""

    heard_at: Timestamp = Timestamp(0)
    needs: set[str] = set()
    sent: set[str] = set()


class _Index(NamedTuple):
    """Some records, and the same ones by the name of their image."""

    records: _Records
    by_name: dict[str, list[PushedImage]]


class ImageStore:
    """Blobs and names on this manager's disk."""

    def __init__(self, directory: Path, clock: Clock) -> None:
        """Read the names in `directory`, which need not exist yet."""
        self._clock = clock
        self._path = directory / RECORDS_FILE
        self._files = BlobFiles(directory / "blobs")
        self._quota = PushQuota()
        # a disk that hangs must not take the threads of the rest of the manager
        self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="images")
        self._writing: dict[tuple[str, str], asyncio.Lock] = {}  # by digest and token
        self._pushes: defaultdict[str, dict[str, _Push]] = defaultdict(dict)  # by token and ID
        self._saving = asyncio.Lock()
        self._sweeping = asyncio.Lock()  # nothing is named while unnamed blobs are removed
        self._images, self._record_bytes = _read(self._path)
        self._saved = self._images
        self._index = _Index({}, {})
        self._complete: set[str] = set()  # digests of images that need no other look until a sweep
        self._swept: Collection[PushedImage] = ()  # the removed images at the last sweep
        self._next_sweep = Timestamp(0)
        self.room = RoomMaker()
        # Removes what is kept only while there is room, until so many bytes fit.
        self.give_way = ExtensionPoint[Callable[[int], Awaitable[None]] | None](None)

    @property
    def images(self) -> tuple[PushedImage, ...]:
        """All records, also those of removed images."""
        return tuple(self._images.values())

    @property
    def is_full(self) -> bool:
        """Whether the records have reached the size up to which deploy tokens may add to them."""
        return self._record_bytes >= MOST_RECORD_BYTES

    def named(self, image: str) -> tuple[PushedImage, ...]:
        """Return the images that were pushed under a name, and are kept; any thread may ask."""
        records = self._images
        index = self._index
        if index.records is not records:
            index = _Index(records, defaultdict(list))
            for record in records.values():
                index.by_name[record.name].append(record)
            self._index = index
        return tuple(one for one in index.by_name.get(tagged_name(image), ()) if one.is_kept)

    async def check_room(self, token: str) -> None:
        """Check that a deploy token may push a further image; see `push_quota`."""

        async def check() -> None:
            check_images(token, self._images.values(), self._record_bytes)
            limit_bytes = await self._in_thread(self._files.limit_bytes)
            self._quota.check(token, "", 1, limit_bytes)

        await self._making_room(check)

    async def _making_room(self, check: Callable[[], Awaitable[None]], more_bytes: int = 0) -> None:
        """Run a check of the room; if it fails, have the node clean up, and run it again."""
        try:
            await check()
        except NoSpace, PermissionDenied:
            await self._make_room(more_bytes)
            await check()

    async def _make_room(self, more_bytes: int) -> None:
        await self.room.make_room()
        if more_bytes and self.give_way.value is not None:
            # With the new blobs, as much must stay free as all of them take.
            used_bytes = await self._in_thread(self._files.used_bytes)
            await self.give_way.value(used_bytes + 2 * more_bytes)

    async def blob(self, digest: str, token: str = "", push: str = "") -> BlobState:
        """Return how much of a blob is here, and keep that from sweeps while `push` runs."""
        loop = asyncio.get_running_loop()
        state = await loop.run_in_executor(self._threads, self._files.state, digest, token)
        if state.received_bytes:
            self._touch_push(token, push).needs.add(digest)
        return state

    async def write(
        self, digest: str, offset: int, size: int, data: bytes, token: str = "", push: str = ""
    ) -> BlobState:
        """Take a chunk of a blob; see `BlobFiles.write`.

        `push` is the ID that a client has given its push. Managers give none.

        Raises:
            NoSpace: the disk has no room. The blobs that only this push needs are then removed.
            PermissionDenied: the deploy token that sends it has no room left.
        """
        try:
            return await self._write(digest, offset, size, data, token, push)
        except NoSpace:
            if push:
                await self._remove_sent(token, push)
            raise

    async def _write(
        self, digest: str, offset: int, size: int, data: bytes, token: str, push: str
    ) -> BlobState:
        async def reserve() -> None:
            limit_bytes = await self._in_thread(self._files.limit_bytes)
            self._quota.reserve(token, digest, size, limit_bytes)

        if token and not self._quota.knows(token, digest, size):
            await self._making_room(reserve)
        lock = self._writing.setdefault((digest, token), asyncio.Lock())
        async with lock:
            if token:
                state = await self.blob(digest, token, push)
                if state.is_complete:
                    return (
                        state  # sent by another push, so a failure of this one must not remove it
                    )
            try:
                state = await self._write_making_room(digest, offset, size, data, token)
            except InvalidArgument, NoSpace:  # it was removed
                self._quota.release((digest,))
                raise
            if state.received_bytes:
                running = self._touch_push(token, push)
                running.needs.add(digest)
                if state.received_bytes > offset:
                    running.sent.add(digest)
        if state.is_complete:
            self._writing.pop((digest, token), None)
        return state

    async def _write_making_room(
        self, digest: str, offset: int, size: int, data: bytes, token: str
    ) -> BlobState:
        write = partial(self._files.write, digest, offset, size, data, token)
        try:
            return await self._in_thread(partial(write, is_last_try=False))
        except NoSpace:
            await self._make_room(size - offset)
            return await self._in_thread(write)

    def _touch_push(self, token: str, push: str) -> _Push:
        """Note that a push still runs, and return it."""
        pushes = self._pushes[token]
        running = pushes[push] = pushes.pop(push, _Push())
        running.heard_at = self._clock.now()
        if len(pushes) > _MOST_PUSHES:
            del pushes[next(iter(pushes))]
        return running

    def _blobs_of_running_pushes(self) -> set[str]:
        """Return the blobs of the pushes that still run, and forget the other pushes."""
        since = self._clock.now() - _QUIET_NS
        needed: set[str] = set()
        for pushes in self._pushes.values():
            for push in [push for push, running in pushes.items() if running.heard_at <= since]:
                del pushes[push]
            needed.update(*(running.needs for running in pushes.values()))
        return needed

    async def _remove_sent(self, token: str, push: str) -> None:
        """Remove the layers of a push that cannot end."""
        async with self._sweeping:
            if sent := self._pushes[token].pop(push, _Push()).sent:
                kept = (await self._in_thread(image_blobs.survey, self._files, self.images)).kept
                sent -= self._blobs_of_running_pushes()
                await self._in_thread(self._files.sweep, kept, sent - kept, 0.0)
                self._quota.release(sent)

    async def check_space(self, more_bytes: int) -> None:
        """Check that further blobs fit; see `BlobFiles.check_space`."""
        check = partial(self._in_thread, self._files.check_space, more_bytes)
        await self._making_room(check, more_bytes)

    async def share_of_limit(self) -> float:
        """Return how much of the room for blobs is taken; 1 at the limit."""
        used_bytes = await self._in_thread(self._files.used_bytes)
        return used_bytes / max(1, await self._in_thread(self._files.limit_bytes, used_bytes))

    async def read(self, digest: str, offset: int, limit: int) -> tuple[bytes, int]:
        """Return a part of a blob, and the blob's size; see `BlobFiles.read`."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, self._files.read, digest, offset, limit)

    async def check_sent(
        self, image: str, digest: str, only: Only, token: str, lending: Sequence[str]
    ) -> None:
        """Check that a deploy token has sent all blobs of an image, except those of its own images.

        `lending` are the digests of the images whose blobs it may use.

        Raises:
            FailedPrecondition: it has not; the message is the same whether or not the blob is here.
            InvalidArgument: it is no image.
        """
        files = self._files
        blobs = await self._in_thread(image_blobs.blobs_for, files, digest, only, token, lending)
        missing = blobs.missing
        is_new = all(record.digest != digest for record in self._images.values())
        if only and is_new and not missing:
            missing = await self._in_thread(image_blobs.withheld, files, digest, token)
        if missing:
            raise _not_sent(image, missing[0])

    async def add(
        self,
        image: str,
        digest: str,
        author: str,
        stacks: tuple[str, ...] = (),
        only: Only = (),
        *,
        built_for: str = "",
        inputs: str = "",
    ) -> PushedImage:
        """Record that a complete image was pushed under a name; see `PushedImage`.

        `built_for` is the stack whose project has built it, "" for an explicit push.

        Raises:
            FailedPrecondition: a blob is missing, or the disk is full.
            InvalidArgument: it is no image.
            PermissionDenied: the deploy token that pushes it has too many.
        """
        async with self._sweeping:
            blobs, missing = await self.blobs_of(digest, only)
            if missing:
                raise _not_sent(image, missing[0])
            pushed = PushedImage(
                name=tagged_name(image),
                digest=digest,
                pushed_at=self._clock.now(),
                size_bytes=sum(blobs.values()),
                author=author,
                platforms=await self._in_thread(image_blobs.platforms_of, self._files, digest),
                stacks=stacks,
                inputs=inputs,
            ).cleaned()
            if pushed.is_stored:
                pushed = msgspec.structs.replace(pushed, platforms=only)
            if built_for:
                pushed = _as_build(pushed, built_for, self._images.get(_key(pushed)))
            elif not pushed.token and not pushed.is_stored:
                pushed = msgspec.structs.replace(pushed, builds=(ImageBuild(at=pushed.pushed_at),))
            if pushed.token and _key(pushed) not in self._images:
                check_images(pushed.token, self._images.values(), self._record_bytes)
            await self.merge((pushed,))
            self._quota.name(pushed.token, blobs)
            for running in self._pushes[pushed.token].values():  # the record keeps them now
                running.needs.difference_update(blobs)
            return pushed

    async def merge(self, images: Iterable[PushedImage]) -> None:
        """Add the records of another manager.

        Raises:
            FailedPrecondition: they cannot be stored.
        """
        self.merge_unsaved(images)
        await self._save()

    async def save_if_possible(self) -> None:
        """Write the records. On a full disk they stay in memory, until a later `merge`."""
        with log.warning_on(FailedPrecondition, event="cannot store the names of images"):
            await self._save()

    def merge_unsaved(self, images: Iterable[PushedImage]) -> None:
        """Add records in memory; the next `merge` stores them."""
        merged = dict(self._images)
        for sent in images:
            if sent == merged.get(_key(sent)):
                continue
            record = sent.cleaned()
            self._complete.discard(record.digest)  # it may have further platforms now
            known = merged.get(_key(record))
            merged[_key(record)] = record if known is None else _merged(known, record)
        self._images = _without_forgotten(merged, self._clock.now())

    async def blobs_of(self, digest: str, only: Collection[Platform] = ()) -> image_blobs.Blobs:
        """Find the blobs of an image; see `image_blobs`."""
        return await self._in_thread(image_blobs.blobs_of, self._files, digest, only)

    async def grant(self, token: str, wanted: Iterable[str], images: Iterable[str]) -> set[str]:
        """Grant a token the `wanted` blobs of some images; see `image_blobs.grant_from`."""
        return await self._in_thread(image_blobs.grant_from, self._files, token, wanted, images)

    async def incomplete(self) -> tuple[str, ...]:
        """Return the digests of the images of which a blob is missing."""
        found = []
        for digest, only in image_blobs.kept_platforms(self.images).items():
            if digest in self._complete:
                continue
            try:
                missing = (await self.blobs_of(digest, only)).missing
            except InvalidArgument as error:  # a stored image may be unreadable
                log.warning("an image cannot be read", image=digest, error=str(error))
                missing = ()
            if missing:
                found.append(digest)
            else:
                self._complete.add(digest)
        return tuple(found)

    async def remove_unused(
        self, used: Collection[str], *, unused_for_ns: int
    ) -> list[PushedImage]:
        """Mark images as removed that are not `used` and were pushed over `unused_for_ns` ago.

        `used` has digests.
        """
        now = self._clock.now()
        unused = (one for one in self._images.values() if one.is_kept and one.digest not in used)
        return await self.remove(one for one in unused if _spared_until(one, unused_for_ns) <= now)

    async def remove(self, records: Iterable[PushedImage]) -> list[PushedImage]:
        """Mark images as removed, and return their new records; that needs no room."""
        now = self._clock.now()
        removed = [
            msgspec.structs.replace(record, removed_at=max(now, record.pushed_at))
            for record in records
        ]
        if removed:
            self.merge_unsaved(removed)
            await self.save_if_possible()
            log.info("removing unused images", images=[record.name for record in removed])
        return removed

    async def sweep(self, unfinished_for_ns: int = UNFINISHED_FOR_NS) -> int:
        """Remove the blobs of removed images, and what is left of pushes that never ended.

        Looking at all images takes a while, so it is done only once an hour, unless an image was
        removed. The remains of a push are kept for `unfinished_for_ns`. If that is less than the
        default, the sweep runs at once.

        Returns:
            How many bytes that has freed.
        """
        async with self._sweeping:
            now = self._clock.now()
            removed = {record for record in self._images.values() if not record.is_kept}
            is_due = now >= self._next_sweep or unfinished_for_ns < UNFINISHED_FOR_NS
            if removed == self._swept and not is_due:
                return 0
            freed = await self._remove_unnamed((now - unfinished_for_ns) / SECOND_NS)
            self._swept = removed
            self._next_sweep = Timestamp(now + _SWEEP_INTERVAL_NS)
            return freed

    async def _remove_unnamed(self, before_s: float) -> int:
        found = await self._in_thread(image_blobs.survey, self._files, self.images)
        kept = self._blobs_of_running_pushes().union(found.kept)
        # A client does not send a layer that it has found here, even if its image is removed then.
        for pushes in self._pushes.values():
            found.removed.difference_update(*(one.needs for push, one in pushes.items() if push))
        freed = await self._in_thread(self._files.sweep, kept, found.removed, before_s)
        present = await self._in_thread(self._files.digests)
        self._quota.count(found.bytes_by_token, present - found.kept)
        self._complete.clear()
        self._writing = {key: lock for key, lock in self._writing.items() if lock.locked()}
        return freed

    async def _save(self) -> None:
        """Write the records, also if that has failed before."""
        async with self._saving:
            images = self._images
            if images == self._saved:
                return
            try:
                self._record_bytes = await self._in_thread(_write, self._path, images)
            except OSError as error:
                raise FailedPrecondition(
                    f"cannot store the names of images in {self._path}: {error.strerror}"
                ) from error
            self._saved = images

    async def _in_thread[T](self, work: Callable[..., T], *arguments: object) -> T:
        """Run `work` in a thread, and wait for its end even if cancelled.

        A thread cannot be stopped, so the caller must not release a lock before.
        """
        running = asyncio.get_running_loop().run_in_executor(self._threads, work, *arguments)
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            await asyncio.wait([running])
            raise


def _not_sent(image: str, blob: str) -> FailedPrecondition:
    return FailedPrecondition(f"image {image}: blob {blob} has not been sent")


def _spared_until(image: PushedImage, unused_for_ns: int) -> int:
    spared_for_ns = min(unused_for_ns, PACKS_UNUSED_FOR_NS) if image.is_packs else unused_for_ns
    return image.pushed_at + spared_for_ns


def _key(image: PushedImage) -> _Key:
    return image.name, image.digest, image.token


def _as_build(pushed: PushedImage, stack: str, known: PushedImage | None) -> PushedImage:
    """Stamp a push as a build, and keep the time of an earlier explicit push of the same image."""
    builds = [ImageBuild(stack=stack, at=pushed.pushed_at)]
    if known is not None and known.pushed_explicitly_at < pushed.pushed_at:
        builds.append(ImageBuild(at=known.pushed_explicitly_at))
    return msgspec.structs.replace(pushed, builds=latest_stamps(builds))


def _merged(record: PushedImage, other: PushedImage) -> PushedImage:
    newer = max(record, other, key=lambda image: (image.pushed_at, image.size_bytes, image.author))
    removed_at = max(record.removed_at, other.removed_at)
    return msgspec.structs.replace(
        newer,
        removed_at=removed_at,
        inputs=newer.inputs or record.inputs or other.inputs,
        builds=latest_stamps((*record.builds, *other.builds), removed_at),
        deployments=latest_stamps((*record.deployments, *other.deployments), removed_at),
        stacks=tuple(sorted({*record.stacks, *other.stacks})),
    )


def _without_forgotten(images: Mapping[_Key, PushedImage], now: Timestamp) -> _Records:
    """Leave out the records of removals that are so old that all managers should know them.

    If there are very many such records, the oldest ones go early, but never within a day.
    """
    removed = [record.removed_at for record in images.values() if not record.is_kept]
    since = now - _FORGOTTEN_AFTER_NS
    if len(removed) > _MOST_REMOVED:
        since = max(since, min(now - _DAY_NS, sorted(removed)[-_MOST_REMOVED]))
    return {
        key: record for key, record in images.items() if record.is_kept or record.removed_at > since
    }


def _read(path: Path) -> tuple[_Records, int]:
    """Return the records, and the size of the file."""
    try:
        content = path.read_bytes()
        images = msgspec.json.decode(content, type=tuple[PushedImage, ...])
    except FileNotFoundError:
        return {}, 0
    except (OSError, msgspec.DecodeError) as error:  # the other managers have the records too
        log.warning("cannot read the records of images", path=str(path), error=str(error))
        return {}, 0
    return {_key(record): record for record in (image.cleaned() for image in images)}, len(content)


def _write(path: Path, images: _Records) -> int:
    """Write the records; returns their size."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    content = msgspec.json.format(msgspec.json.encode(tuple(images.values())))
    replace_file(path, [content])
    return len(content)

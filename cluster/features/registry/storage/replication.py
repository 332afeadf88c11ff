"""Copies pushed images to all managers, and removes those that no service uses any more.

So an image survives what the cluster's state survives: the loss of any minority of the managers.
Managers exchange their records, and each fetches the blobs that it lacks. A push waits for a
majority and for the leader, and its exchanges with the other managers go on after it.
"""

import asyncio
from collections.abc import (
    AsyncGenerator,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from typing import Final

from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.commands.images.awaited_images import awaited_digests, last_explicit_pushes
from cluster.commands.images.data_images import data_images
from cluster.commands.images.image_scope import with_stacks_of_tokens
from cluster.errors import ClusterError, NotFound
from cluster.features.registry.blob_source import BlobSource
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES
from cluster.features.registry.storage.blob_files import NoSpace
from cluster.features.registry.storage.image_blobs import kept_platforms
from cluster.features.registry.storage.image_store import (
    UNFINISHED_FOR_NS,
    UNUSED_FOR_NS,
    ImageStore,
    Only,
)
from cluster.model.images.image_origin import registry_host
from cluster.model.images.pushed_image import ImageCopies, PushedImage, stored_name, token_of_author
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.messages.node_images import UsedImages
from cluster.model.placement import Platform
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.hooks import images_of
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import BlobChunk, BlobRequest, ImagesRequest, ImagesResponse
from cluster.rpc.server import RpcServer
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.packs import PACKS_LABEL

_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
CHUNK_BYTES: Final = 1024 * 1024
STREAMS: Final = 16
"""Blobs that a manager sends at a time; others wait, as it also has to send heartbeats."""

EXCHANGE_INTERVAL_S: Final = 60.0
FIRST_RETRY_S: Final = 1.0
"""A new manager may know no other yet, or be refused. Until it has all images, it tries again after
this time, and then ever more rarely: a takeover depends on its copies."""

CALL_TIMEOUT_S: Final = 25.0
FETCH_WAIT_S: Final = 20.0
"""How long another manager fetches what it lacks before it responds; then it is asked again."""

_ELECTION_POLL_S: Final = 0.1
"""A push that waits for a leader which has died notices its successor within this time."""

_Exchange = asyncio.Task[ImagesResponse | None]


class ImageReplication:
    """The images of one manager, whose disk is `files`, and its part in spreading them.

    `store` says which images are used, and `others` returns the other managers as host:port.
    `leader` returns the leading manager in that form, "" if none is known.
    """

    def __init__(
        self,
        files: ImageStore,
        store: ClusterStore,
        others: Callable[[], Sequence[str]],
        connect: Callable[[str], NodeChannel],
        leader: Callable[[], str],
    ) -> None:
        self.files = files
        self._store = store
        self._others = others
        self._connect = connect
        self._leader = leader
        self._late: dict[str, _Exchange] = {}  # by address: the last one that a push has left
        self._fetching = asyncio.Lock()
        self._refused: dict[str, str] = {}  # by digest: why an image does not fit here
        self._has_caught_up = False  # it has once had all images that the other managers named
        self._streams = asyncio.Semaphore(STREAMS)

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        server.handle_stream(methods.IMAGES_BLOB, self.blob)
        server.handle(methods.IMAGES_EXCHANGE, self.exchange)

    async def run(self) -> None:
        """Exchange images with the other managers, and remove unused ones, until cancelled."""
        retry_s = FIRST_RETRY_S
        while True:
            for work in (self._spread, self._clean_up):
                try:
                    await work()
                except (ClusterError, OSError) as error:
                    log.warning("cannot replicate images, retrying", error=str(error))
            await asyncio.sleep(EXCHANGE_INTERVAL_S if self._has_caught_up else retry_s)
            retry_s = min(2 * retry_s, EXCHANGE_INTERVAL_S)

    async def _spread(self) -> None:
        is_alone = self._store.view().cluster is not None and not self._others()
        responses = await self._exchange_with_all()
        await self.files.merge(with_stacks_of_tokens(self._store.view(), self.images))
        await self._fetch_missing(responses)
        if not self._has_caught_up:
            is_complete = bool(responses) and not await self.files.incomplete()
            self._has_caught_up = is_alone or is_complete

    async def _clean_up(self) -> None:
        if self.files.images:
            try:
                await self.remove_unused(UNUSED_FOR_NS, last_explicit_pushes(self.files.images))
            except ClusterError:  # another manager leads
                await self.files.sweep()

    # -- for the API -------------------------------------------------------------------------

    @property
    def images(self) -> tuple[PushedImage, ...]:
        """The images that are kept."""
        return tuple(image for image in self.files.images if image.is_kept)

    def records(self) -> tuple[PushedImage, ...]:
        """Return all records; nodes may still have the images that were removed here."""
        return self.files.images

    def named(self, image: str) -> tuple[PushedImage, ...]:
        """Return the images that were pushed under a name."""
        return self.files.named(image)

    def node_platforms(self) -> Only:
        """Return the platforms for which images are stored, or none if that is all of them.

        All are stored while a node has an unknown architecture.
        """
        names = set()
        for node in self._store.view().nodes:
            if node.description is None:
                continue
            name = _ARCHITECTURES.get(node.description.platform.architecture)
            if name is None:
                return ()
            names.add(name)
        return tuple(Platform(architecture=name, os="linux") for name in sorted(names))

    def served_digests(self) -> set[str]:
        """Return the digests of the images that no node needs a registry for."""
        needed = set(self.node_platforms())
        kept = kept_platforms(self.files.images)
        return {digest for digest, only in kept.items() if not only or (needed and needed <= only)}

    async def push(
        self,
        image: str,
        digest: str,
        author: str,
        stacks: tuple[str, ...] = (),
        built_for: str = "",
        *,
        group: TaskGroup,
        lending: Sequence[str] = (),
        inputs: str = "",
    ) -> ImageCopies:
        """Name an image whose blobs are here, and bring it to the other managers.

        A deploy token must have sent each blob, unless one of the `lending` images has it. The
        exchanges with managers that the push does not wait for go on in `group`.
        """
        only = self.node_platforms() if image == stored_name(image, digest) else ()
        if token := token_of_author(author):
            await self.files.check_sent(image, digest, only, token, lending)
        pushed = await self.files.add(
            image, digest, author, stacks, only, built_for=built_for, inputs=inputs
        )
        others = self._others()
        exchanges = {addr: group.create_task(self._exchange_with(addr)) for addr in others}
        responses = await self._wait_for_majority(digest, exchanges)
        await self.files.save_if_possible()
        complete = sum(digest not in response.incomplete for response in responses.values())
        state = self._store.view()
        names = {node.manager_addr: node.shown_name for node in state.nodes}
        refusals = tuple(
            f"manager {names.get(addr, addr)} rejected it: {response.refused[digest]}"
            for addr, response in responses.items()
            if digest in response.refused
        )
        if len(refusals) * 2 > len(others) and digest not in used_digests(state):
            # Nodes give up once a majority lacks an image, so withdraw its name.
            await self.files.merge((replace(pushed, removed_at=pushed.pushed_at),))
            await self._exchange_with_all()
            await self.files.sweep()
            raise NoSpace(
                f"image {image}: a majority of managers must store it; {'; '.join(refusals)}"
            )
        return ImageCopies(
            image=pushed,
            managers=1 + len(others),
            copies=1 + complete,
            pending=len(responses) - complete - len(refusals),
            refusals=refusals,
        )

    async def _wait_for_majority(
        self, digest: str, exchanges: Mapping[str, _Exchange]
    ) -> dict[str, ImagesResponse]:
        """Wait until all exchanges are over, or enough for a push; return their responses."""
        while running := {addr: one for addr, one in exchanges.items() if not one.done()}:
            responses = _responses(exchanges).values()
            copies = 1 + sum(digest not in response.incomplete for response in responses)
            # The leader must know the image, as it judges the deployment that follows.
            leader = self._leader()
            if copies * 2 > 1 + len(exchanges) and leader and leader not in running:
                break
            await asyncio.wait(
                running.values(), timeout=_ELECTION_POLL_S, return_when=asyncio.FIRST_COMPLETED
            )
        # Calls to a dead manager must not pile up, and the later call has all records too.
        for addr, exchange in running.items():
            if addr in self._late:
                self._late[addr].cancel()
            self._late[addr] = exchange
        return _responses(exchanges)

    async def remove_unused(
        self, unused_for_ns: int, spared: Iterable[str] = ()
    ) -> tuple[tuple[PushedImage, ...], int]:
        """Remove the images that nothing has used for so long; return them and the freed bytes.

        The digests in `spared` stay too.
        """
        used = await self._store.update(lambda tx: used_digests(tx.state))
        used = used.union(spared, awaited_digests(self._store.view(), self.files.named))
        removed = await self.files.remove_unused(used, unused_for_ns=unused_for_ns)
        if removed:
            await self._exchange_with_all()
        return tuple(removed), await self.files.sweep(min(unused_for_ns, UNFINISHED_FOR_NS))

    async def remove(self, records: Iterable[PushedImage]) -> None:
        """Remove images from all managers."""
        if await self.files.remove(records):
            await self._exchange_with_all()
            await self.files.sweep()

    # -- between managers --------------------------------------------------------------------

    async def blob(self, _: NodeIdentity, request: BlobRequest) -> AsyncGenerator[BlobChunk]:
        """Stream a blob to a node, which must know its digest.

        Raises:
            NotFound: this manager does not have it, or it is asked for as an image and is none.
        """
        if request.is_image and all(one.digest != request.digest for one in self.files.images):
            raise NotFound(f"no image {request.digest}")
        offset = request.offset
        async with self._streams:
            while True:
                data, size = await self.files.read(request.digest, offset, CHUNK_BYTES)
                yield BlobChunk(size=size, data=data)
                offset += len(data)
                if offset >= size or not data:
                    return

    async def exchange(self, caller: NodeIdentity, request: ImagesRequest) -> ImagesResponse:
        """Merge the records of another manager, and fetch the blobs that are missing here."""
        self.files.merge_unsaved(request.images)
        await self.files.sweep()  # on a full disk, this makes the room for the records
        await self.files.merge(())
        node = self._store.view().node(caller.node_id)
        alive = [node.manager_status.addr] if node and node.manager_status else []
        await wait_at_most(FETCH_WAIT_S, self._fetch_missing(alive))
        incomplete = await self.files.incomplete()
        return ImagesResponse(
            images=self.files.images,
            incomplete=incomplete,
            refused={
                digest: self._refused[digest] for digest in incomplete if digest in self._refused
            },
        )

    async def _exchange_with_all(self) -> dict[str, ImagesResponse]:
        """Return the responses by address."""
        async with TaskGroup() as group:
            calls = {addr: group.create_task(self._exchange_with(addr)) for addr in self._others()}
        await self.files.save_if_possible()
        return _responses(calls)

    async def _exchange_with(self, addr: str) -> ImagesResponse | None:
        request = ImagesRequest(images=self.files.images)
        try:
            async with self._connect(addr) as channel:
                response = await channel.call(
                    methods.IMAGES_EXCHANGE, request, timeout_s=CALL_TIMEOUT_S
                )
        except ClusterError as error:
            log.debug("cannot exchange images", manager=addr, error=str(error))
            return None
        self.files.merge_unsaved(response.images)
        return response

    async def _fetch_missing(self, alive: Collection[str]) -> None:
        """Fetch the blobs that this manager lacks, as far as others have them.

        The managers that are known to be `alive` are asked first, as a dead one delays each blob.
        """

        def in_order() -> list[str]:
            return sorted(self._others(), key=lambda addr: addr not in alive)

        source = BlobSource(in_order, self._connect, asks_all=True)
        async with self._fetching:
            known = self._refused
            self._refused = {}
            for digest in await self.files.incomplete():
                try:
                    await self._fetch_image(source, digest)
                except NoSpace as error:
                    self._refused[digest] = str(error)
                    if digest not in known:
                        log.warning("no space for an image", image=digest, error=str(error))
                except ClusterError as error:
                    log.info("cannot fetch an image, retrying", image=digest, error=str(error))

    async def _fetch_image(self, source: BlobSource, digest: str) -> None:
        sizes = (image.size_bytes for image in self.files.images if image.digest == digest)
        size = max(sizes, default=0)
        only = kept_platforms(self.files.images).get(digest, ())
        while (blobs := await self.files.blobs_of(digest, only)).missing:  # manifests name more
            lacking = size - sum(blobs.found.values())
            for blob in blobs.missing:
                lacking -= (await self.files.blob(blob)).received_bytes
            for blob in blobs.missing:
                lacking -= await self._fetch_blob(source, blob, lacking)

    async def _fetch_blob(self, source: BlobSource, digest: str, lacking_bytes: int) -> int:
        """Fetch a blob, and return the bytes received.

        Before a large blob, it checks that `lacking_bytes`, the rest of the image, fit on the disk.
        """
        first = offset = (await self.files.blob(digest)).received_bytes
        async with aclosing(source.chunks(digest, offset)) as chunks:
            async for chunk in chunks:
                if offset == first and chunk.size > MAX_MANIFEST_BYTES:
                    await self.files.check_space(lacking_bytes)
                state = await self.files.write(digest, offset, chunk.size, chunk.data)
                offset += len(chunk.data)
                if state.received_bytes != offset:
                    break  # a client sends the same blob; the caller continues from there
        return offset - first


def _responses(exchanges: Mapping[str, _Exchange]) -> dict[str, ImagesResponse]:
    """Return the responses that have arrived, by address."""
    results = {addr: one.result() for addr, one in exchanges.items() if one.done()}
    return {addr: response for addr, response in results.items() if response is not None}


def used_digests(state: ClusterState) -> frozenset[str]:
    """Return the digests of the images, and of large paths, that must stay on the managers."""
    images = (image.partition("@")[2] for image in used_images(state).all)
    return frozenset(filter(None, images)) | digests_of_paths(state)


def digests_of_paths(state: ClusterState) -> frozenset[str]:
    """Return the digests of the large paths that services and revisions have."""
    paths = ((secret.spec.labels or {}).get(PACKS_LABEL, "") for secret in state.secrets)
    return frozenset(filter(None, paths))


def used_images(state: ClusterState) -> UsedImages:
    """Return the images of services, of their tasks, of revisions, and of data that is left."""
    live = (task for task in state.tasks if task.is_wanted or not task.status.state.is_terminal)
    templates = (
        *(service.spec.task_template for service in state.services),
        *(task.spec for task in live),
    )
    needed = frozenset(image for template in templates for image in images_of(template) if image)
    spare: dict[str, str] = {}
    of_tasks = ((task.spec, None) for task in state.tasks)
    for template, auth in (*rollback_templates(state), *of_tasks):
        own = registry_host(template.container_spec.image) if template.container_spec else ""
        for image in images_of(template):
            if image and image not in needed and not spare.get(image):
                spare[image] = auth.encoded if auth and registry_host(image) == own else ""
    for image in {one.image for one in data_images(state)} - needed:
        spare.setdefault(image, "")
    return UsedImages(needed, spare)


def rollback_templates(state: ClusterState) -> Iterator[tuple[TaskSpec, RegistryAuth | None]]:
    """Yield what a rollback can return to, with the login that it had."""
    for service in state.services:
        if service.previous_spec is not None:
            yield service.previous_spec.task_template, service.previous_registry_auth
    for revision in state.revisions:
        for spec in revision.services:
            yield spec.task_template, revision.login_of(spec.name)

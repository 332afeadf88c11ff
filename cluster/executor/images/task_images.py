"""Pulls the images of tasks through the engine, once for all tasks that wait for the same one.

A tag may name another image by now. So `container_creation` has it pulled again for each version of
a service, for example when a user forces an update to get the newest image, but not for each
restart, because registries limit the number of pulls.

This applies only to images that are known to come from their registry. Others were built, imported
or loaded on the node (`PulledImages`): a registry might have a foreign image of the same name.
Nor does it apply to the image of a database, whichever service runs it: a server that has the same
tag would get the newer image with its next task.

Images that users have pushed to the cluster come from its managers, through a registry on this node
(`cluster.features.registry`). The engine knows them by that registry's name.

This module matches text of the Docker Engine.
"""

import asyncio
import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Protocol

import msgspec

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.executor.images.image_pulls import ImagePulls, NoRoom
from cluster.model.ids import ServiceId
from cluster.model.images.image_origin import ImageOrigin, registry_host, repository, tagged_name
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.model.tasks.hooks import is_step
from cluster.model.tasks.task import Task
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.runtime.shared_calls import SharedCalls
from cluster.system.durable_files import replace_file
from stack.engine_api.databases import is_database
from stack.engine_api.docker_phrases import NO_SUCH_IMAGE
from stack.engine_api.login_advice import login_advice

_IS_ID: Final = re.compile(r"(sha256:)?[0-9a-f]{64}")
_INTERRUPTED: Final = re.compile("503 Service Unavailable|unavailable: |unexpected EOF")

_MAX_SERVICES = 10_000  # whose refreshed version is remembered
_MAX_NAMES = 100  # of images from the managers that are remembered

FILE_NAME: Final = "pulled-images.json"
MAX_RECORDS: Final = 1000  # the oldest are dropped first


class ClusterImages(Protocol):
    """The images that managers keep, for the engine of this node."""

    @property
    def login(self) -> str:
        """The credentials with which the engine pulls them, as in ``X-Registry-Auth``."""

    def name_of(self, image: str) -> str:
        """Return the engine's name for an image with a digest; "" if it cannot be pulled now."""

    async def has(self, image: str) -> bool:
        """Whether managers have an image, given with its digest.

        Raises:
            Unavailable: a manager that might have it does not respond.
        """


@dataclass(eq=False, repr=False)
class Images:
    """The images of this node's tasks."""

    _engine: Engine
    _records: PulledImages
    # the images of users, which the registry provides
    pushed: ExtensionPoint[ClusterImages | None] = field(
        default_factory=lambda: ExtensionPoint(None)
    )
    directories: Callable[[], Sequence[str]] = tuple  # where the engine keeps its data

    def __post_init__(self) -> None:
        self.pulls = ImagePulls(self._engine, self.directories)
        self._pulling: SharedCalls[str] = SharedCalls()
        self._origins: SharedCalls[ImageOrigin | None] = SharedCalls()
        self._refreshing: dict[ServiceId, asyncio.Lock] = {}
        self._refreshed: dict[ServiceId, int] = {}  # for which version of its spec
        self._from_managers: set[str] = set()

    def likely_name(self, image: str) -> str:
        """Return the engine's name for an image as of its last `pull`; it may be gone by now.

        This saves each task two inspections, which are slow with containerd's store.
        """
        pushed = self.pushed.value
        if pushed is None or image not in self._from_managers:
            return image
        return pushed.name_of(image) or image

    async def refresh(
        self, image: str, auth: RegistryAuth | None, service_id: ServiceId, spec_version: int
    ) -> None:
        """Pull the image that a tag names now; if that fails, the node's image is used.

        Nothing happens for digests and IDs, which never change their meaning, for images that the
        node does not have or that did not come from a registry, for those of databases, and when a
        service's version has been refreshed before.

        Raises:
            NoRoom: a newer image does not fit. That fails an update; later tasks use the old one.
            Unavailable: the engine cannot be reached.
        """
        if "@" in image or _IS_ID.fullmatch(image):
            return
        if len(self._refreshed) >= _MAX_SERVICES:
            self._refreshed.clear()
            self._refreshing.clear()
        async with self._refreshing.setdefault(service_id, asyncio.Lock()):
            if self._refreshed.get(service_id) == spec_version:
                return
            if await self._follows_its_tag(image):
                try:
                    await self.pull(image, auth)
                except NotFound as error:
                    log.warning(
                        "cannot refresh an image, using the one on this node",
                        image=image,
                        error=str(error),
                    )
                except NoRoom:
                    self._refreshed[service_id] = spec_version
                    raise
            self._refreshed[service_id] = spec_version

    async def _follows_its_tag(self, image: str) -> bool:
        """Whether an image came from its registry, and is not that of a database."""
        if is_database(image):
            return False
        if await self._engine.origin_source() == "nothing" and not self._records.has_name(image):
            return False  # the inspection of an image is slow with containerd's store
        origin = await self._origins.call(image, lambda: self._engine.image_origin(image))
        if origin is None:
            return False
        if origin.repositories is None:
            return self._records.has(image, origin.image_id)
        return repository(image) in origin.repositories

    async def pull(self, image: str, auth: RegistryAuth | None) -> str:
        """Pull an image, or wait for the same pull if it is in progress.

        `auth` is for its registry; the node's own logins are never used.

        Returns:
            The name by which the engine knows it.

        Raises:
            NotFound: ``No such image: X``, with the registry's message.
            NoRoom: it does not fit.
            Unavailable: the engine or the managers cannot be reached.
        """
        self._from_managers.discard(image)
        try:
            pushed = await self._pulling.call(image, lambda: self._pull_pushed(image))
        except NotFound:  # the managers may have stored it for other platforms only
            with contextlib.suppress(NotFound):
                return await self._pulling.call((image, auth), lambda: self._pull(image, auth))
            raise
        if not pushed:
            return await self._pulling.call((image, auth), lambda: self._pull(image, auth))
        if len(self._from_managers) >= _MAX_NAMES:
            self._from_managers.clear()
        self._from_managers.add(image)
        return pushed

    async def is_on_managers(self, image: str) -> bool:
        """Whether an image was pushed to the managers; ``pull_policy`` allows fetching those."""
        pushed = self.pushed.value
        if pushed is None or not pushed.name_of(image):
            return False
        return await pushed.has(image)

    async def pull_ahead(self, order: ImagesOrder) -> ImagesReport:
        """Pull the images of tasks that start later; one that was built here stays."""
        try:
            for image in order.pull:
                is_missing = await self._engine.image_origin(image) is None
                if is_missing or ("@" not in image and await self._follows_its_tag(image)):
                    await self.pull(image, order.auth)
        except ClusterError as error:
            return ImagesReport(error=str(error))
        return ImagesReport()

    async def _pull(self, image: str, auth: RegistryAuth | None) -> str:
        log.info("pulling image", image=image)
        try:
            await self.pulls.pull(image, None if auth is None else auth.encoded, image=image)
        except Unavailable, NoRoom:
            raise
        except ClusterError as error:
            advice = login_advice(str(error), is_sent=auth is not None)
            text = f"{NO_SUCH_IMAGE}: {image} (pull failed: {error})"
            raise NotFound(text, advice).because("no-image") from error
        await self._record(image)
        return image

    async def _pull_pushed(self, image: str) -> str:
        """Pull an image that was pushed to the cluster; "" if it was not.

        Raises:
            NotFound: the engine cannot use it, for example as it is for another platform.
            Unavailable: the engine or the managers cannot be reached.
        """
        pushed = self.pushed.value
        if pushed is None:
            return ""
        name = pushed.name_of(image)
        if not name:
            return ""
        if await self._engine.image_origin(name) is not None:
            return name
        with Unavailable.wraps(f"cannot ask the managers for image {image}", Unavailable):
            if not await pushed.has(image):
                return ""
        log.info("pulling image from the managers", image=image)
        try:
            await self.pulls.pull(name, pushed.login, image=image)
        except Unavailable, NoRoom:
            raise
        except ClusterError as error:
            reason = f"cannot get it from the managers: {error}"
            if _INTERRUPTED.search(str(error)):
                raise Unavailable(f"image {image}: {reason}") from error
            raise NotFound(f"{NO_SUCH_IMAGE}: {image} ({reason})").because("no-image") from error
        return name

    async def _record(self, image: str) -> None:
        """Record that an image was pulled, unless the engine records that itself."""
        if "@" in image:
            return
        with contextlib.suppress(ClusterError):  # the pull has succeeded in any case
            origin = await self._engine.image_origin(image)
            if origin is not None and origin.repositories is None:
                await self._records.add(image, origin.image_id)


class PulledImages:
    """IDs of pulled images by name, in a file, for engines that do not record them.

    A record is valid for one image ID: if another image is built or loaded under the same name, it
    did not come from a registry. A lost record does no harm: the image is then not refreshed.
    """

    def __init__(self, directory: Path) -> None:
        """Read the file in `directory`, which must exist when something is recorded."""
        self._path = directory / FILE_NAME
        self._ids: dict[str, str] = {}
        try:
            self._ids = msgspec.json.decode(self._path.read_bytes(), type=dict[str, str])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.DecodeError) as error:
            log.warning(
                "cannot read the records of pulled images", path=str(self._path), error=str(error)
            )

    def has(self, image: str, image_id: str) -> bool:
        """Whether the image of this ID was pulled as `image`."""
        return self._ids.get(tagged_name(image)) == image_id

    def has_name(self, image: str) -> bool:
        """Whether any image was pulled as `image`."""
        return tagged_name(image) in self._ids

    async def add(self, image: str, image_id: str) -> None:
        """Record that `image` was pulled and has this ID."""
        if self.has(image, image_id):
            return
        name = tagged_name(image)
        self._ids.pop(name, None)
        self._ids[name] = image_id
        while len(self._ids) > MAX_RECORDS:
            del self._ids[next(iter(self._ids))]
        try:
            await asyncio.to_thread(replace_file, self._path, [msgspec.json.encode(self._ids)])
        except OSError as error:
            log.warning("cannot record a pulled image", path=str(self._path), error=error.strerror)


def has_same_registry(task: Task, step: Task) -> bool:
    """Whether the image of a step is from the registry of its task's image.

    The login of the service is for that registry, and no other one gets it.
    """
    own, other = (one.spec.container for one in (task, step))
    return registry_host(own.image) == registry_host(other.image)


def image_user(task: Task) -> ServiceId:
    """Return the key for refreshing a task's image: the service's ID, plus a step's number."""
    if not is_step(task.id):
        return task.service_id
    return ServiceId(f"{task.service_id}.{task.id.rpartition('.')[2]}")

"""Records which images and builds the cluster has brought to this node's engine.

Only these are removed without a command. A lost record therefore does no harm: its image stays
until a user prunes it.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Final, Literal

import msgspec

from cluster.model.messages.node_images import BroughtImage, BuildPeriod
from cluster.runtime.log import log
from cluster.system.durable_files import replace_file

FILE_NAME: Final = "brought-images.json"
MOST_RECORDS: Final = 10_000
"""The oldest records beyond so many are dropped; only a cleanup that is turned off leaves them."""


class _File(msgspec.Struct, kw_only=True):
    format: Literal[1] = 1
    images: dict[str, BroughtImage] = {}
    builds: list[BuildPeriod] = []


class BroughtRecords:
    """The records of one node; changes stay in memory until `save`."""

    def __init__(self, directory: Path) -> None:
        """Read the file in `directory`."""
        self._path = directory / FILE_NAME
        self._file = _read(self._path)
        self._saved = msgspec.json.encode(self._file)
        self._saving = asyncio.Lock()

    @property
    def images(self) -> Mapping[str, BroughtImage]:
        """The images, by their IDs."""
        return self._file.images

    @property
    def builds(self) -> tuple[BuildPeriod, ...]:
        """The builds of which the engine may still have a cache."""
        return tuple(self._file.builds)

    def add_image(self, image_id: str, record: BroughtImage) -> None:
        """Record an image; the tags of an earlier record stay."""
        images = self._file.images
        earlier = images.pop(image_id, record)
        images[image_id] = BroughtImage(
            at=record.at,
            tags=tuple(sorted({*earlier.tags, *record.tags})),
            is_built=earlier.is_built or record.is_built,
        )
        if len(images) > MOST_RECORDS:
            del images[next(iter(images))]

    def add_build(self, build: BuildPeriod) -> None:
        """Record when the engine has built for the cluster."""
        self._file.builds = [*self._file.builds, build][-MOST_RECORDS:]

    def forget_images(self, image_ids: Iterable[str]) -> None:
        """Drop the records of images that the engine no longer has."""
        for image_id in image_ids:
            self._file.images.pop(image_id, None)

    def forget_builds(self, builds: Collection[BuildPeriod]) -> None:
        """Drop the records of builds that have left nothing."""
        self._file.builds = [build for build in self._file.builds if build not in builds]

    async def save(self) -> None:
        """Write the changes; if the disk is full, a later call writes them."""
        async with self._saving:
            content = msgspec.json.encode(self._file)
            if content == self._saved:
                return
            with log.warning_on(OSError, event="cannot record the images of the cluster"):
                await asyncio.to_thread(replace_file, self._path, [content])
                self._saved = content


def _read(path: Path) -> _File:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_File)
    except FileNotFoundError:
        return _File()
    except (OSError, msgspec.DecodeError) as error:
        log.warning("cannot read which images the cluster has brought", error=str(error))
        return _File()

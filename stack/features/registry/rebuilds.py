"""Keeps a new build from restarting a service with data, if it is the same as the running image.

Two builds of one source have different digests, if only for the dates of their files. So
`stack.features.registry.push` asks here, and names the running image as the new build if
`image_content` finds no difference. Otherwise the user gets a warning, unless the project has
changed the build's inputs (`stack.deploy.building.build_inputs`).

The running image is read from the manager, so it does not matter which client has pushed it.
"""

import json
import tempfile
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from io import BytesIO
from typing import IO, Final, NamedTuple

from stack.compose.builds import Build
from stack.compose.loader import Loaded
from stack.deploy.building.build_inputs import inputs_digest
from stack.deploy.images.image_digests import image_of
from stack.deploy.images.pulled_tags import tag_of
from stack.deploy.planning.plan import written_storage
from stack.deploy.planning.step_images import step_specs
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.anonymous_volumes import SERVICE_LABEL
from stack.engine_api.wording import name_some
from stack.errors import EngineError, StackError, reason_of
from stack.features.registry.held_blobs import HeldBlobs
from stack.features.registry.image_content import differences
from stack.translate.object_names import full_image

_NAMED_DIFFERENCES: Final = 3
_MAX_EARLY_BLOB_BYTES: Final = 256 * 1024
"""A running image's blob of this size is fetched in case it is needed, to save a round trip."""

_JOB_MODES: Final = frozenset({"ReplicatedJob", "GlobalJob"})

Advice = Callable[[Sequence[str]], str]
"""Says how the user's command builds only these services, of which there may be none."""


class _Verdict(NamedTuple):
    """How a new build relates to a running image; `surprise` is the reason for a warning."""

    is_same: bool = False
    surprise: str = ""


class Rebuilds:
    """The builds of one command, and the images with which the stack's services have data."""

    def __init__(self, client: EngineClient, loaded: Loaded, builds: Sequence[Build]) -> None:
        self._client = client
        self._services = loaded.root.below("services")
        self._builds = {full_image(build.image): build for build in builds}
        self._running = _images_with_data(client, loaded.compose.name)
        self._verdicts: dict[tuple[str, str, str], _Verdict] = {}
        self._warnings: dict[str, str] = {}  # by the image's full name
        self._formers: dict[str, Json] = {}  # what the manager has said of running images
        self._fetched: dict[str, bytes] = {}  # their small blobs
        self.inputs_of = cache(self._inputs_of)

    def may_keep(self, image: str) -> bool:
        """Whether a service with data runs an image of this name, and this command has built it."""
        return full_image(image) in self._running and full_image(image) in self._builds

    @contextmanager
    def fetching_running(self, likely: Collection[str]) -> Iterator[None]:
        """Fetch what comparisons begin with, for all images together.

        The first round trip is shared with the requests in the context. `likely` are the blobs that
        the builds are expected to have, which need no comparison.
        """
        client = self._client
        digests = (digest for name in self._builds for digest in self._running.get(name, ()))
        images = [digest for digest in digests if digest not in likely]
        states = [partial(client.pushed_image, image) for image in images]
        manifests = {image: partial(client.small_blob, image, image) for image in images}
        with client.reading_ahead(*states, *manifests.values()):
            yield
            with suppress(EngineError):  # the comparison asks again, and reports it
                self._formers = {image: client.pushed_image(image) for image in images}
            self._fetch(manifests)
        parts = {
            digest: partial(client.small_blob, digest, image)
            for image in images
            for digest in _small_parts(self._fetched.get(image, b""))
            if digest not in likely
        }
        with client.reading_ahead(*parts.values()):
            self._fetch(parts)

    def _fetch(self, reads: Mapping[str, Callable[[], bytes]]) -> None:
        for digest, read in reads.items():
            with suppress(EngineError):  # the comparison asks again, and reports it
                self._fetched[digest] = read()

    def kept_digest(self, image: str, digest: str, held: HeldBlobs) -> str:
        """Return the running image that is the same as the build with `digest`; "" for none."""
        name = full_image(image)
        for running, services in self._running[name].items():
            key = (name, running, digest)
            if key not in self._verdicts:  # a deployment of a plan asks twice
                self._verdicts[key] = self._compare(name, running, digest, held)
            verdict = self._verdicts[key]
            if verdict.is_same:
                return running
            if verdict.surprise:
                self._warnings[name] = (
                    f"image {image} restarts {', '.join(services)} on the same data, as"
                    f" {verdict.surprise}"
                )
        return ""

    def warnings(self, advice: Advice) -> list[str]:
        """Return a line for each build that may restart a service with data without need."""
        others = []
        for name in self._services.entries:
            service = self._services.below(name)
            is_wanted = full_image(service.text_at("image")) in self._builds.keys() - self._warnings
            if is_wanted and service.map_at("build"):
                others.append(name)
        return [
            f"{text}. To avoid that next time, {advice(others)}" for text in self._warnings.values()
        ]

    def _inputs_of(self, image: str) -> str:
        """Return the digest of a build's inputs; "" if it is unknown, or no service needs it."""
        name = full_image(image)
        services = map(self._services.below, self._services.entries)
        with_volumes = {
            full_image(one.text_at("image")) for one in services if one.items_at("volumes")
        }
        if name not in self._builds or name not in {*self._running, *with_volumes}:
            return ""
        return inputs_digest(self._builds[name], self._builds)

    def _compare(self, name: str, running: str, digest: str, held: HeldBlobs) -> _Verdict:
        if running == digest:
            return _Verdict()  # it is pushed as usual, in case the managers have lost it
        try:
            former = self._formers.get(running) or self._client.pushed_image(running)
            if not former["IsPushed"]:  # the build replaces a registry's image
                return _Verdict()
            found = differences(running, digest, partial(self._open_blob, held, running))
        except (StackError, ValueError, OSError) as error:
            reason = reason_of(error)
            return _Verdict(surprise=f"it cannot be compared with the running one ({reason})")
        if not found:
            return _Verdict(is_same=bool(former["Complete"]))
        where = name_some(found, _NAMED_DIFFERENCES)
        inputs = self.inputs_of(name)
        if not inputs or not former["Inputs"]:
            return _Verdict(surprise=f"the new build differs in {where}")
        if inputs == former["Inputs"]:
            return _Verdict(surprise=f"a rebuild of unchanged inputs differs in {where}")
        return _Verdict()

    @contextmanager
    def _open_blob(self, held: HeldBlobs, running: str, digest: str) -> Iterator[IO[bytes]]:
        """Open a blob that is held, or else fetch it from the manager."""
        if digest in self._fetched:
            yield BytesIO(self._fetched[digest])
            return
        if (own := held.open(digest)) is not None:
            with own:
                yield own
            return
        with tempfile.TemporaryFile(prefix="stack-running-") as file:
            file.writelines(self._client.read_blob(digest, running))
            file.seek(0)
            yield file


def rebuild_reads(client: EngineClient, stack: str) -> list[Callable[[], object]]:
    """Return the requests of a new `Rebuilds`, for a command that reads them ahead with others."""
    return [partial(client.stack_services, stack), client.volumes]


def _small_parts(manifest: bytes) -> list[str]:
    """Return the small blobs that a manifest names; none for an index or a malformed one."""
    try:
        content = json.loads(manifest)
        parts = (content["config"], *content["layers"])
        return [str(part["digest"]) for part in parts if part["size"] <= _MAX_EARLY_BLOB_BYTES]
    except ValueError, KeyError, TypeError:
        return []


def _images_with_data(client: EngineClient, stack: str) -> dict[str, dict[str, list[str]]]:
    """Return the services with data, by the full name of an image and then by its digest.

    Jobs are left out, as they have no container to keep.
    """
    with client.reading_ahead(*rebuild_reads(client, stack)):
        specs = [service["Spec"] for service in client.stack_services(stack)]
        names = _with_data(client, specs) if specs else set()
    found: dict[str, dict[str, list[str]]] = defaultdict(dict)
    for spec in sorted(specs, key=lambda spec: spec["Name"]):
        if spec["Name"] not in names or _JOB_MODES.intersection(spec.get("Mode") or ()):
            continue
        images = {
            (tag_of(one), image_of(one).partition("@")[2]) for one in (spec, *step_specs(spec))
        }
        for name, digest in images:
            if digest:
                found[name].setdefault(digest, []).append(spec["Name"])
    return dict(found)


def _with_data(client: EngineClient, specs: Sequence[Json]) -> set[str]:
    """Return the services that write to lasting storage, or have written to an image's VOLUME."""
    names = {spec["Name"] for spec in specs if written_storage(spec)}
    with suppress(EngineError):  # Docker Swarm has no such list
        written = (one for one in client.volumes()["Volumes"] if one.get("Content") == "written")
        names.update((one.get("Labels") or {}).get(SERVICE_LABEL, "") for one in written)
    return names

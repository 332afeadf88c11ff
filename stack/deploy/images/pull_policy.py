"""Applies ``--pull`` and the ``pull_policy`` of services to the lookups of `image_digests`.

Compose pulls to one engine. Here a deployment chooses one digest for all nodes, so to pull means to
ask the registry for a newer digest. A node that lacks the chosen image fetches it in any case.

A database without a ``pull_policy`` has `OF_DATABASE`. That is no part of its spec, so no service
restarts when it turns out to be a database.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Final, Literal, NamedTuple

from stack.compose.jobs import is_job
from stack.deploy.images.database_images import DatabaseImages
from stack.deploy.images.image_digests import (
    Distribution,
    Local,
    LookupResult,
    buildable_images,
    image_of,
    platforms_of,
    short_name,
)
from stack.deploy.images.registry_lookup import RegistryLookup
from stack.deploy.planning.plan import ObservedStack
from stack.deploy.planning.step_images import step_specs
from stack.engine.payloads import Json, Service
from stack.engine_api.durations import duration_s
from stack.errors import EngineError, StackError
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec
lazy from stack.engine_api.timestamps import unix_time  # few policies name a time

Pull = Literal["always", "missing", "never", "policy"]

SPARING: Final[tuple[Pull, ...]] = ("missing", "never")
"""The policies that prefer an image that the cluster has to the newest one of the registry."""

OF_DATABASE: Final = "database"
"""The default policy of a database: like "missing", but ``stack pull`` ships any of its tags."""

_JOB_MODES: Final = frozenset({"ReplicatedJob", "GlobalJob"})
_NAMED_PERIODS: Final = {"daily": "every_1d", "weekly": "every_1w"}


OfData = Callable[[str, str], Distribution | None]
"""Returns the digest with which a removed service has left its data, by image and service name."""


class SparingLookup(NamedTuple):
    """A lookup that asks a registry only for missing images, or with "never" not at all."""

    pull: Pull
    pushed: RegistryLookup  # asks no registry
    anywhere: RegistryLookup
    observed: ObservedStack
    local: Local
    of_data: OfData
    databases: DatabaseImages

    def find(self, image: str, login: str) -> LookupResult:
        """Return the pushed image, else that of a service or its data, else the manager's own."""
        if found := self._of_cluster(image):
            return found
        if known := self._known(image, ""):
            return known
        if self.asks_registry(image):
            return self.anywhere(image, login)
        return StackError(f"it was not asked because of --pull {self.pull}")

    def asks_registry(self, image: str) -> bool:
        """Whether `find` needs the registry of an image."""
        if self.pull != "missing" or self._of_cluster(image) or self._known(image, ""):
            return False
        return not self._is_loaded(image)

    def by_policy(
        self, specs: Iterable[Json], policies: Mapping[str, str], now_s: Callable[[], float]
    ) -> dict[str, LookupResult | None]:
        """Return `spared` for `resolve_images`: the services whose policy asks no registry now."""
        spared: dict[str, LookupResult | None] = {}
        for spec in specs:
            name = spec["Name"]
            image = image_of(spec)
            policy = policies.get(name, "")
            current = self.observed.services.get(name)
            is_running = current is not None and _runs(current, image)
            is_sparing = policy in {*SPARING, OF_DATABASE}
            if not is_sparing and not (is_running and _is_fresh(current, policy, now_s)):
                continue
            found = self._of_cluster(image)
            if found is None and not is_running:
                former = self.databases.former(spec) if self.databases.is_database(spec) else None
                if former is not None:  # without a digest, its node has the tag that it has run
                    spared[name] = _distribution_of(former)
                    continue
                found = self._known(image, name)
            if found is not None or is_running or policy == "never":
                spared[name] = found
        return spared

    def _of_cluster(self, image: str) -> LookupResult | None:
        """Return the image that was pushed under a name, or the refusal to use it."""
        found = self.pushed(image, "")
        is_denied = isinstance(found, EngineError) and found.status == HTTPStatus.FORBIDDEN
        return found if is_denied or (isinstance(found, Distribution) and found.is_pushed) else None

    def _known(self, image: str, service: str) -> Distribution | None:
        """Return the digest that a service has had, else that of another service or the engine."""
        own = self.of_data(image, service) if service else None
        return own or self._running(image) or self.of_data(image, "") or self._of_engine(image)

    def _running(self, image: str) -> Distribution | None:
        for service in self.observed.services.values():
            name, _, digest = image_of(service["Spec"]).partition("@")
            if digest and full_image(name) == full_image(image):
                return Distribution(digest, platforms_of(service["Spec"]), keeps_running=True)
        return None

    def _of_engine(self, image: str) -> Distribution | None:
        for pinned in self.local(image) or ():
            if short_name(pinned) == short_name(image):
                return Distribution(pinned.partition("@")[2], keeps_running=True)
        return None

    def _is_loaded(self, image: str) -> bool:
        """Whether a service runs the image without a digest, or the manager's engine has it so."""
        running = (image_of(service["Spec"]) for service in self.observed.services.values())
        return full_image(image) in map(full_image, running) or self.local(image) is not None


def data_lookup(records: Sequence[Json], built: Collection[str]) -> OfData:
    """Return a lookup in a stack's ``DataImages``; the name "" stands for any of the services.

    It passes over the images that are `built`, as a new build takes the place of a missing one.
    """

    def of_data(image: str, service: str) -> Distribution | None:
        if full_image(image) in built:
            return None
        for record in reversed(records):
            name, _, digest = record["Image"].partition("@")
            is_of_service = service in {"", record["Service"]}
            if digest and is_of_service and full_image(name) == full_image(image):
                return _distribution_of(record)
        return None

    return of_data


def policies_in(wanted: StackSpec, databases: DatabaseImages) -> dict[str, str]:
    """Return the ``pull_policy`` of the services that have one, and of their steps, by name.

    With a ``build``, ``never`` is left to `image_digests`, which has a missing image built. A
    database whose image the project builds gets no policy, as it follows its build.
    """
    services = wanted.tree.map_at("services") if wanted.tree is not None else None
    built = buildable_images(wanted)
    policies: dict[str, str] = {}
    for spec in wanted.services:
        key = spec["Name"].removeprefix(f"{wanted.name}_")
        service = services.map_at(key) if services is not None else None
        if service is None:
            continue
        policy = service.text_at("pull_policy")
        is_server = not is_job(service) and _JOB_MODES.isdisjoint(spec.get("Mode") or ())
        is_built = full_image(image_of(spec).partition("@")[0]) in built
        if not policy and is_server and not is_built and databases.is_database(spec):
            policy = OF_DATABASE
        if not policy or (policy == "never" and service.map_at("build")):
            continue
        policies |= {one["Name"]: policy for one in (spec, *step_specs(spec))}
    return policies


def _distribution_of(record: Json) -> Distribution | None:
    """Return the image that the managers have recorded for a service; None if it has no digest."""
    digest = record["Image"].partition("@")[2]
    return Distribution(digest, tuple(record["Platforms"]), keeps_running=True) if digest else None


def _runs(service: Service, image: str) -> bool:
    return full_image(image_of(service["Spec"]).partition("@")[0]) == full_image(image)


def _is_fresh(service: Service | None, policy: str, now_s: Callable[[], float]) -> bool:
    """Whether a policy such as ``daily`` has a period, and the service was updated in this one."""
    # Compose's pattern for the key lets other text stand beside the parts of the period.
    parts = re.findall("[0-9]{1,9}[wdhms]", _NAMED_PERIODS.get(policy, policy))
    period_s = sum(int(duration_s(part)) for part in parts)
    if service is None or not period_s:
        return False
    return unix_time(service["UpdatedAt"]) // period_s >= now_s() // period_s

"""Applies ``--pull missing`` and ``--pull never`` to the lookups of `image_digests`.

Compose pulls to one engine. Here a deployment chooses one digest for all nodes, so to pull means to
ask the registry for a newer digest. A node that lacks the chosen image fetches it in any case.
"""

from http import HTTPStatus
from typing import Final, Literal, NamedTuple

from stack.deploy.image_digests import (
    Distribution,
    Local,
    Lookup,
    LookupResult,
    image_of,
    platforms_of,
    short_name,
)
from stack.deploy.plan import ObservedStack
from stack.errors import EngineError, StackError
from stack.translate.object_names import full_image

Pull = Literal["always", "missing", "never", "policy"]

SPARING: Final[tuple[Pull, ...]] = ("missing", "never")
"""The policies that prefer an image that the cluster has to the newest one of the registry."""


class SparingLookup(NamedTuple):
    """A lookup that asks a registry only for missing images, or with "never" not at all."""

    pull: Pull
    pushed: Lookup  # asks no registry, unless the manager is of an older release
    anywhere: Lookup
    observed: ObservedStack
    local: Local

    def find(self, image: str, login: str) -> LookupResult:
        """Return the pushed image, else the one that runs, else the one in the manager's engine."""
        found = self.pushed(image, "")
        is_denied = isinstance(found, EngineError) and found.status == HTTPStatus.FORBIDDEN
        if is_denied or (isinstance(found, Distribution) and found.is_pushed):
            return found
        if known := self._running(image) or self._of_engine(image):
            return known
        if self.pull == "missing" and not self._is_loaded(image):
            return self.anywhere(image, login)
        return StackError(f"it was not asked because of --pull {self.pull}")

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

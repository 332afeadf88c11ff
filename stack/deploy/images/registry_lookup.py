"""Asks the connected manager for the digests of images, which it gets from their registries.

`stack.deploy.images.image_digests` decides what follows from the results.
"""

from collections.abc import Collection, Iterable
from functools import partial
from itertools import batched
from typing import NamedTuple

from stack.deploy.images.image_digests import Distribution, LookupResult
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.well_known import MAX_LOOKUPS
from stack.errors import EngineError, EngineUnreachable, LateResponse, StackError
from stack.translate.object_names import full_image


class Query(NamedTuple):
    """An image, and the encoded login at its registry or ""."""

    image: str
    login: str


class RegistryLookup:
    """The `Lookup` of a stack, which asks once for each image.

    `built` are the full names of the images that the stack's files can build. With `is_pushed` it
    finds only images that were pushed to the cluster.
    """

    def __init__(
        self,
        client: EngineClient,
        stack: str,
        built: Collection[str] = (),
        *,
        is_for_run: bool = False,
        is_pushed: bool = False,
    ) -> None:
        self._client = client
        self._stack = stack
        self._built = built
        self._purpose = {"is_for_run": is_for_run, "is_pushed": is_pushed}
        self._groups: dict[Query, tuple[str, ...]] = {}  # the images that share a request
        self._results: dict[Query, LookupResult] = {}

    def expect(self, queries: Iterable[Query]) -> None:
        """Announce lookups, so that they share a round trip and run side by side."""
        new = dict.fromkeys(queries).keys() - self._groups.keys() - self._results.keys()
        for login in sorted({query.login for query in new}):
            images = sorted(query.image for query in new if query.login == login)
            for group in batched(images, MAX_LOOKUPS, strict=False):
                self._groups.update((Query(image, login), group) for image in group)
                self._client.read_ahead(partial(self._ask_together, group, login))

    def __call__(self, image: str, login: str) -> LookupResult:
        """Return what the registry has, or why that is not known.

        Raises:
            EngineUnreachable: the manager is lost, which is not the registry's fault.
        """
        query = Query(image, login)
        if query not in self._results and query in self._groups:
            self._ask_for_group(self._groups[query], login)
        if query not in self._results:
            self._results[query] = _result_of(self._ask(image, login))
        return self._results[query]

    def _ask_for_group(self, group: tuple[str, ...], login: str) -> None:
        for image in group:
            del self._groups[Query(image, login)]
        try:
            shown = self._ask_together(group, login)
        except EngineError, LateResponse:  # each image then gets its own error, or its digest
            return
        self._results.update((Query(image, login), _result_of(shown[image])) for image in group)

    def _ask_together(self, group: Iterable[str], login: str) -> dict[str, Json | StackError]:
        images = {image: full_image(image) in self._built for image in group}
        return self._client.distributions(images, login, self._stack, **self._purpose)

    def _ask(self, image: str, login: str) -> Json | StackError:
        is_built = full_image(image) in self._built
        try:
            return self._client.distribution(
                image, login, self._stack, is_built=is_built, **self._purpose
            )
        except StackError as error:
            if isinstance(error, EngineUnreachable) and not isinstance(error, LateResponse):
                raise
            return error


def _result_of(shown: Json | StackError) -> LookupResult:
    if isinstance(shown, StackError):
        return shown
    try:
        digest = shown["Descriptor"]["digest"]
    except KeyError, TypeError:
        return StackError("the response has no digest")
    platforms = (
        {"Architecture": known.get("architecture", ""), "OS": known.get("os", "")}
        for known in shown.get("Platforms") or ()
    )
    return Distribution(
        digest,
        tuple(platform for platform in platforms if platform["Architecture"]),
        is_pushed=bool(shown.get("IsPushed")),
        keeps_running=bool(shown.get("KeepsRunning")),
        remark=shown.get("Remark", ""),
        other_stack=shown.get("OtherStack", ""),
    )

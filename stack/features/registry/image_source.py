"""Gets the blobs of images out of an engine, wherever that engine runs.

An engine that can reach this machine pushes to `stack.features.registry.relay`, and then reads only
the missing layers. An engine behind SSH gets a forwarded port for that. Any other engine has to
export the whole image, which `stack.features.registry.export` takes apart.
"""

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from stack.engine.local_engine import LocalEngine
from stack.engine.ssh_forwarding import forwarded_port
from stack.errors import StackError
from stack.features.registry.export import send_exported
from stack.features.registry.known_layers import KnownLayers
from stack.features.registry.relay import PushRegistry, Target
from stack.translate.object_names import pinned_image

_NOT_IN_PATHS: Final = re.compile(r"[^a-z0-9._/-]+")


class ImageSource:
    """Sends images of one engine to the target of a registry."""

    def __init__(
        self, engine: LocalEngine, registry: PushRegistry, known: KnownLayers, *, may_push: bool
    ) -> None:
        self._engine = engine
        self._registry = registry
        self._known = known
        self._may_push = may_push

    def send(self, image: str) -> bytes:
        """Send the blobs of an image that the target lacks; returns the image's manifest.

        Raises:
            StackError: the engine or the target refuses.
        """
        if self._may_push:
            try:
                return self._push(image)
            except StackError:
                if self._registry.was_reached:
                    raise
                self._may_push = False
        return send_exported(self._engine, image, self._registry.target, self._known)

    def _push(self, image: str) -> bytes:
        """Have the engine push an image; returns its manifest."""
        name, _, tag = pinned_image(image, "").removesuffix("@").rpartition(":")
        path = _NOT_IN_PATHS.sub("-", name.lower()).strip("-")
        repository = f"{self._registry.address}/{path}"
        self._engine.tag(image, repository, tag)
        try:
            for progress in self._engine.push(repository, tag, self._registry.login):
                if "errorDetail" in progress or "error" in progress:  # deprecated since API 1.48
                    detail = progress.get("errorDetail") or {}
                    reason = detail.get("message") or progress.get("error")
                    problem = f"cannot push {image}: {reason or 'the engine gives no reason'}"
                    raise self._registry.error or StackError(problem)
        finally:
            self._engine.untag(f"{repository}:{tag}")
        manifest = self._registry.manifests.get(f"{path}:{tag}")
        if manifest is None:
            raise StackError(f"cannot push {image}: the engine sent no manifest")
        return manifest


@contextmanager
def image_source(engine: LocalEngine, target: Target, known: KnownLayers) -> Iterator[ImageSource]:
    """Yield a source that sends the images of `engine` to `target`."""
    with ExitStack() as opened:
        registry = opened.enter_context(PushRegistry(target))
        may_push = True
        if engine.endpoint.scheme == "ssh":
            may_push = opened.enter_context(forwarded_port(engine.endpoint, registry.address))
        yield ImageSource(engine, registry, known, may_push=may_push)

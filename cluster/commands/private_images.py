"""Keeps a deploy token from running the private images of other stacks.

Nodes share their images among all stacks, and fetch pushed ones by digest. So whether a token may
run an image is decided here, when it writes a service or a one-off task. `image_scope` says which
pushed images are open to a token, and `cluster.api.token_images` asks registries.

An image is *private* to another stack if it was pushed, built or stored for that stack, if that
stack pulls it with a registry login, or if it runs there and is named after that stack. Such an
image may be public all the same. So a token may use it if its registry gives it to that token.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from typing import Final, NamedTuple

from cluster.commands.image_scope import is_open_to
from cluster.commands.token_scope import denied
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.hooks import images_of
from cluster.model.image_origin import registry_host, repository
from cluster.model.pushed_image import PushedImage
from cluster.model.registry_login import RegistryAuth, decode_registry_auth
from cluster.model.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.task import Task
from cluster.model.token import DeployToken
from cluster.store.change import Created, Deleted
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_IMAGE_ID: Final = re.compile(r"(sha256:)?[0-9a-f]{1,64}")
"""The engine takes any beginning of an image's ID for that image."""

_NODE_REGISTRY: Final = re.compile(r"\A127\.0\.0\.1:[0-9]+/")
"""Begins the names under which engines keep the images that they have from the managers."""

_PUBLIC_REGISTRIES: Final = frozenset({"docker.io", "ghcr.io", "quay.io", "registry.gitlab.com"})
"""These confirm only images that they have. A registry that a token's holder runs confirms any."""


class ImageUse(NamedTuple):
    """An image that a service runs, and the service's login if it is for the image's registry."""

    image: str
    stack: str
    service: str
    login: RegistryAuth | None


class UnconfirmedImages(PermissionDenied):
    """A token may run some images only if their registries give them to it."""

    def __init__(self, token: DeployToken, uses: Iterable[ImageUse]) -> None:
        self.uses = tuple(uses)
        super().__init__(str(refusal(token, self.uses[0])))


def check_images(
    tx: Transaction,
    before: ClusterState,
    token: DeployToken,
    records: Iterable[PushedImage],
    confirmed: Collection[ImageUse] = (),
) -> None:
    """Check the images that a token's request has given to services, steps and one-off tasks.

    `records` are those of all pushed images. The registries have `confirmed` some uses.

    Raises:
        UnconfirmedImages: the request is allowed once the registries have confirmed these uses.
        PermissionDenied: an image is named by its ID, or is private to another stack.
    """
    known = KnownImages(before, token, records)
    doubtful: dict[tuple[str, RegistryAuth | None], ImageUse] = {}
    for service in _written_services(tx):
        former = before.service(service.id)
        kept = set(images_of(former.spec.task_template)) if former else set()
        for use in _uses(service.spec, service.registry_auth):
            if use.image in kept or known.is_own(use.image):
                continue
            if is_image_id(use.image):
                what = f"give {use.service} the image {use.image}, which reads as an ID"
                raise denied(token, what, "name the image by its repository and tag")
            registries = known.private_in(use.image)
            if not registries:
                continue
            if registry_host(use.image) not in registries | _PUBLIC_REGISTRIES:
                raise refusal(token, use)
            doubtful.setdefault((use.image, use.login), use)
    if unconfirmed := [use for use in doubtful.values() if use not in confirmed]:
        raise UnconfirmedImages(token, unconfirmed)


def is_image_id(image: str) -> bool:
    """Whether the engine may take a name for the ID of an image."""
    return _IMAGE_ID.fullmatch(image) is not None


def refusal(token: DeployToken, use: ImageUse) -> PermissionDenied:
    """Return the error for an image that the token has not shown to be its own or public."""
    return denied(
        token,
        f"give {use.service} the image {use.image}",
        "its registry has not confirmed that the token may pull it; deploy with "
        "--with-registry-auth or --store-images, or have an administrator deploy the stack once",
    )


class KnownImages:
    """The images of a token's stacks and of the others; each is collected when first needed."""

    def __init__(
        self, state: ClusterState, token: DeployToken, records: Iterable[PushedImage]
    ) -> None:
        """Look at the whole `state`, and at the `records` of all pushed images."""
        self._state = state
        self._token = token
        self._records = records

    def is_own(self, image: str) -> bool:
        """Whether the token's stacks have run an image, or a pushed one with its digest is open."""
        digest = _digest(image)
        if (digest or image) in self._own:
            return True
        return any(map(self._is_open, self._records_by_key.get(digest, ())))

    def private_in(self, image: str) -> frozenset[str]:
        """Return the registries under which an image is private to others; none if it is not."""
        name = _repository(image)
        keys = (name, _digest(image))
        named = self._records_by_key.get(name, ())
        if any(map(self._is_open, named)):
            named = ()
        records = (*named, *self._records_by_key.get(_digest(image), ()))
        images = [record.name for record in records if not self._is_open(record)]
        for key in keys:
            images += (use.image for use in self._others.get(key, ()) if _is_private(use))
        return frozenset(map(registry_host, images))

    def _is_open(self, record: PushedImage) -> bool:
        return is_open_to(self._token, self._state, record)

    @cached_property
    def _all_uses(self) -> tuple[ImageUse, ...]:
        """The images that all services run, and those to which they can be rolled back."""
        found: list[ImageUse] = []
        for service in self._state.services:
            found += _uses(service.spec, service.registry_auth)
            if service.previous_spec is not None:
                found += _uses(service.previous_spec, service.previous_registry_auth)
        for revision in self._state.revisions:
            for spec in revision.services:
                found += _uses(spec, revision.login_of(spec.name))
        for task in self._state.tasks.find("one-off", ""):
            if service_of_run := self._state.service_of(task):
                found += _uses(service_of_run.spec, service_of_run.registry_auth)
        return tuple(dict.fromkeys(found))

    @cached_property
    def _own(self) -> frozenset[str]:
        """The digests of the images of the token's stacks, and the names of those without one."""
        own = (use.image for use in self._all_uses if self._token.covers(use.stack))
        return frozenset(_digest(image) or image for image in own)

    @cached_property
    def _others(self) -> dict[str, list[ImageUse]]:
        """The images of other stacks, by repository and by digest."""
        found: dict[str, list[ImageUse]] = {}
        for use in self._all_uses:
            if not self._token.covers(use.stack):
                for key in filter(None, (_repository(use.image), _digest(use.image))):
                    found.setdefault(key, []).append(use)
        return found

    @cached_property
    def _records_by_key(self) -> dict[str, list[PushedImage]]:
        """The records by digest, and by repository unless anyone may store an image under it."""
        found: dict[str, list[PushedImage]] = {}
        for record in self._records:
            found.setdefault(record.digest, []).append(record)
            if not record.is_stored:
                found.setdefault(_repository(record.name), []).append(record)
        return found


def _written_services(tx: Transaction) -> Iterator[Service]:
    """Yield the services that a transaction has written, and a stand-in for each new run."""
    for change in tx.changes:
        item = change.item
        if isinstance(item, Service) and not isinstance(change, Deleted):
            yield item
        elif isinstance(item, Task) and item.one_off and isinstance(change, Created):
            yield from filter(None, [tx.state.service_of(item)])


def _uses(spec: ServiceSpec, login: RegistryAuth | None) -> Iterator[ImageUse]:
    """Yield the images of a service and of its steps."""
    for image in filter(None, images_of(spec.task_template)):
        has_login = registry_host(image) == registry_host(spec.image)
        yield ImageUse(image, stack_of(spec.labels), spec.name, login if has_login else None)


def _is_private(use: ImageUse) -> bool:
    """Whether a service pulls its image with a login, or has the name that a build would get."""
    prefixes = tuple(use.stack.lower() + separator for separator in "-_")
    return repository(use.image).startswith(prefixes) or _has_credentials(use.login)


def _has_credentials(login: RegistryAuth | None) -> bool:
    """Whether a login is not the empty one that Docker's client sends when it has none."""
    try:
        members = decode_registry_auth(login.encoded) if login else {}
    except InvalidArgument:
        return True
    return any(value for name, value in members.items() if name.lower() != "serveraddress")


def _repository(image: str) -> str:
    """Return the same repository for all names under which an engine may find an image."""
    return repository(_NODE_REGISTRY.sub("", image)).lower()


def _digest(image: str) -> str:
    return image.partition("@")[2].lower()

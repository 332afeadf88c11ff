"""Keeps a deploy token from running the private images of other stacks.

Nodes share their images among all stacks, and fetch pushed ones by digest. So whether a token may
run an image is decided here, when it writes a service or a one-off task. `image_scope` says which
pushed images are open to a token, and `cluster.api.tokens.token_images` asks registries.

An image is *private* to another stack if it was pushed, built or stored for that stack, if that
stack pulls it with a registry login, or if it runs there and is named after that stack. Such an
image may be public all the same. So a token may use it if a registry *confirms* it: if that
registry gives the image to the service's login, or to a client without a login.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from typing import Final, NamedTuple

from cluster.commands.access.token_scope import denied
from cluster.commands.images.image_scope import is_open_to
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.images.image_origin import registry_host, repository, tagged_name
from cluster.model.images.pushed_image import PushedImage
from cluster.model.images.registry_login import RegistryAuth, decode_registry_auth
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import images_of
from cluster.model.tasks.task import Task
from cluster.model.token import DeployToken
from cluster.store.change import Created, Deleted
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.built_images import run_name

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


class Pull(NamedTuple):
    """What a registry is asked to confirm."""

    image: str
    login: RegistryAuth | None


class Doubt(NamedTuple):
    """A token gets the `refusal` of an image unless a registry confirms one of the `pulls`."""

    pulls: tuple[Pull, ...]
    refusal: PermissionDenied

    def is_settled(self, confirmed: Collection[Pull]) -> bool:
        """Whether one of the pulls is confirmed."""
        return any(pull in confirmed for pull in self.pulls)


class UnconfirmedImages(PermissionDenied):
    """A token may run some images only if registries confirm them."""

    def __init__(self, doubts: Iterable[Doubt]) -> None:
        self.doubts = tuple(doubts)
        super().__init__(str(self.doubts[0].refusal))


def check_images(
    tx: Transaction,
    before: ClusterState,
    token: DeployToken,
    records: Iterable[PushedImage],
    confirmed: Collection[Pull] = (),
) -> None:
    """Check the images that a token's request has given to services, steps and one-off tasks.

    `records` are those of all pushed images. The registries have `confirmed` some pulls.

    Raises:
        UnconfirmedImages: the request is allowed once registries have settled these doubts.
        PermissionDenied: an image is named by its ID, or is private to another stack.
    """
    known = KnownImages(before, token, records)
    doubts: dict[tuple[Pull, ...], Doubt] = {}
    for service in _written_services(tx):
        former = before.service(service.id)
        kept = set(images_of(former.spec.task_template)) if former else set()
        for use in _uses(service.spec, service.registry_auth):
            if use.image in kept or known.is_own(use.image):
                continue
            if doubt := _doubt_about(use, token, known):
                doubts.setdefault(doubt.pulls, doubt)
    if unsettled := [doubt for doubt in doubts.values() if not doubt.is_settled(confirmed)]:
        raise UnconfirmedImages(unsettled)


def is_image_id(image: str) -> bool:
    """Whether the engine may take a name for the ID of an image."""
    return _IMAGE_ID.fullmatch(image) is not None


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

    def may_be_on_nodes(self, image: str) -> bool:
        """Whether an image has only a tag, under which another stack's image was built or pushed.

        A node that has built that image keeps the tag, and prefers it to the registry's image.
        """
        if _digest(image):
            return False
        name = tagged_name(_NODE_REGISTRY.sub("", image))
        records = self._closed_records(_repository(image))
        return any(record.name in {name, run_name(name)} for record in records)

    def private_in(self, image: str) -> frozenset[str]:
        """Return the repositories under which an image is private to others; none if it is not.

        A private digest decides alone, because a token's holder can choose the name beside it.
        """
        return self._private_by(_digest(image)) or self._private_by(_repository(image))

    def _private_by(self, key: str) -> frozenset[str]:
        """Return the repositories of others' private images with this digest or repository."""
        images = [record.name for record in self._closed_records(key)]
        images += (use.image for use in self._others.get(key, ()) if _is_private(use))
        return frozenset(map(_repository, images))

    def _closed_records(self, key: str) -> list[PushedImage]:
        return [one for one in self._records_by_key.get(key, ()) if not self._is_open(one)]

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


def _doubt_about(use: ImageUse, token: DeployToken, known: KnownImages) -> Doubt | None:
    """Return what registries must confirm of an image that is not the token's; None for nothing.

    Raises:
        PermissionDenied: no registry's confirmation would say what a node runs under that name.
    """
    what = f"give {use.service} the image {use.image}"
    if is_image_id(use.image):
        way_out = "name the image by its repository and tag"
        raise denied(token, f"{what}, which reads as an ID", way_out)
    if known.may_be_on_nodes(use.image):
        way_out = (
            "nodes may have another stack's image under that tag; write the image with its "
            "digest, or have an administrator deploy the stack once"
        )
        raise denied(token, what, way_out)
    repositories = known.private_in(use.image)
    if not repositories:
        return None
    if registry_host(use.image) in {*map(registry_host, repositories), *_PUBLIC_REGISTRIES}:
        way_out = (
            "its registry has not confirmed that the token may pull it; deploy with "
            "--with-registry-auth or --store-images, or have an administrator deploy the stack once"
        )
        return Doubt((Pull(use.image, use.login),), denied(token, what, way_out))
    # The image's own registry could confirm anything, and its login is for no other registry.
    digest = _digest(use.image)
    pulls = tuple(Pull(f"{name}@{digest}", None) for name in sorted(repositories) if digest)
    way_out = (
        "the cluster has it from another source, which has not confirmed that it is public; "
        "deploy with --store-images, or have an administrator deploy the stack once"
    )
    return Doubt(pulls, denied(token, what, way_out))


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

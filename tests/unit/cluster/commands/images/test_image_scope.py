"""Which stacks may use a pushed image, and which names a token may push."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from cluster.commands.images.image_choice import Purpose
from cluster.commands.images.image_scope import (
    check_push,
    choice_for,
    owner_of_image,
    pinned,
    stacks_of_image,
)
from cluster.errors import PermissionDenied
from cluster.model.ids import TokenId
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import Named, PushedImage
from cluster.model.meta import Meta
from cluster.model.placement import Platform
from cluster.model.services.service import ReplicatedMode, ServiceMode, ServiceSpec, TaskExtensions
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.store.change import Created
from cluster.store.state import ClusterState
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.commands.transactions import spec
from tools.support.builders import make_service

AMD64 = Platform(architecture="amd64", os="linux")


def token(*stacks: str, name: str = "ci") -> DeployToken:
    return DeployToken(id=TokenId(name), meta=Meta(), name=name, digest="", stacks=stacks)


def pushed(at: int, *stacks: str, by: str = "token ci", name: str = "redis:8") -> PushedImage:
    """An image that was pushed at a time, which its digest shows."""
    return PushedImage(
        name=name,
        digest=f"sha256:{at:064}",
        pushed_at=Timestamp(at),
        author=by,
        stacks=stacks,
        platforms=(AMD64,),
    )


def service(stack: str, image: str) -> ServiceSpec:
    plain = spec(f"{stack}_web")
    container = plain.task_template.container_spec
    assert container is not None
    template = replace(plain.task_template, container_spec=replace(container, image=image))
    return replace(plain, labels={NAMESPACE_LABEL: stack}, task_template=template)


def state_of(*items: ServiceSpec | DeployToken) -> ClusterState:
    objects = (
        replace(make_service(f"s{number}"), spec=item) if isinstance(item, ServiceSpec) else item
        for number, item in enumerate(items)
    )
    return ClusterState().apply([Created(item) for item in objects])


def image_of(wanted: ServiceSpec) -> str:
    container = wanted.task_template.container_spec
    assert container is not None
    return container.image


def among(*images: PushedImage) -> Named:
    """A lookup in these images."""
    return lambda image: [one for one in images if one.name == tagged_name(image)]


def newest_for(
    state: ClusterState, named: Named, image: str, stacks: tuple[str, ...]
) -> PushedImage | None:
    choice = choice_for(state, named, image, stacks, Purpose())
    return choice.image if choice else None


ADMIN = "user root"
OLD, NEW = pushed(1, by=ADMIN), pushed(2, "redis", "cache-*")


@pytest.mark.parametrize(
    ("images", "stacks", "expected"),
    [
        ((NEW,), ("redis",), NEW),
        ((NEW,), ("cache-eu",), NEW),
        ((NEW,), ("shop",), None),
        ((NEW,), ("",), None),  # an administrator who does not say for which stack
        ((pushed(2, "*"),), ("",), None),
        ((OLD, NEW), ("redis",), NEW),
        ((OLD, NEW), ("shop",), OLD),
        ((OLD, NEW), ("",), OLD),
        ((pushed(3, by=ADMIN), NEW), ("redis",), pushed(3, by=ADMIN)),
        # a token that does not say for which of its stacks
        ((OLD, NEW), ("cache-*", "redis"), NEW),
        ((OLD, NEW), ("redis", "shop"), OLD),
        ((NEW,), ("cache*",), None),
        ((pushed(2, "*"),), ("stackyard-entry",), None),
    ],
)
def test_an_image_pushed_by_a_token_is_used_only_by_its_stacks(
    images: tuple[PushedImage, ...], stacks: tuple[str, ...], expected: PushedImage | None
) -> None:
    for name in ("redis:8", "docker.io/library/redis:8"):
        assert newest_for(ClusterState(), among(*images), name, stacks) == expected
    assert newest_for(ClusterState(), among(*images), "redis", stacks) is None


def test_a_pinned_image_is_found_only_by_the_current_digest_of_its_tag() -> None:
    for digest, expected in ((OLD.digest, OLD), (NEW.digest, None)):
        assert (
            newest_for(ClusterState(), among(OLD, NEW), f"redis:8@{digest}", ("shop",)) == expected
        )


def test_a_push_without_stacks_belongs_to_the_stack_in_its_name() -> None:
    image = pushed(1, name="shop-web:1")
    state = state_of(service("shop", "x"), service("shop-admin", "x"))
    assert stacks_of_image(state, image) == ("shop",)
    assert newest_for(state, among(image), "shop-web:1", ("shop",)) == image
    assert newest_for(state, among(image), "shop-web:1", ("shop-admin",)) is None
    assert stacks_of_image(ClusterState(), image) == ()
    assert newest_for(ClusterState(), among(image), "shop-web:1", ("shop",)) is None


def test_a_tag_is_pinned_to_the_image_pushed_for_the_stack() -> None:
    wanted = pinned(ClusterState(), among(OLD, NEW), service("redis", "redis:8"), None)
    assert image_of(wanted) == f"redis:8@{NEW.digest}"
    placement = wanted.task_template.placement
    assert placement is not None
    assert placement.platforms == (AMD64,)


@pytest.mark.parametrize(
    ("sent", "images"),
    [
        (service("shop", "redis:8"), (OLD, NEW)),
        (service("", "redis:8"), (OLD, NEW)),
        (service("redis", f"redis:8@{OLD.digest}"), (OLD, NEW)),
        (service("redis", "redis:9"), (OLD, NEW)),
        (service("redis", "redis:8"), (OLD,)),  # clients get its digest themselves
        (service("redis", ""), (OLD, NEW)),
    ],
)
def test_other_images_are_not_pinned(sent: ServiceSpec, images: tuple[PushedImage, ...]) -> None:
    assert pinned(ClusterState(), among(*images), sent, None) == sent


def test_a_token_uses_only_images_named_after_its_stacks() -> None:
    image, sent = pushed(1, "shop", "blog", name="shop-web:1"), service("blog", "shop-web:1")
    assert pinned(ClusterState(), among(image), sent, token("blog")) == sent
    assert pinned(ClusterState(), among(image), sent, token("shop", "blog")) != sent


def test_an_update_with_the_same_image_does_not_pin_it() -> None:
    state, sent = ClusterState(), service("redis", "redis:8")
    scaled = replace(sent, mode=ServiceMode(replicated=ReplicatedMode(replicas=7)))
    assert pinned(state, among(NEW), scaled, None, sent) == scaled
    other = service("redis", "redis:7")
    assert image_of(pinned(state, among(NEW), scaled, None, other)).endswith(NEW.digest)


def _step(stack: str, image: str) -> ServiceSpec:
    """A service that runs an image in a step before its start."""
    plain = service(stack, "other")
    step = PreStartStep(template={"ContainerSpec": {"Image": image}})
    template = replace(plain.task_template, extensions=TaskExtensions(pre_start=(step,)))
    return replace(plain, task_template=template)


def _runs(stack: str) -> Iterator[ServiceSpec]:
    for image in (
        "redis",
        "redis:7",
        "library/redis",
        "docker.io/redis:8",
        "docker.io/library/redis:8",
        "index.docker.io/library/redis",
        "Docker.io/library/redis",
        f"redis:8@{OLD.digest}",
    ):
        yield service(stack, image)
        yield _step(stack, image)


@pytest.mark.parametrize("running", list(_runs("shop")))
def test_a_token_cannot_push_a_name_that_another_stack_runs(running: ServiceSpec) -> None:
    with pytest.raises(PermissionDenied, match="use `image: redis/app`"):
        check_push(token("redis"), state_of(running), (OLD,), "redis:8")
    nowhere = replace(running, labels={})
    with pytest.raises(PermissionDenied):
        check_push(token("redis"), state_of(nowhere), (OLD,), "redis:8")
    check_push(token("redis", "shop"), state_of(running), (OLD,), "redis:8")
    check_push(token("redis"), state_of(running), (OLD,), "redis/cache")


def test_a_token_may_push_again_though_another_stack_runs_its_image() -> None:
    state = state_of(service("shop-test", f"shop-web:1@{NEW.digest}"))
    image = replace(NEW, name="shop-web:1", stacks=("shop",))
    check_push(token("shop", name="renamed"), state, (image,), "shop-web:2")
    with pytest.raises(PermissionDenied):
        check_push(token("shop"), state, (replace(image, stacks=("blog",)),), "shop-web:2")


def test_a_refused_push_suggests_another_name() -> None:
    for name, other in (("shop-web", "shop/web"), ("shop/web", "shop/web-shop")):
        with pytest.raises(PermissionDenied, match=f"use `image: {other}`"):
            check_push(token("shop"), state_of(service("blog", name)), (), name)


def test_the_longest_matching_stack_name_owns_an_image() -> None:
    state = state_of(service("shop", "x"), token("shop-admin"))
    owners = {name: owner_of_image(state, name) for name in ("shop", "shop-admin_a/b", "shopping")}
    assert owners == {"shop": "shop", "shop-admin_a/b": "shop-admin", "shopping": ""}


def test_capital_letters_of_a_stack_do_not_matter_for_its_images() -> None:
    state = state_of(service("Shop-Admin", "x"))
    check_push(token("Shop-*"), state, (), "shop-admin-web")
    assert owner_of_image(state, "shop-admin-web") == "Shop-Admin"
    with pytest.raises(PermissionDenied, match="use `image: shop/admin-web`"):
        check_push(token("Shop"), state, (), "shop-admin-web")

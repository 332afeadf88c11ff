"""Chooses which of the images that were pushed under one name a stack's services run.

The rule: a service runs the image that was last built for its stack, unless that was rolled back.
Otherwise it keeps the image that it runs. An *explicit* push, as by ``stack image push``, counts as
a build for every stack, and a rollback does not undo it. A stack that builds no image of that name
takes the last build of another stack, if that is newer than the last explicit push.

A build is *rolled back* once a service has had it and has then got another image of the same name,
no matter who changed the service. Building it again takes that back. `with_deployments` records
these changes with the images, as revisions are deleted sooner than images are.

`image_scope` first decides which images a stack may use at all.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import ImageDeployment, Named, PushedImage, latest_stamps
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import images_of
from cluster.model.units import Timestamp
from stack.engine_api.built_images import Remark


class Purpose(NamedTuple):
    """What an image is looked up for; Docker's clients name no stack."""

    stack: str = ""
    is_built: bool = False  # the stack's files can build the image
    is_run: bool = False  # for a one-off task


class ImageChoice(NamedTuple):
    """The image for a stack's services.

    With `keeps_running`, a service that has an image of that name keeps it, and only the other
    services get `image`. `other_stack` is the stack that the `remark` is about, if any.
    """

    image: PushedImage
    keeps_running: bool = False
    remark: Remark = ""
    other_stack: str = ""


def choose_image(
    images: Sequence[PushedImage], purpose: Purpose, of_runs: Sequence[PushedImage] = ()
) -> ImageChoice | None:
    """Choose among the `images` of one name; None leaves the name to its registry.

    `of_runs` were built under that name only for ``stack run``, and only such a task gets them.
    """
    stack = purpose.stack
    own = _last_pushed_for(images, stack)
    if own is not None and not _follows_other_stack(images, purpose):
        choice = _own_choice(images, own, stack)
    else:
        choice = _choice_of_other_stacks(images, purpose)
    of_run = _last_pushed_for(of_runs, stack)
    own_at = own.pushed_for(stack) if own else 0
    if of_run is None or of_run.pushed_for(stack) < own_at:
        return choice
    if choice is not None and choice.image.digest == of_run.digest:
        return choice
    if purpose.is_run:
        return ImageChoice(of_run, remark="taken from run")
    if choice is None or choice.remark:
        return choice
    return choice._replace(remark="newer of run")


def awaited_builds(named: Named, services: Iterable[Service]) -> Iterator[str]:
    """Yield the digests of the builds that the next deployment of these services would take."""
    for service in services:
        stack = stack_of(service.spec.labels)
        for image in filter(None, images_of(service.spec.task_template)):
            last = _last_pushed_for(tuple(named(image)), stack)
            if last is None or last.pushed_explicitly_at == last.pushed_for(stack):
                continue
            if not _is_rolled_back(last, stack, last.pushed_for(stack)):
                yield last.digest


def with_deployments(named: Named, service: Service) -> Iterator[PushedImage]:
    """Yield the records of the images that a service has newly got or given up."""
    stack = stack_of(service.spec.labels)
    if not stack:
        return
    running = [image for image in images_of(service.spec.task_template) if image]
    for name in dict.fromkeys(map(tagged_name, running)):
        digests = {image.partition("@")[2] for image in running if tagged_name(image) == name}
        for record in named(name):
            is_replaced = record.digest not in digests
            known = (one for one in record.deployments if one.key == (stack, service.spec.name))
            was_replaced = next((one.is_replaced for one in known), True)
            if is_replaced != was_replaced:
                stamp = ImageDeployment(
                    stack=stack,
                    service=service.spec.name,
                    at=service.meta.updated_at,
                    is_replaced=is_replaced,
                )
                yield replace(record, deployments=latest_stamps((*record.deployments, stamp)))


def _follows_other_stack(images: Sequence[PushedImage], purpose: Purpose) -> bool:
    """Whether a stack never builds the image, and another stack's build was pushed last."""
    builders = {one.stack for image in images for one in image.builds} - {""}
    newest = max(images, key=lambda image: image.pushed_at)
    return bool(newest.last_built_for) and not purpose.is_built and purpose.stack not in builders


def _own_choice(images: Sequence[PushedImage], last: PushedImage, stack: str) -> ImageChoice | None:
    """Choose for a stack whose `last` image was built for it, or pushed explicitly."""
    if _is_rolled_back(last, stack, last.pushed_for(stack)):
        if last.pushed_explicitly_at == last.pushed_for(stack):
            return ImageChoice(last, remark="taken after rollback")
        return _choice_after_rollback(images, last, stack)
    newest = max(images, key=lambda image: image.pushed_at)
    if newest.digest != last.digest:
        return ImageChoice(last, remark="newer of other stack", other_stack=newest.last_built_for)
    return ImageChoice(last)


def _choice_of_other_stacks(images: Sequence[PushedImage], purpose: Purpose) -> ImageChoice | None:
    """Choose for a stack without an image of its own, which keeps what it runs if it can build."""
    last = max(images, key=lambda image: image.pushed_at, default=None)
    if last is None:
        return None
    if _is_rolled_back(last, purpose.stack, last.pushed_at):
        return _choice_after_rollback(images, last, purpose.stack)
    builder = last.last_built_for
    of_builder = _own_choice(images, last, builder)
    if of_builder is None:
        return None
    return ImageChoice(of_builder.image, purpose.is_built, "taken from other stack", builder)


def _choice_after_rollback(
    images: Sequence[PushedImage], rolled_back: PushedImage, stack: str
) -> ImageChoice | None:
    """Choose the image to which the stack has returned; None if nobody has pushed that one."""

    def deployed_at(image: PushedImage) -> int:
        kept = (one for one in image.deployments if one.stack == stack and not one.is_replaced)
        return max((one.at for one in kept), default=0)

    others = (image for image in images if image.digest != rolled_back.digest)
    former = max(filter(deployed_at, others), key=deployed_at, default=None)
    if former is None:
        return None
    return ImageChoice(former, keeps_running=True, remark="kept after rollback")


def _last_pushed_for(images: Sequence[PushedImage], stack: str) -> PushedImage | None:
    own = (image for image in images if image.pushed_for(stack))
    return max(own, key=lambda image: image.pushed_for(stack), default=None)


def _is_rolled_back(image: PushedImage, stack: str, pushed_at: Timestamp) -> bool:
    """Whether a service of the stack has given the image up since that push."""
    return any(
        one.is_replaced and one.stack == stack and one.at > pushed_at for one in image.deployments
    )

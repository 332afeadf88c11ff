"""Tells the user where the image that the managers have chosen may not be the expected one.

`cluster.commands.images.image_choice` has the rule, and `image_digests` applies its result.
"""

from typing import NamedTuple

from stack.engine_api.built_images import Remark


class ImageRemark(NamedTuple):
    """A line for the user. A warning does not fail ``--strict``, as the files are not at fault."""

    text: str
    is_warning: bool = False


def remark_on(image: str, kind: Remark, other_stack: str, *, is_new: bool) -> ImageRemark | None:
    """Return what to say about an image; `is_new` if the service does not have it yet."""
    other = f"stack {other_stack}" if other_stack else "another stack"
    match kind:
        case "kept after rollback":
            text = (
                f"image {image}: its last build was rolled back, so the image from before is used; "
                "add --build to deploy your present source"
            )
            return ImageRemark(text, is_warning=True)
        case "taken after rollback" if is_new:
            text = (
                f"image {image} was rolled back, but is used again because it was pushed last: "
                "push or build another one to replace it"
            )
            return ImageRemark(text, is_warning=True)
        case "taken from other stack" if is_new:
            return ImageRemark(f"image {image} is the one built for {other}", is_warning=True)
        case "newer of other stack":
            return ImageRemark(
                f"image {image}: a newer one was built for {other}, and is not used; "
                f"`stack image push {image}` gives yours to all stacks"
            )
        case "taken from run":
            return ImageRemark(f"image {image} is the one built for an earlier `stack run`")
        case "newer of run":
            return ImageRemark(
                f"image {image}: a newer one was built only for `stack run`, and is not used; "
                "add --build to deploy your present source"
            )
    return None

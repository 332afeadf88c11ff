"""Defines what clients and managers tell each other about the images that projects build.

`cluster.commands.images.image_choice` chooses the image of a service, and
`stack.deploy.images.image_remarks` tells the user about that choice.
"""

from typing import Final, Literal

Remark = Literal[
    "",
    "kept after rollback",
    "taken after rollback",
    "taken from other stack",
    "newer of other stack",
    "taken from run",
    "newer of run",
]
"""What a user may not expect of the chosen image. "Newer" is an image that was passed over."""

MAX_PROFILE_IMAGES: Final = 200
"""A deployment names no more images of services with a profile, as managers keep them in memory."""

MAX_IMAGE_LENGTH: Final = 512
"""The longest name of an image, with its tag and digest, is shorter than this."""

_RUN_PREFIX: Final = "stack-run-"
_LONGEST_TAG: Final = 128


def run_name(image: str) -> str:
    """Return the name of an image that is built for ``stack run``, such as web:stack-run-latest.

    No deployment looks an image up by that name.
    """
    directory, slash, last = image.partition("@")[0].rpartition("/")
    name, _, tag = last.partition(":")
    run_tag = f"{_RUN_PREFIX}{tag or 'latest'}"
    return f"{directory}{slash}{name}:{run_tag[:_LONGEST_TAG]}"

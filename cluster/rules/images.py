"""Validates the name of an image; `stack` does so before it asks an engine about the image."""

import re
from collections.abc import Iterator

from cluster.rules.problem import Problem
from stack.engine_api.well_known import PLAIN_IMAGE
lazy from cluster.model.images.image_origin import IMAGE


def image_problems(place: str, image: str) -> Iterator[Problem]:
    """Yield the problem of a text that names no image."""
    if re.fullmatch(PLAIN_IMAGE, image):
        return
    if not image:
        yield Problem(place, "image reference must be provided")
    elif not IMAGE.fullmatch(image):
        is_of_case = IMAGE.fullmatch(image.lower())
        cause = " (the repository's name must be lower case)" if is_of_case else ""
        text = f'"{image}" is not a valid repository/tag{cause}'
        yield Problem(place, f"{text}: write [registry/]name[:tag][@digest]")

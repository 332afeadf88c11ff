"""Steps get the digests of images that were built and pushed for the project."""

import json

from stack.deploy.building.build import pin_images
from stack.deploy.images.image_digests import Distribution
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.project import load_texts

FILE = """
services:
  web:
    image: web:1
    pre_start: [{command: a}, {image: 'tools:1'}, {image: 'busybox:1'}]
"""


def test_a_step_uses_a_pushed_image() -> None:
    wanted = stack_spec(load_texts(FILE, stack="st").compose)
    digest = "sha256:" + "a" * 64
    (web,) = pin_images(wanted, {"tools:1": Distribution(digest=digest)}).services
    steps = json.loads(web["Labels"][EXTENSION_LABEL])["pre_start"]
    images = [step["template"]["ContainerSpec"].get("Image") for step in steps]
    assert images == [None, f"tools:1@{digest}", "busybox:1"]

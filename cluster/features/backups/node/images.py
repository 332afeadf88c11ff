"""Fetches the image of a service whose volume is to fail over to this node."""

from cluster.engine.engine import Engine
from cluster.errors import NotFound
from cluster.executor.images.task_images import Images
from cluster.features.backups.restore_steps import FetchImage
from stack.engine_api.docker_phrases import NO_SUCH_IMAGE


async def fetch_image(engine: Engine, images: Images, step: FetchImage) -> None:
    """Pull an image if the start of a task would have to.

    Raises:
        ClusterError: the task could not start here.
    """
    is_present = await engine.image_origin(images.likely_name(step.image)) is not None
    if is_present and step.pull_policy != "always":
        return
    if step.pull_policy == "never" and not await images.is_on_managers(step.image):
        raise NotFound(f"{NO_SUCH_IMAGE}: {step.image}, which its pull_policy does not let it pull")
    await images.pull(step.image, step.auth)

"""The image with which a removed service has last run on its data."""

from cluster.model.placement import Platform
from cluster.model.spec_struct import ObjectStruct


class DataImage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An image of a removed service, or of one of its steps, as the service's spec had it.

    It counts as long as one of `volumes` exists, or the service has the home of a path.
    """

    stack: str
    service: str  # its name
    image: str
    platforms: tuple[Platform, ...] = ()
    volumes: tuple[str, ...] = ()

"""Lets any part of a node ask for disk space before it refuses or gives up something."""

from collections.abc import Awaitable, Callable

from cluster.runtime.extension_point import ExtensionPoint


class RoomMaker(ExtensionPoint[Callable[[], Awaitable[None]] | None]):
    """The node's cleanup, which a feature provides; without that, nothing is removed."""

    def __init__(self) -> None:
        super().__init__(None)

    async def make_room(self) -> None:
        """Remove what the cluster has brought and no longer needs; a failure is only logged."""
        if self.value is not None:
            await self.value()

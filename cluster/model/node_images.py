"""Images on the engines of nodes, and the messages with which the leader has them cleaned up."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.model.ids import NodeId
from cluster.model.registry_login import RegistryAuth
from cluster.model.spec_struct import ObjectStruct

REMOVES_IMAGES: Final = "remove-images"
"""What a node reports if it follows `ImagesOrder.remove`."""


class UsedImages(NamedTuple):
    """The images that services need now, and those that only a rollback would.

    `spare` maps each image for a rollback to its encoded registry login, or to "".
    """

    needed: frozenset[str]
    spare: Mapping[str, str]

    @property
    def all(self) -> frozenset[str]:
        """The needed and the spare images."""
        return self.needed.union(self.spare)


class ImagesOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node to count its images; with `prune` also to remove unused ones.

    `used` are the images that stay. `spare` are those of them that only a rollback needs.
    """

    id: str
    used: tuple[str, ...] = ()
    prune: bool = False
    spare: tuple[str, ...] = ()
    pull: tuple[str, ...] = ()  # pull these with `auth` instead; older nodes only count
    auth: RegistryAuth | None = None
    remove: tuple[str, ...] = ()  # remove these, if they are unused; older nodes only count
    buildable: tuple[str, ...] = ()  # of those, the names that go even if they were built there


class ImagesReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The images on a node after the order.

    `unused` are those that a prune would remove, `free_bytes` is the space on the engine's disk.
    Images share layers, so that the sum of their sizes is more than what they take. `spare` are
    those of the order that the node has, and would remove if they were not `used`.
    """

    images: int = 0
    unused: int = 0
    removed: tuple[str, ...] = ()
    free_bytes: int = 0
    freed_bytes: int = 0
    error: str = ""
    spare: tuple[str, ...] = ()


class ImagesOnNode(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The response of a node, with an `error` instead if there was none."""

    node_id: NodeId
    node: str
    answer: ImagesReport

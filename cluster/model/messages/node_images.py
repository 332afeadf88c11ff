"""Images on the engines of nodes, and the messages with which the leader has them cleaned up."""

from collections.abc import Mapping
from typing import NamedTuple

from cluster.model.ids import NodeId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp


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


class BroughtImage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """When the cluster has last pulled or built an image on a node, and the tags that it gave."""

    at: Timestamp
    tags: tuple[str, ...] = ()
    is_built: bool = False


class BuildPeriod(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """When an engine has built for the cluster, by the engine's clock."""

    began_at: Timestamp
    ended_at: Timestamp

    def covers(self, moment: Timestamp) -> bool:
        """Whether a moment lies in the period."""
        return self.began_at <= moment <= self.ended_at


class NodeBuild(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What ``stack`` has built on an engine; with `is_pushed` the managers get the images too."""

    engine_id: str
    period: BuildPeriod
    images: tuple[str, ...] = ()
    is_pushed: bool = False


class CleanupQuestion(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The images that a node would like to remove, as `local_image.image_key` names them."""

    images: frozenset[str]


class CleanupAnswer(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The images of a question that a service, task or revision needs; all if cleanups are off.

    `pullable` are those of them that nothing runs now, and that a node can get from the managers.
    """

    needed: frozenset[str]
    pullable: frozenset[str] = frozenset()
    is_off: bool = False


class ImagesOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node to count its images; with `prune` also to remove unused ones.

    `used` are the images that stay. `spare` are those of them that only a rollback needs.
    """

    id: str
    used: tuple[str, ...] = ()
    prune: bool = False
    spare: tuple[str, ...] = ()
    pull: tuple[str, ...] = ()  # pull these with `auth` instead
    auth: RegistryAuth | None = None
    remove: tuple[str, ...] = ()  # remove these, if they are unused
    buildable: tuple[str, ...] = ()  # of those, the names that go even if they were built there
    built: NodeBuild | None = None  # record this instead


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

"""The metadata of every stored object: its version and timestamps."""

from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp


class Meta(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Version and timestamps of a stored object.

    `version` is the store revision of the object's last change that a *user* could conflict with:
    a change of the spec for clusters, nodes, services and networks, any change for tasks. The API
    shows it as ``Version.Index``, and an update must name it.
    """

    version: int = 0
    created_at: Timestamp = Timestamp(0)
    updated_at: Timestamp = Timestamp(0)

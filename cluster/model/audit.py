"""Entries of the audit log: one for each request that changed the cluster.

Entries are never modified. They contain names only: no file contents, environment variables,
credentials or tokens. `cluster.store.audit_log` writes them.
"""

from typing import Final, Literal

from cluster.model.ids import AuditId, NodeId, TokenId
from cluster.model.meta import Meta
from cluster.model.spec_struct import ObjectStruct

MAX_ENTRIES: Final = 3000
"""Number of entries kept; the oldest are deleted in batches."""

MAX_ENTRIES_OF_PREVIEWS: Final = 1000
"""Number of entries about previews that are kept beside the others."""

MAX_ENTRIES_OF_TOKEN: Final = 500
"""Number of entries kept for one deploy token, so that its holder cannot push out other entries."""

MAX_REFUSALS_OF_TOKEN: Final = 50
"""Number of denied requests kept for one deploy token."""

MAX_CHANGES: Final = 50
"""Number of changes that one entry lists; further changes are only counted."""


class Author(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The author of a change, as authenticated by the connection or a deploy token."""

    name: str  # such as "user root", "certificate ci", "token ci"
    origin: str = ""  # where the request came from: "unix uid 0", "tcp 10.0.0.7"
    node_id: NodeId = NodeId("")  # the node that received it
    token_id: TokenId = TokenId("")


CLUSTER_ITSELF: Final = Author(name="the cluster itself")
"""The leader, for changes that no request asked for."""

Deed = Literal["created", "updated", "scaled", "rotated", "removed"]


ENTERING: Final = frozenset(f"container {one}" for one in ("exec", "attach", "cp", "port-forward"))
"""Actions that get into a container; they are stored as updates of it."""

COPYING: Final = frozenset({"volume save"})
"""Actions that read the data of a volume; they are stored as updates of it."""


class AuditedChange(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The change of one object; `note` has a detail such as a service's image."""

    deed: Deed
    kind: str
    name: str
    note: str = ""


class AuditEntry(
    ObjectStruct, frozen=True, kw_only=True, gc=False, tag="audit entry", tag_field="kind"
):
    """The changes of one request, or a request that was denied to a deploy token.

    The entry is written in the transaction of the changes. Its version is the revision of that
    transaction, `created_at` the leader's time.
    """

    id: AuditId
    meta: Meta
    author: Author
    node: str = ""  # host name of the node that received the request
    action: str  # such as "stack deploy"
    stack: str = ""  # the stack, if all changes concern one
    revision: int = 0  # the stack's number after a deployment or rollback
    changes: tuple[AuditedChange, ...] = ()
    left_out: int = 0  # number of changes beyond `MAX_CHANGES`
    refusal: str = ""  # why the request was denied
    is_of_preview: bool = False  # such entries have limits of their own

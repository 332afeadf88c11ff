"""Network attachments of plain containers, which belong to no service.

The dispatcher allocates an address in an attachable network, and the node reports the container.
"""

from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.spec_struct import ObjectStruct


class PlainEndpoint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A plain container's endpoint in a network, as its node reports it.

    `id` is the attachment's ID. `name` is the container's name, `aliases` are further names in this
    network only. `has_resolvers` is as in `network_view.TaskEndpoint`. `network_id` and `address`
    are what the container has now, even if the dispatcher has not allocated them. `address6` is the
    IPv6 address without a prefix length, if it has one.
    """

    id: TaskId
    container_id: str
    name: str
    aliases: tuple[str, ...] = ()
    is_running: bool = False
    has_resolvers: bool = False
    network_id: NetworkId = NetworkId("")
    address: str = ""
    address6: str = ""


class Attachment(
    ObjectStruct, frozen=True, kw_only=True, gc=False, tag="attachment", tag_field="kind"
):
    """A plain container's attachment to a network, until it is disconnected or removed.

    Writer: the dispatcher. `address` has the subnet's prefix length. `endpoint` is the node's last
    report, None until the node has seen the container.
    """

    id: TaskId  # a task ID, as networks treat it like a task
    meta: Meta
    node_id: NodeId
    network_id: NetworkId
    address: str
    endpoint: PlainEndpoint | None = None


class PlainAttachment(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An allocated attachment, in a network that is ready on the node; `address` as above.

    `network_name` is the network's name in the node's engine.
    """

    attachment_id: TaskId
    network_name: str
    gateway: str
    address: str
    ipv6: Ipv6Subnet | None = None
    address6: str = ""  # if the user has named it

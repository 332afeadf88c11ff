"""The state of the cluster at one revision: an immutable value with a table for each kind.

`apply` returns the next state and shares almost all memory with this one (`table`). So readers need
no lock, and a state can be kept as long as needed. `transaction` makes the changes, `codec` encodes
them. A state also carries the checks that features make on its changes (`Admission`), so that every
transaction on it runs them.
"""

from collections.abc import Callable, Container, Iterable
from typing import Any, Final, NamedTuple, Protocol

from msgspec.structs import replace

from cluster.model.audit import AuditEntry
from cluster.model.cluster import Cluster
from cluster.model.ids import ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId
from cluster.model.networks.address_family import family_of
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import PortConfig, address_key
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.stack import Stack, StackRevision, stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.token import DeployToken
from cluster.store.change import Change, Deleted, StoredObject
from cluster.store.table import Table
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.front_proxies import is_engine_socket
from stack.engine_api.releases import release_of

PREPARED: Final = "prepared"
"""Key of the index `load` for assigned tasks that must not run yet."""


def carried_key(node_id: NodeId) -> str:
    """Return the key of the index `load` for the unfinished tasks of a node."""
    return "c" + node_id


def wanted_key(node_id: NodeId) -> str:
    """Return the key of the index `load` for the tasks of a node that should run."""
    return "w" + node_id


def live_key(service_id: ServiceId) -> str:
    """Return the key of the index `load` for the assigned, unfinished tasks of a service."""
    return "l" + service_id


def place_key(service_id: ServiceId, place: int | str) -> str:
    """Return the key of a slot: in the index `slot` for all tasks, in `load` for those at work."""
    return f"s{service_id} {place}"


def _task_keys_by_load(task: Task) -> tuple[str, ...]:
    if not TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
        return ()
    keys = (
        place_key(task.service_id, task.place),
        carried_key(task.node_id),
        live_key(task.service_id),
    )
    if task.desired_state is TaskState.READY:
        return (*keys, wanted_key(task.node_id), PREPARED)
    return (*keys, wanted_key(task.node_id)) if task.is_wanted else keys


def _task_keys_by_network(task: Task) -> tuple[str, ...]:
    """Return a live task's network IDs, and ``NETWORK ADDRESS`` for each address that it holds."""
    if not task.networks or task.status.state.is_terminal:
        return ()
    held = task.networks + (task.stay.virtual_ips if task.stay else ())
    if task.steps:
        held += task.used_networks
    addresses = (address_key(one.network_id, one.address) for one in held)
    return _distinct((*(one.network_id for one in task.networks), *addresses))


def port_key(port: PortConfig) -> str:
    """Return the key of a published port in the indexes `port` (on all nodes) and `host port`."""
    return f"{port.published_port}/{port.protocol or 'tcp'}"


def awaited_ports(service: Service) -> set[str]:
    """Return the keys of the ingress ports that a service names, and has not got."""
    named = (p for p in service.spec.ports if p.published_port and p.publish_mode != "host")
    return {port_key(port) for port in named} - {port_key(port) for port in service.endpoint.ports}


def is_swarm_cronjob(spec: ServiceSpec) -> bool:
    """Whether a service has the image of swarm-cronjob, from any registry."""
    image = spec.image.partition("@")[0]
    return image.rpartition("/")[2].partition(":")[0] == "swarm-cronjob"


def _has_engine_socket(service: Service) -> bool:
    mounts = service.spec.task_template.container.mounts
    return any(mount.type == "bind" and is_engine_socket(mount.source) for mount in mounts)


def _name_keys(item: Service | Network | Secret | Config) -> tuple[str, ...]:
    return (item.spec.name.lower(),)


def _distinct(keys: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(keys)))


class ClusterState(ObjectStruct, frozen=True, kw_only=True, gc=False, eq=False):
    """All objects of the cluster; without arguments none, as every cluster starts.

    `revision` is the number of log entries applied so far. It is the same on all managers and,
    unlike the index in the Raft log, known before the entry is proposed.

    Each table lists its indexes by name, with a function that returns the keys of an object. An
    index with the one key "" is a subset: `nodes.find("manager", "")` returns all managers.
    """

    revision: int = 0
    admission: tuple[Admission, ...] = ()  # not stored: a store adds it for its transactions
    clusters: Table[Cluster] = Table({})  # has the only cluster object
    nodes: Table[Node] = Table(
        {
            "copy": lambda node: _distinct(one.volume for one in node.backups),
            "name": lambda node: _distinct((node.hostname, node.spec.name)),
            "index": lambda node: (str(node.network_index),),
            "address": lambda node: (node.ingress_address,),
            "key": lambda node: _distinct(
                (node.wireguard.public_key, node.wireguard.next_public_key)
            ),
            "remote": lambda node: _distinct(
                v.name for v in node.volumes or () if not v.has_own_data
            ),
            "mounts": lambda n: ("\0".join(n.description.network_mounts),) if n.description else (),
            "manager": lambda node: () if node.manager_status is None else ("",),
            "role": lambda node: _distinct(  # both roles while it changes from one to the other
                (node.role, node.spec.role, "manager" if node.manager_status else "worker")
            ),
            "family": lambda node: (
                (family_of(node.status.addr),)
                if node.status.addr and not node.status.has_left
                else ()
            ),
            "state": lambda node: (node.status.state,),
            "release": lambda node: (
                (release_of(node.stackd_version),)
                if node.description and not node.status.has_left
                else ()
            ),
            "unsteady": lambda node: ("",) if node.reach.bad_paths or node.silences else (),
            "unreported": lambda node: ("",) if node.is_unreported else (),
        }
    )
    services: Table[Service] = Table(
        {
            "name": _name_keys,
            "stack": lambda service: (stack_of(service.spec.labels),),
            "network": lambda service: _distinct(
                network.target for network in service.spec.task_template.networks
            ),
            "address": lambda service: tuple(  # of networks in which it has a virtual IP
                ip.network_id for ip in service.endpoint.virtual_ips
            ),
            "lasting address": lambda service: tuple(
                lasting.key for lasting in service.endpoint.lasting_addresses
            ),
            "port": lambda service: tuple(
                port_key(port) for port in service.endpoint.ports if port.publish_mode != "host"
            ),
            "awaits port": lambda service: (  # by stack, and all under ""
                _distinct((stack_of(service.spec.labels), "")) if awaited_ports(service) else ()
            ),
            "global": lambda service: ("",) if service.spec.is_global else (),
            "host port": lambda service: tuple(
                port_key(p)
                for p in service.spec.ports
                if p.publish_mode == "host" and p.published_port
            ),
            "secret": lambda s: _distinct(
                r.secret_id for r in s.spec.task_template.container.secrets
            ),
            "config": lambda s: _distinct(
                r.config_id for r in s.spec.task_template.container.configs
            ),
            "domain": lambda service: _distinct(r.name for r in routes_of(service.spec.labels)),
            "route": lambda service: _distinct(r.address for r in routes_of(service.spec.labels)),
            "swarm-cronjob": lambda service: ("",) if is_swarm_cronjob(service.spec) else (),
            "engine socket": lambda service: ("",) if _has_engine_socket(service) else (),
            "dependency": lambda service: _distinct(
                name.lower() for name in dependencies_of(service.spec.labels)
            ),
        }
    )
    tasks: Table[Task] = Table(
        {
            "service": lambda task: (task.service_id,),
            "slot": lambda task: (place_key(task.service_id, task.place),),
            "node": lambda task: (task.node_id,) if task.node_id else (),
            "state": lambda task: (task.status.state.name,),
            "load": _task_keys_by_load,  # see `carried_key`
            "one-off": lambda t: ("",) if t.one_off and t.desired_state < TaskState.REMOVE else (),
            "move": lambda task: ("",) if task.is_moving else (),
            "network": _task_keys_by_network,
        }
    )
    networks: Table[Network] = Table(
        {"name": _name_keys, "ingress": lambda network: ("",) if network.spec.ingress else ()}
    )
    secrets: Table[Secret] = Table({"name": _name_keys})
    configs: Table[Config] = Table({"name": _name_keys})
    stacks: Table[Stack] = Table(
        {
            "name": lambda stack: (stack.name,),
            "preview": lambda stack: ("",) if stack.preview else (),
        }
    )
    revisions: Table[StackRevision] = Table(
        {
            "stack": lambda revision: (revision.stack,),
            "secret": lambda revision: _distinct(revision.secrets),
            "config": lambda revision: _distinct(revision.configs),
        }
    )
    attachments: Table[Attachment] = Table(
        {
            "network": lambda attachment: (attachment.network_id,),
            "node": lambda attachment: (attachment.node_id,),
        }
    )
    tokens: Table[DeployToken] = Table({"name": lambda token: (token.name,)})
    audit: Table[AuditEntry] = Table(  # by the ID of a token; the oldest entry comes first
        {
            "token": lambda entry: (
                (entry.author.token_id,) if entry.author.token_id and not entry.refusal else ()
            ),
            "refused": lambda entry: (entry.author.token_id,) if entry.refusal else (),
            "preview": lambda entry: ("",) if entry.is_of_preview else (),
        }
    )

    @property
    def cluster(self) -> Cluster | None:
        """The cluster object, None before the cluster is initialized."""
        return next(iter(self.clusters), None)

    def manager(self, raft_id: int) -> Node | None:
        """Return the node that has a raft ID, or None."""
        for node in self.nodes.find("manager", ""):
            if node.manager_status is not None and node.manager_status.raft_id == raft_id:
                return node
        return None

    def node(self, node_id: NodeId) -> Node | None:
        return self.nodes.get(node_id)

    def service(self, service_id: ServiceId) -> Service | None:
        return self.services.get(service_id)

    def service_of(self, task: Task) -> Service | None:
        """Return a task's service; for a one-off task a stand-in, so that the same rules apply."""
        if task.one_off is None:
            return self.service(task.service_id)
        spec = ServiceSpec(
            name=task.service_name, labels=task.service_labels, endpoint_spec=task.endpoint_spec
        )
        return Service(
            id=task.service_id,
            meta=task.meta,
            spec=replace(spec, task_template=task.spec, mode=task.one_off.mode),
            spec_version=task.spec_version,
            registry_auth=task.one_off.auth,
            follows_storage=True,
            shares_storage=task.one_off.shares_storage,
            anonymous_targets={task.slot: task.anonymous_targets} if task.anonymous_targets else {},
        )

    def task(self, task_id: TaskId) -> Task | None:
        return self.tasks.get(task_id)

    def network(self, network_id: NetworkId) -> Network | None:
        return self.networks.get(network_id)

    def secret(self, secret_id: SecretId) -> Secret | None:
        return self.secrets.get(secret_id)

    def config(self, config_id: ConfigId) -> Config | None:
        return self.configs.get(config_id)

    def tasks_of_service(self, service_id: ServiceId, place: int | str = "") -> list[Task]:
        """Return the service's tasks, or those of one slot, sorted by ID."""
        if place == "":
            return self.tasks.find("service", service_id)
        return self.tasks.find("slot", place_key(service_id, place))

    def tasks_of_node(self, node_id: NodeId) -> list[Task]:
        """Return the tasks assigned to the node, sorted by ID."""
        return self.tasks.find("node", node_id)

    def service_by_name(self, name: str) -> Service | None:
        """Return the service with this name, regardless of case, or None."""
        return next(iter(self.services.find("name", name.lower())), None)

    def network_by_name(self, name: str) -> Network | None:
        """Return the network with this name, regardless of case, or None."""
        return next(iter(self.networks.find("name", name.lower())), None)

    def stack_by_name(self, name: str) -> Stack | None:
        return next(iter(self.stacks.find("name", name)), None)

    def revisions_of(self, stack: str) -> list[StackRevision]:
        """Return the kept revisions of a stack, oldest first."""
        return sorted(self.revisions.find("stack", stack), key=lambda revision: revision.number)

    def table_of(self, item: StoredObject) -> Table[Any]:
        """Return the table that holds objects of the kind of `item`."""
        table: Table[Any] = getattr(self, _TABLES[type(item)])
        return table

    def everything(self) -> Iterable[StoredObject]:
        """Iterate over all objects, in a fixed order."""
        for name in _TABLES.values():
            yield from getattr(self, name)

    def apply(self, changes: Iterable[Change]) -> ClusterState:
        """Return the state after one log entry."""
        return self.preview(changes, self.revision + 1)

    def preview(self, changes: Iterable[Change], revision: int) -> ClusterState:
        """Return the state with `changes` and a given revision."""
        tables: dict[str, Table[Any]] = {}
        for change in changes:
            name = _TABLES[type(change.item)]
            item = change.item
            table = tables[name] if name in tables else self.table_of(item)
            tables[name] = table.remove(item.id) if isinstance(change, Deleted) else table.put(item)
        return replace(self, revision=revision, **tables)


class Writer(Protocol):
    """The part of a `Transaction` that the checks of features and `formats` may use."""

    @property
    def state(self) -> ClusterState:
        """The state with the changes so far."""

    @property
    def changes(self) -> tuple[Change, ...]:
        """The changes so far."""

    def update(self, item: StoredObject) -> None:
        """Replace an object."""


Leaving = Container[str] | None
"""The names of services of the same stack that give way to a spec, and so cannot conflict with it.

None stands for all of them, as in the middle of a deployment, which checks again at its end.
"""


class Admission(NamedTuple):
    """The pure checks that one feature adds to the writing of services.

    Attributes:
        check: raises a `ClusterError` to refuse a spec. A `Transaction` runs it whenever a service
            gets a spec, so no command can forget it. It may run several times for one write.
        warnings: what the client is told about a spec that is accepted.
        on_write: runs at the end of every request that changes the cluster, and may add changes.
    """

    check: Callable[[Writer, ServiceSpec, Leaving], None] = lambda *_: None
    warnings: Callable[[ClusterState, ServiceSpec], Iterable[str]] = lambda *_: ()
    on_write: Callable[[Writer], None] = lambda _: None


_TABLES: Final[dict[type, str]] = {
    Cluster: "clusters",
    Node: "nodes",
    Service: "services",
    Task: "tasks",
    Network: "networks",
    Secret: "secrets",
    Config: "configs",
    Stack: "stacks",
    StackRevision: "revisions",
    Attachment: "attachments",
    DeployToken: "tokens",
    AuditEntry: "audit",
}

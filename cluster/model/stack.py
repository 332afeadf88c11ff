"""Stacks, their revisions, and the rollout of their deployments.

A label on services, networks, secrets and configs says to which stack they belong, as with Docker's
clients. A deployment through the API extension ``/stacks`` also stores a revision, so that a
rollback can restore it.
"""

from collections.abc import Mapping
from typing import Final

from cluster.model.ids import (
    ConfigId,
    NetworkId,
    NodeId,
    RevisionId,
    SecretId,
    ServiceId,
    StackId,
    TaskId,
)
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.networks.network import Network
from cluster.model.services.service import ServiceSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import SECOND_NS, DurationNs, Timestamp
from cluster.model.volumes.backup_pin import DataRollback
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.engine_api.rollout_rules import (
    UNDECIDED,
    OnFailure,
    RolloutFailure,
    RolloutOutcome,
    RolloutState,
)
from stack.engine_api.well_known import NAMESPACE_LABEL

KEPT_REVISIONS: Final = 10
ARCHIVE_RETENTION_NS: Final[DurationNs] = 24 * 3600 * SECOND_NS
"""How long a removed stack can be restored."""

_ARCHIVE_PREFIX: Final = ":"


class Lease(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A lock on a stack for one client, until it expires; `token` authenticates the client.

    `holder` is shown to users. A broken lease is stored until the next one is acquired, so that its
    holder gets an error.
    """

    holder: str
    token: str
    until: Timestamp
    since: Timestamp = Timestamp(0)  # 0 in what earlier versions stored
    broken_by: str = ""  # the user who broke it; "" if it was not broken
    last_request_id: str = ""  # of the holder's last deployment or rollback, which it may repeat
    last_response: str = ""  # to that request, as JSON


class Rollout(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The state of a deployment; `cluster.commands.deployments.rollouts` carries it out.

    `former` is the revision to which it returns after a failure, 0 if there was none.
    `began_at` is when the present state began,
    `steady_since` when all services had started (0 if not), or when it succeeded. `failure`,
    `reason` and `task_id` describe a failure. The `surplus_` objects are no longer in the stack's
    files, and are removed after success. `is_unreported` is set from a failure until a command has
    reported it, or the stack is deployed again.
    """

    revision: int
    former: int
    author: str = ""
    state: RolloutState = "under way"
    began_at: Timestamp
    timeout_ns: DurationNs
    stable_ns: DurationNs
    steady_since: Timestamp = Timestamp(0)
    failure: RolloutFailure = ""
    reason: str = ""
    task_id: TaskId = TaskId("")
    made_networks: tuple[NetworkId, ...] = ()
    made_secrets: tuple[SecretId, ...] = ()
    made_configs: tuple[ConfigId, ...] = ()
    surplus_services: tuple[ServiceId, ...] = ()
    surplus_networks: tuple[NetworkId, ...] = ()
    is_unreported: bool = False
    on_failure: OnFailure = "atomic"
    services: tuple[str, ...] = ()  # the names of those that are judged; () for all
    pausing: tuple[str, ...] = ()  # services whose files ask for ``failure_action: pause``
    failing: tuple[str, ...] = ()  # services that had failed before the deployment
    culprits: tuple[str, ...] = ()  # services that have made it fail
    kept: tuple[str, ...] = ()  # services that do not go back, because of their data
    is_left: bool = False  # the stack does not return to `former`

    @property
    def outcome(self) -> RolloutOutcome:
        """Its state for users; release 0.7.0 could not read a stored state "failed"."""
        return "failed" if self.state == "stuck" and self.is_left else self.state

    @property
    def has_failed_unreported(self) -> bool:
        """Whether its rollback has ended, and no command has reported that."""
        return self.is_unreported and not self.is_pending

    @property
    def is_pruning(self) -> bool:
        """Whether it succeeded ("held"), and its surplus networks still wait to be removed."""
        return self.state == "held" and bool(self.surplus_networks)

    @property
    def is_pending(self) -> bool:
        """Whether the deployment or its rollback is in progress."""
        return self.state in UNDECIDED


class Preview(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Marks a stack that the cluster removes with all its data; times are the leader's.

    The members from `ended_at` on record the progress of that removal, so that any leader can
    continue it (`cluster.features.previews`).
    """

    began_at: Timestamp
    lifetime_ns: DurationNs  # from each deployment
    expires_at: Timestamp
    data_from: str = ""  # the stack whose backups its volumes have got
    is_filling: bool = False  # they have not got all of them yet, so it must not run
    domains: tuple[str, ...] = ()  # that it has had
    ended_at: Timestamp = Timestamp(0)  # when it expired, or a user removed it
    known_until: Timestamp = Timestamp(0)  # after a restore: newer things may be another stack's
    images: tuple[str, ...] = ()  # to remove from the nodes, as NAME@DIGEST
    is_only_on_nodes: bool = False  # its tasks have stopped, and the managers have nothing else
    cleaned_nodes: tuple[NodeId, ...] = ()
    error: str = ""  # why the last attempt to remove something has failed

    @property
    def has_ended(self) -> bool:
        """Whether it is being removed."""
        return bool(self.ended_at)

    def is_known(self, made_at: Timestamp) -> bool:
        """Whether something with its name that was made at this time cannot be another stack's."""
        return not self.known_until or made_at <= self.known_until


class Stack(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="stack", tag_field="kind"):
    """The present state of a stack; `revision` is the number of the newest one, 0 for none.

    Writers: the API's commands; `rollout` also the reconciler of rollouts; `answered` and
    `backends` only `cluster.orchestrator.answered_domains`.
    """

    id: StackId
    meta: Meta
    name: str
    revision: int = 0
    lease: Lease | None = None
    rollout: Rollout | None = None  # the last deployment
    data_rollback: DataRollback | None = None
    preview: Preview | None = None
    answered: tuple[str, ...] = ()  # the addresses of its domains that a task has ever served
    backends: Mapping[str, tuple[int, ...]] = {}  # by name, with the ports that they have had open
    profile_images: tuple[str, ...] = ()  # that the files name for services with a profile


class ServiceLogin(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The registry credentials of a service, by its name; the API never shows them."""

    service: str
    auth: RegistryAuth


class StackRevision(
    ObjectStruct, frozen=True, kw_only=True, gc=False, tag="stack revision", tag_field="kind"
):
    """A stack after one deployment; only its registry logins and inputs can change later.

    Specs are as stored, with IDs of networks, secrets and configs and with pinned images, so that a
    rollback makes the same tasks. The revision contains whole networks, as a rollback recreates
    removed ones with their IDs. Secrets and configs stay in the cluster while a revision needs
    them. Registry logins are the last ones that the services had with these specs, so that each
    image is pulled with its own login.
    """

    id: RevisionId
    meta: Meta
    stack: str
    number: int  # from 1
    message: str = ""
    author: str = ""  # as sent by the client
    services: tuple[ServiceSpec, ...] = ()  # by name
    networks: tuple[Network, ...] = ()  # by name
    secrets: tuple[SecretId, ...] = ()
    configs: tuple[ConfigId, ...] = ()
    logins: tuple[ServiceLogin, ...] = ()  # of services that have one, by name
    inputs: DeploymentInputs | None = None  # None until a client has sent them

    def login_of(self, service: str) -> RegistryAuth | None:
        """Return the registry credentials of a service, None if it has none."""
        return next((one.auth for one in self.logins if one.service == service), None)

    def is_same_as(self, other: StackRevision) -> bool:
        """Whether both describe the same objects, regardless of logins and inputs."""
        return (self.services, self.secrets, self.configs) == (
            other.services,
            other.secrets,
            other.configs,
        ) and [n.id for n in self.networks] == [n.id for n in other.networks]


def stack_of(labels: Mapping[str, str] | None) -> str:
    """Return the stack that an object with these labels belongs to, "" for none."""
    return (labels or {}).get(NAMESPACE_LABEL, "")


def archived_name(name: str) -> str:
    """Return the name under which a removed stack is archived, which is not a valid stack name."""
    return f"{_ARCHIVE_PREFIX}{name}"


def is_archived(name: str) -> bool:
    """Whether a name is that of an archived stack."""
    return name.startswith(_ARCHIVE_PREFIX)


def plain_name(name: str) -> str:
    """Return the name of a stack without the mark of an archived one."""
    return name.removeprefix(_ARCHIVE_PREFIX)

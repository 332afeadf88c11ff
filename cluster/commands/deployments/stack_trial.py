"""Tries a deployment on a transaction that is thrown away, and lists all that would be refused.

It runs `stacks.deploy_stack` and the guards of deploy tokens, so a trial has no rule of its own.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from msgspec.structs import replace

from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_quota import Sizes, check_quota, limit_mounts
from cluster.commands.access.token_scope import anonymous, check_change, without_others
from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.stacks import Deployment, deploy_stack
from cluster.errors import ClusterError, NotFound, OutOfSequence, PermissionDenied
from cluster.model.ids import NewId
from cluster.model.networks.network import Network
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.losses import Loss


class Refusal(NamedTuple):
    """Why an object is refused, and the member of its spec, if that is known."""

    member: str
    text: str
    is_denied: bool = False  # a deploy token may not do it


class Outcome(NamedTuple):
    """The result of a trial.

    `refusals` has the first refusal of each object, by its kind and name. A refusal of the whole
    deployment has the kind "stack". If nothing is refused, `tx` is the uncommitted transaction that
    has deployed the stack on the whole state. `losses` has what a user would have to accept.
    """

    refusals: Mapping[tuple[str, str], Refusal]
    warnings: tuple[str, ...]
    tx: Transaction | None = None
    losses: tuple[Loss, ...] = ()


def try_deployment(
    state: ClusterState,
    now: Timestamp,
    name: str,
    wanted: Deployment,
    new_id: NewId,
    token: DeployToken | None,
    sizes: Sizes,
) -> Outcome:
    """Return what would become of a deployment once no other client deploys the stack.

    The whole state decides whether it is refused. But a deploy token gets the refusals of a trial
    on its part of the state, so that none names an object of others, or tells whether it exists.
    Only if that trial refuses nothing does the token learn which members conflict with other
    stacks.
    """
    for called, count in Counter(one.spec.name for one in wanted.services).items():
        if count > 1:  # a trial goes on after a refusal, and would read the stored one each time
            text = "the request has this service more than once: send it once"
            return Outcome({("service", called): Refusal("", text)}, ())
    lease = held_lease(state.stack_by_name(name), now)
    wanted = replace(wanted, lease=lease.token if lease else "", ends_lease=False)
    message_of = str if token is None else anonymous
    whole = _run_trial(Transaction(state, now), name, wanted, new_id, token, sizes, message_of)
    if token is None or not whole.refusals:
        return whole
    alone = Transaction(without_others(state, token), now)
    own = _run_trial(alone, name, wanted, new_id, token, sizes, str)
    return Outcome(own.refusals or whole.refusals, ())


def _run_trial(
    tx: Transaction,
    name: str,
    wanted: Deployment,
    new_id: NewId,
    token: DeployToken | None,
    sizes: Sizes,
    message_of: Callable[[ClusterError], str],
) -> Outcome:
    """Deploy a stack in `tx`, check the token's limits, and collect refusals instead of raising."""
    before = tx.state
    if token is not None:
        limit_mounts(tx, token)
    refusals: dict[tuple[str, str], Refusal] = {}
    refused_kinds: set[str] = set()  # such as "network"

    @contextmanager
    def attempt(kind: str, called: str) -> Iterator[None]:
        try:
            yield
        except OutOfSequence:
            return  # a deployment reads the service again
        except ClusterError as error:
            # That a refused network, secret or config is missing afterwards is no further refusal.
            is_consequence = isinstance(error, NotFound) and refused_kinds - {"service"}
            if not is_consequence:
                text = message_of(error).removeprefix(f"{error.place}: ")
                refusal = Refusal(error.place, text, isinstance(error, PermissionDenied))
                refusals.setdefault((kind, called), refusal)
            refused_kinds.add(kind)

    warnings: tuple[str, ...] = ()
    with attempt("stack", name):
        deployed = deploy_stack(tx, name, wanted, new_id, attempt)
        warnings = deployed.warnings
    if token is not None:
        others = OtherStacks(tx.state, token)
        for change in tx.changes:
            item = change.item
            key = ("stack", name)
            if isinstance(item, Service | Network | Secret | Config):
                key = (type(item).__name__.lower(), item.spec.name)
            with attempt(*key):
                check_change(change, tx.state, before, token, others)
        with attempt("stack", name):
            check_quota(tx, before, token, sizes)
    if refusals:  # a refused service is missing from the state, which only seems to lose something
        return Outcome(refusals, warnings)
    return Outcome(refusals, warnings, tx, tuple(tx.losses))

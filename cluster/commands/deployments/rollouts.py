"""Watches each deployment, and completes it or carries out what follows its failure.

A deployment stores with its stack what is being rolled out, and the revision to return to. This
reconciler on the leader does the rest, also when the client or the leader has failed:

    under way ──all run, and have for long enough──> held: surplus services are removed
        │
        ├──one fails──> going back ──all run again──> back
        │                   └──they do not──> stuck
        └──one fails, and the stack is left as it is──> failed

A deployment that is "held" still goes back if a task fails that had passed only its early health
check. Surplus objects are those that it prunes. Surplus networks are removed after the last task of
a removed service has left them.

A first deployment with ``--atomic`` is removed a few seconds after its failure: the client still
reads the last log lines of the failed task.

`cluster.conditions.verdicts` judges the tasks, and `default_return` says what goes back by default.
"""

import contextlib
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from cluster.allocator.service_networks import networks_to_join
from cluster.commands.deployments import default_return
from cluster.commands.deployments.rollbacks import find_revision, restore_revision
from cluster.commands.deployments.stacks import can_watch
from cluster.commands.networks import remove_network
from cluster.commands.secrets_configs import remove_file
from cluster.commands.services import (
    drop_services,
    hand_over_ports,
    remove_service,
    roll_back_service,
)
from cluster.commands.stack_revisions import archive_if_empty, record_revision, services_of_stack
from cluster.conditions import verdicts
from cluster.conditions.progress import Progress, Window
from cluster.conditions.verdicts import Failure, Wait
from cluster.errors import ClusterError
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NetworkId, NewId
from cluster.model.services.service import Service, UpdateConfig
from cluster.model.stack import Rollout, Stack, stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS, DurationNs, Timestamp, after
from cluster.orchestrator.update_failures import is_paused, is_rollback
from cluster.store.audit_log import record
from cluster.store.change import NOTHING, Change, ChangePlan, Created, Deleted, Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, BACK_AFTER_FAILURE, PRUNED

REMOVAL_PAUSE_NS = 3 * SECOND_NS
"""From the failure of a first deployment until its objects are removed."""


class Rollouts:
    """Decides whether a deployment holds or goes back; one key a stack."""

    name = "stack rollouts"
    writes = frozenset(
        {
            "Cluster.data_images",
            "Cluster.path_homes",
            "Service.endpoint",
            "Service.follows_storage",
            "Service.has_default_backups",
            "Service.job_began_at",
            "Service.job_iteration",
            "Service.previous_registry_auth",
            "Service.previous_spec",
            "Service.registry_auth",
            "Service.shares_storage",
            "Service.skipped_version",
            "Service.spec",
            "Service.spec_version",
            "Service.update_status",
            "Stack.profile_images",
            "Stack.revision",
            "Stack.rollout",
            "Task.desired_state",
            "Task.status",
        }
    )

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        """Return the stack that a change concerns."""
        may_fail = False  # whether the change may show a late failure of a held deployment
        match change.item:
            case Stack() as stack:
                name = stack.name
            case Service() as service:
                name = stack_of(service.spec.labels)
                may_fail = bool(service.update_status)
            case Task() as task:
                name = stack_of(task.service_labels)
                may_fail = task.status.is_unconfirmed and task.status.state.is_terminal
                may_fail |= task.status.failed_check is not None
            case _:
                return ()
        return (name,) if name and (may_fail or _unfinished_rollout(state, name)) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        """Return all stacks with a deployment."""
        return sorted(one.name for one in state.stacks if one.rollout is not None)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        """Plan the next step of a stack's deployment."""
        tx = Transaction(state, now)
        stack = state.stack_by_name(key)
        held = stack.rollout if stack else None
        if held and held.state == "held" and held.former:
            for service in services_of_stack(state, key):
                if failed := verdicts.late_failure(state, service, wait_of(state, key, held), now):
                    wake_at = _fail(tx, key, held, failed, new_id)
                    return _plan(tx.changes, wake_at)
        if (rollout := _unfinished_rollout(state, key)) is None:
            return NOTHING
        if rollout.is_pruning:
            _prune_networks(tx, key, rollout, new_id)
            record(tx, state, CLUSTER_ITSELF, "stack prune")
            return _plan(tx.changes, None)
        if rollout.state == "going back" and not rollout.former:
            wake_at = _remove_all(tx, key, rollout)
        else:
            wake_at = _advance(tx, key, rollout, new_id)
        return _plan(tx.changes, wake_at)


def watch_update(tx: Transaction, service: Service, timeout_ns: DurationNs) -> None:
    """Watch the update of a single service if the leader may have to undo it at a timeout."""
    stack = tx.state.stack_by_name(stack_of(service.spec.labels))
    pending = _unfinished_rollout(tx.state, stack_of(service.spec.labels))
    if stack is None or not stack.revision or (pending and pending.revision != pending.former):
        return
    if not (_asks_for_rollback(service) and stack.answered and can_watch(tx.state, "stay")):
        return
    rollout = Rollout(
        revision=stack.revision,
        former=stack.revision,
        began_at=tx.now,
        timeout_ns=timeout_ns,
        stable_ns=0,
        on_failure="stay",
        services=(service.spec.name,),
    )
    _store_rollout(tx, stack.name, rollout)


def wait_of(state: ClusterState, name: str, rollout: Rollout) -> Wait:
    """Return the wait of a rollout.

    A domain that has never answered counts only if its service is changed. Otherwise it would fail
    the release of every other service, and every way back.
    """
    is_under_way = rollout.state == "under way"
    changed = default_return.changed_services(state, name, rollout) if is_under_way else set()
    is_atomic = rollout.on_failure == "atomic"
    return Wait(
        Window(rollout.began_at, is_way_back=rollout.state == "going back"),
        rollout.began_at,
        rollout.timeout_ns,
        rollout.stable_ns,
        rollout.steady_since,
        with_new_domains=frozenset(changed),
        excused=frozenset(() if is_atomic else set(rollout.failing) - changed),
        undoes_all=is_atomic,
    )


def judged_services(state: ClusterState, name: str, rollout: Rollout) -> list[Service]:
    """Return the services that a rollout waits for."""
    names = set(rollout.services)
    services = services_of_stack(state, name)
    staying = (service for service in services if service.id not in rollout.surplus_services)
    return [service for service in staying if not names or service.spec.name in names]


def _unfinished_rollout(state: ClusterState, name: str) -> Rollout | None:
    """Return a stack's rollout if it is undecided, is going back or is still pruning."""
    stack = state.stack_by_name(name)
    rollout = stack.rollout if stack else None
    is_open = rollout is not None and (rollout.is_pending or rollout.is_pruning)
    return rollout if is_open else None


def _advance(tx: Transaction, name: str, rollout: Rollout, new_id: NewId) -> Timestamp | None:
    """Evaluate a rollout's tasks, store its next state, and complete it or roll it back.

    The result is the time at which to evaluate it again, None if no timer is needed.
    """
    goes_back = rollout.state == "going back"
    wait = wait_of(tx.state, name, rollout)
    services = verdicts.progress_in(
        tx.state, judged_services(tx.state, name, rollout), wait, tx.now
    )
    match verdicts.judge(services, wait, tx.now):
        case verdicts.Undecided() as undecided:
            _store_rollout(tx, name, replace(rollout, steady_since=undecided.steady_since))
            return undecided.wake_at
        case verdicts.Succeeded() if goes_back:
            _store_rollout(tx, name, replace(rollout, state="back"))
        case verdicts.Succeeded():
            _complete(tx, name, replace(rollout, state="held", steady_since=tx.now), new_id)
        case Failure() as failed if goes_back:
            reason = f"{rollout.reason}; and revision {rollout.former} does not run either: "
            stuck = replace(rollout, state="stuck", reason=reason + failed.reason, is_left=False)
            _store_rollout(tx, name, stuck)
        case Failure() as failed:
            return _fail(tx, name, rollout, failed, new_id)
    return None


def _complete(tx: Transaction, name: str, rollout: Rollout, new_id: NewId) -> None:
    """Complete a deployment, and remove its surplus services."""
    before = tx.state
    _store_rollout(tx, name, rollout)
    ids = set(rollout.surplus_services)
    surplus = [one for one in services_of_stack(before, name) if one.id in ids]
    drop_services(tx, surplus)
    hand_over_ports(tx, name)
    if rollout.is_pruning:
        _prune_networks(tx, name, rollout, new_id)
    elif surplus:
        record_revision(tx, name, new_id, message=PRUNED, author=rollout.author)
    record(tx, before, CLUSTER_ITSELF, "stack prune")
    if not rollout.is_pruning:
        archive_if_empty(tx, name)


def _prune_networks(tx: Transaction, name: str, rollout: Rollout, new_id: NewId) -> None:
    """Remove surplus networks, each after its last task has left."""
    surplus = rollout.surplus_networks
    waiting = tuple(one for one in surplus if _has_former_tasks(tx.state, one, name))
    if waiting == surplus:
        return  # the end of a task triggers the next run
    for network_id in surplus:
        network = tx.state.network(network_id) if network_id not in waiting else None
        if network is not None and stack_of(network.spec.labels) == name:
            with contextlib.suppress(ClusterError):  # a service uses it
                remove_network(tx, network_id)
    _store_rollout(tx, name, replace(rollout, surplus_services=(), surplus_networks=waiting))
    if waiting:
        return
    record_revision(tx, name, new_id, message=PRUNED, author=rollout.author)
    archive_if_empty(tx, name)


def _has_former_tasks(state: ClusterState, network_id: NetworkId, name: str) -> bool:
    """Whether tasks of an earlier spec of the stack are still in a network."""

    def is_former(task: Task) -> bool:
        service = state.service(task.service_id)
        if service is None:
            return True
        spec = service.spec
        try:
            wanted = networks_to_join(state, spec.task_template, spec.endpoint_spec)
        except ClusterError:  # one of them was removed
            return False
        return network_id not in {network.id for network in wanted}

    return any(
        is_former(task) and stack_of(task.service_labels) == name
        for task in state.tasks.find("network", network_id)
    )


def _fail(
    tx: Transaction, name: str, rollout: Rollout, failure: Failure, new_id: NewId
) -> Timestamp | None:
    """Carry out what follows the failure of a deployment, and return when to look at it again."""
    back = replace(
        rollout,
        state="going back",
        failure=failure.kind,
        reason=failure.undone_reason,
        task_id=failure.task_id,
        culprits=failure.services,
        began_at=tx.now,
        steady_since=Timestamp(0),
        surplus_services=(),
        surplus_networks=(),
        is_unreported=True,
    )
    if rollout.on_failure == "atomic" and not rollout.former:
        _store_rollout(tx, name, back)
        return after(tx.now, REMOVAL_PAUSE_NS)
    left = replace(back, state="stuck", reason=failure.reason, is_left=True, is_unreported=False)
    if rollout.on_failure == "atomic" or default_return.is_due(tx.state, name, rollout, failure):
        return _go_back(tx, name, back, left, new_id)
    silent = _roll_back_silent(tx, name, rollout) if failure.kind == "timed out" else ()
    if silent:
        reason = f"{failure.reason}; the update of {', '.join(silent)} was rolled back"
        left = replace(back, reason=reason, services=silent, is_left=True)
    elif failure.is_rolled_back:
        left = replace(left, state="back", is_unreported=True)
    if left.is_unreported and rollout.revision != rollout.former:
        record_revision(tx, name, new_id, message=AS_ROLLED_BACK, author=rollout.author)
    _store_rollout(tx, name, left)
    return _advance(tx, name, left, new_id) if silent else None


def _go_back(
    tx: Transaction, name: str, back: Rollout, left: Rollout, new_id: NewId
) -> Timestamp | None:
    """Return to the former revision; `left` is the result if a failed service has to stay.

    The revision is restored in a transaction of its own, so that a failed attempt changes nothing
    and only marks the rollout as stuck.
    """
    attempt = Transaction(tx.state, tx.now)
    message = BACK_AFTER_FAILURE.format(back.former, back.revision)
    try:
        revision = find_revision(tx.state, name, back.former)
        way = default_return.Return(revision)
        if back.on_failure != "atomic":
            way = default_return.plan(tx.state, revision, back, tx.now)
        if way.not_before > tx.now:
            return way.not_before
        restore_revision(attempt, name, way.revision, new_id, author=back.author, message=message)
        default_return.skip_jobs(attempt, way.jobs)
    except ClusterError as error:
        _store_rollout(tx, name, replace(back, state="stuck", reason=f"{left.reason}; and {error}"))
        return None
    back = replace(back, kept=way.kept, services=way.awaited)
    if not set(way.kept).isdisjoint(back.culprits):  # the others may not run without it
        back = replace(left, kept=way.kept)
    _store_rollout(attempt, name, back)
    record(attempt, tx.state, CLUSTER_ITSELF, "stack rollback")
    tx.carry_out(_plan(attempt.changes, None))
    # Unchanged services may run already.
    return _advance(tx, name, back, new_id) if back.is_pending else None


def _roll_back_silent(tx: Transaction, name: str, rollout: Rollout) -> tuple[str, ...]:
    """Apply ``failure_action: rollback`` to the changed services whose domain does not answer.

    The orchestrator lets a task wait for its port without a limit, and a changed port of a domain
    starts no update at all. Only the rollout knows the timeout.
    """
    before = tx.state
    changed = default_return.changed_services(before, name, rollout)
    names = []
    for service in judged_services(before, name, rollout):
        is_due = service.spec.name in changed and _asks_for_rollback(service)
        is_decided = is_paused(service.update_status) or is_rollback(service.update_status)
        if is_due and not is_decided and Progress(before, service, Window(rollout.began_at)).silent:
            with contextlib.suppress(ClusterError):  # what its previous spec needs is gone
                roll_back_service(tx, service.id, service.meta.version)
                names.append(service.spec.name)
    record(tx, before, CLUSTER_ITSELF, "service rollback")
    return tuple(sorted(names))


def _asks_for_rollback(service: Service) -> bool:
    config = service.spec.update_config or UpdateConfig()
    return config.failure_action == "rollback" and service.previous_spec is not None


def _remove_all(tx: Transaction, name: str, rollout: Rollout) -> Timestamp | None:
    """Remove the objects of a failed first deployment, or return when that is due.

    The rollout reaches the state "back" once the stack's last task is gone.
    """
    due = after(rollout.began_at, REMOVAL_PAUSE_NS)
    if tx.now < due:
        return due
    before = tx.state
    for service in services_of_stack(tx.state, name):
        remove_service(tx, service.id)
    made: list[Callable[[], object]] = [
        *(partial(remove_network, tx, one) for one in rollout.made_networks),
        *(partial(remove_file, tx, "secret", one) for one in rollout.made_secrets),
        *(partial(remove_file, tx, "config", one) for one in rollout.made_configs),
    ]
    for remove in made:
        with contextlib.suppress(ClusterError):  # removed already, or in use by another stack
            remove()
    record(tx, before, CLUSTER_ITSELF, "stack rollback")
    if not any(stack_of(task.service_labels) == name for task in tx.state.tasks):
        _store_rollout(tx, name, replace(rollout, state="back"))
    return None


def _store_rollout(tx: Transaction, name: str, rollout: Rollout) -> None:
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "a stack is kept until its deployment has ended"
    tx.update(replace(stack, rollout=rollout))


def _plan(changes: Sequence[Change], wake_at: Timestamp | None) -> ChangePlan:
    return ChangePlan(
        create=tuple(one.item for one in changes if isinstance(one, Created)),
        update=tuple(one.item for one in changes if isinstance(one, Updated)),
        delete=tuple(one.item for one in changes if isinstance(one, Deleted)),
        wake_at=wake_at,
    )

"""Finds all that a change of services would take from a stack, or open.

Every command that gives a service another spec calls `note_losses`. The API's store then refuses
the transaction unless the request accepts each loss (`cluster.api.guarded_store`), whichever client
has sent it. What the leader does by itself, such as an automatic rollback, does not pass there.
"""

from collections.abc import Iterator
from typing import Final

from cluster.commands.guard.added_writers import (
    added_writers,
    second_servers,
    volumes_of_other_stacks,
)
from cluster.commands.guard.empty_volumes import empty_volumes
from cluster.commands.guard.ended_backups import ended_backups
from cluster.commands.guard.hidden_data import hidden_data
from cluster.commands.guard.incomplete_databases import incomplete_databases
from cluster.commands.guard.left_data import left_data
from cluster.commands.guard.lost_domains import lost_domains, lost_passwords, removed_domains
from cluster.commands.guard.opened_ports import opened_ports
from cluster.commands.guard.replica_data import second_replicas, unseen_copies
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.storage.replica_placement import settle_replicas
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.databases import names_server
from stack.engine_api.losses import OPENING, Loss, LossKind

_OF_ROLLBACKS: Final[frozenset[LossKind]] = OPENING | {"data", "replica"}
"""A rollback is the way out of trouble, and returns to settings that the stack has had. But the
replicas of a database may have had a volume each under these settings."""


def note_losses(tx: Transaction, change: ServiceChange) -> tuple[str, ...]:
    """Add the losses of a change that need consent to `tx`, and return its warnings.

    These include the texts of all losses, for a change that is made nevertheless.

    Raises:
        FailedPrecondition: replicas would not see the same files, which no consent allows.
    """
    settle_replicas(tx, change.before, change.stack, change.names)
    change = change._replace(state=tx.state)
    losses = list(dict.fromkeys(_losses_of(change)))
    tx.losses += (loss for loss in losses if _needs_consent(change, loss))
    warnings = [loss.text for loss in losses]
    if not any(loss.kind == "domain" for loss in losses):
        warnings += removed_domains(change)
    return tuple(warnings)


def note_removal(tx: Transaction, before: ClusterState, stack: str) -> None:
    """Add the losses of removing services: only a password that the remaining ones rely on."""
    tx.losses += lost_passwords(ServiceChange(before, tx.state, stack, names=()))


def note_run(tx: Transaction, run: Service, *, is_job: bool) -> None:
    """Add the losses of a one-off task with the settings of `run`.

    It takes nothing from its service. But a volume that it creates would let the next deployment
    pass. `is_job` is the mode of that service, which `run` has not kept.
    """
    stack = stack_of(run.spec.labels)
    change = ServiceChange(tx.state, tx.state, stack, (run.spec.name,), unnamed=(), one_off=run)
    losses = [*empty_volumes(change), *volumes_of_other_stacks(change)]
    container = run.spec.task_template.container
    command = (*container.command, *container.args)
    # An unknown script is a tool here, whereas in a lasting service it mostly starts the server.
    if not is_job and (not command or names_server(command)):
        losses += second_servers(change)
    tx.losses += (loss for loss in losses if _needs_consent(change, loss))


def _losses_of(change: ServiceChange) -> Iterator[Loss]:
    yield from left_data(change)
    yield from incomplete_databases(change)
    yield from hidden_data(change)
    yield from empty_volumes(change)
    yield from added_writers(change)
    yield from second_replicas(change)
    yield from unseen_copies(change)
    yield from ended_backups(change)
    yield from lost_domains(change)
    yield from lost_passwords(change)
    yield from opened_ports(change)


def _needs_consent(change: ServiceChange, loss: Loss) -> bool:
    stack = change.state.stack_by_name(change.stack)
    if stack is not None and stack.preview is not None:  # its data and domains are temporary
        return loss.kind in OPENING
    return loss.kind in _OF_ROLLBACKS or not change.is_rollback

"""Runs what only the leader runs, such as reconcilers, dispatcher, log broker and role manager."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from cluster.allocator.allocate import Allocator
from cluster.ca.root_rotation import RootRotations
from cluster.commands.deployments.rollouts import Rollouts
from cluster.commands.removed_stacks import RemovedStacks
from cluster.control.controller import Reconciler
from cluster.dispatcher.node_status import update_with_retries
from cluster.errors import NotLeader
from cluster.features.interface import Feature
from cluster.orchestrator.answered_domains import AnsweredDomains
from cluster.orchestrator.constraint_enforcer import ConstraintEnforcer
from cluster.orchestrator.global_services import GlobalServices
from cluster.orchestrator.jobs import Jobs
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.orchestrator.task_reaper import TaskReaper
from cluster.orchestrator.unhealthy_tasks import UnhealthyTasks
from cluster.orchestrator.unspread_replicas import UnspreadReplicas
from cluster.replication.replicated_store import ReplicatedStore
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.scheduler.rebalancer import Rebalancer
from cluster.scheduler.schedule import Scheduler
from cluster.store.migrations import migrate
from cluster.store.reached_release import ReachedRelease

Duty = Callable[[], Coroutine[Any, Any, None]]
"""Something that only the leader does; it runs until it is cancelled."""


async def run_duties(store: ReplicatedStore, duties: Callable[[], Sequence[Duty]]) -> None:
    """Run new duties in every term in which this manager leads; never returns.

    `duties` creates those of one term; nothing is carried over from an earlier one.

    Raises:
        BaseExceptionGroup: a duty failed, and not because of lost leadership.
    """
    while True:
        await store.wait_leader()
        log.info("became leader")
        try:
            await update_with_retries(store, migrate)
            await _run_term(store, duties())
        except* NotLeader:
            pass  # a duty noticed it first
        log.info("no longer leader")


def all_reconcilers(features: Sequence[Feature] = ()) -> tuple[Reconciler, ...]:
    """Return new reconcilers in the order of the work: create tasks, assign them, clean up."""
    return (
        UnspreadReplicas(),
        ReplicatedServices(),
        GlobalServices(),
        Jobs(),
        *(make() for feature in features for make in feature.reconcilers),
        ConstraintEnforcer(),
        UnhealthyTasks(),
        AnsweredDomains(),
        Allocator(),
        Scheduler([feature.offer for feature in features]),
        Rebalancer(),
        Rollouts(),
        RemovedStacks(),
        TaskReaper(),
        RootRotations(),
        ReachedRelease(),
    )


async def _run_term(store: ReplicatedStore, duties: Sequence[Duty]) -> None:
    """Run the duties until this manager does not lead.

    The tasks must not outlive the term: a cancelled task keeps its duty's variables in memory.
    """
    async with TaskGroup() as group:
        running = [group.create_task(duty()) for duty in duties]
        await store.wait_not_leader()
        for task in running:
            task.cancel()

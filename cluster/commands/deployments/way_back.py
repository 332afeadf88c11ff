"""Finds the rollback that helps a stack whose failed update was left as it is.

The previous revision may have failed too. `stacks` records such a failure in the message of the
following revision, so failed revisions can be passed over.
"""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.commands.deployments.default_return import changed_services
from cluster.commands.stack_revisions import services_of_stack
from cluster.model.services.service import Service
from cluster.model.stack import StackRevision
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.orchestrator.update_failures import is_paused
from cluster.store.state import ClusterState
from stack.engine_api.rollout_rules import (
    AFTER_FAILURE,
    AS_ROLLED_BACK,
    BACK_AFTER_FAILURE,
    ROLLBACK_TO,
)


class WayBack(NamedTuple):
    """The revision to return to, or else the services to roll back by themselves, if any."""

    revision: int = 0
    services: tuple[str, ...] = ()


def way_back(state: ClusterState, name: str) -> WayBack:
    """Return what helps the services that are paused, or have failed the deployment they got."""
    stack = state.stack_by_name(name)
    rollout = stack.rollout if stack is not None else None
    blamed: set[str] = set()
    if rollout is not None and rollout.outcome == "failed":
        if rollout.kept:
            return WayBack()  # only a rollback with data takes their new images back safely
        blamed = changed_services(state, name, rollout).intersection(rollout.culprits)
    services = services_of_stack(state, name)
    failed = [s for s in services if is_paused(s.update_status) or s.spec.name in blamed]
    paused = (s for s in failed if s.update_status and s.update_status.state == "paused")
    alone = WayBack(services=tuple(s.spec.name for s in paused if s.previous_spec))
    revisions = state.revisions_of(name)
    if not (failed and revisions):
        return alone
    target: StackRevision | None = revisions[-1]  # if the update came after that one
    deployed = {spec.name: spec.task_template for spec in revisions[-1].services}
    if any(deployed.get(service.spec.name) == service.spec.task_template for service in failed):
        target = _before_failures(revisions)
    if target is None:
        return WayBack()
    return alone if _changes_reader_of_dump(services, failed, target) else WayBack(target.number)


def _before_failures(revisions: Sequence[StackRevision]) -> StackRevision | None:
    """Return the newest revision that is not known to have failed, as the last one has."""
    failed = {revisions[-1].number}
    for revision in reversed(revisions):
        number = revision.number
        if number not in failed:
            return revision
        if revision.message in (AFTER_FAILURE.format(number - 1), AS_ROLLED_BACK):
            failed.add(number - 1)
        for earlier in range(revisions[0].number, number):
            returns = (ROLLBACK_TO.format(earlier), BACK_AFTER_FAILURE.format(earlier, number - 1))
            if revision.message in returns:  # it fails as that one did, and the rest was given up
                failed.update(range(earlier, number))
    return None


def _changes_reader_of_dump(
    services: Sequence[Service], failed: Sequence[Service], target: StackRevision
) -> bool:
    """Whether a revision gives a service that can read dumps another image than it last ran with.

    It may have read a dump since, and an earlier image may not understand the files that this has
    made. A `failed` service last ran with its previous spec.
    """
    images = {spec.name: spec.image for spec in target.services}
    for service in services:
        last_run = (service.previous_spec or service.spec) if service in failed else service.spec
        reads_dumps = any(
            policy_of(mount).restore for mount in mounts_of(service.spec.task_template)
        )
        if reads_dumps and images.get(service.spec.name, last_run.image) != last_run.image:
            return True
    return False

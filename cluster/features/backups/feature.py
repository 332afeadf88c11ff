"""Plugs backups into the core; they build on the features `volumes` and `registry`."""

import shutil
from collections.abc import Iterator
from functools import partial
from typing import Final

from cluster.features.backups import convert
from cluster.features.backups.dependences import RecentDependences
from cluster.features.backups.failover_findings import cost_findings, key_findings, key_warnings
from cluster.features.backups.findings import (
    backup_findings,
    restore_test_findings,
    restored_findings,
    volume_findings,
)
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.preview_data import PreviewData
from cluster.features.backups.leader.relay import SCRATCH
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.node.free_space import FreeSpace
from cluster.features.backups.restore_findings import restore_findings
from cluster.features.backups.routes import (
    node_loss,
    of_stacks,
    offsite,
    on_nodes,
    preview_data,
    restores,
)
from cluster.features.backups.rules.data_rollbacks import interrupted_findings
from cluster.features.backups.rules.groups import with_backups
from cluster.features.backups.rules.offers import offer_findings, offer_for
from cluster.features.backups.rules.offsite import after_restore
from cluster.features.backups.rules.pauses import pause_findings
from cluster.features.backups.rules.preview_data import check_filled
from cluster.features.interface import Feature, ManagerContext
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.volumes.leader.control import VolumeControl
from cluster.model.messages.diagnosis import Finding
from cluster.model.units import Timestamp
from cluster.rpc import methods
from cluster.store.state import Admission, ClusterState


def _on_manager(manager: ManagerContext) -> None:
    store = manager.store
    requests = manager.requests
    clock = manager.clock
    volumes = manager.part(VolumeControl)
    images = manager.part(ImageStore)
    repositories = Repositories(store, requests, manager.directories)
    control = manager.add(
        BackupControl(store, requests, volumes, repositories, clock, manager.new_id)
    )
    saver = OffsiteBackups(store, requests, volumes, control, images, manager.directories, clock)
    manager.add(RecentDependences())
    manager.add(node_loss.MeasuredUse(manager.usage_samples))
    manager.add(PreviewData(store, volumes, control.restores))
    shutil.rmtree(manager.directories.tasks / SCRATCH, ignore_errors=True)  # of a killed stackd
    manager.duties.append(manager.add(saver).run)
    manager.findings.append(partial(_findings, control.runs))
    manager.server.handle(methods.RENEW_LEASE, control.recovery.lease)
    manager.server.handle(
        methods.DISPENSABLE_BACKUPS,
        lambda caller, question: control.runs.removals.dispensable(caller.node_id, question),
    )
    manager.on_node.append(lambda node: images.give_way.provide(node.part(FreeSpace).make_room))
    manager.volume_reports.additions.append(
        lambda state, node, report: with_backups(state, node, report.backups)
    )


def _findings(runs: BackupRuns, state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    yield from backup_findings(state, now, runs.turns.backup_delay)
    yield from restore_test_findings(state, now, runs.turns.test_delay)
    yield from pause_findings(state)


BACKUPS: Final = Feature(
    name="backups",
    routes=(
        *on_nodes.ROUTES,
        *node_loss.ROUTES,
        *of_stacks.ROUTES,
        *offsite.ROUTES,
        *restores.ROUTES,
        *preview_data.ROUTES,
    ),
    admission=Admission(warnings=key_warnings, on_write=check_filled),
    findings=lambda state, now: (
        *offer_findings(state, now),
        *volume_findings(state),
        *cost_findings(state, now),
        *key_findings(state),
        *restored_findings(state),
        *restore_findings(state, now),
        *interrupted_findings(state, now),
    ),
    metrics=convert.add_backups,
    offer=offer_for,
    on_restore=after_restore,
    on_manager=_on_manager,
)

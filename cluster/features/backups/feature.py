"""Plugs backups into the core; they build on the features `volumes` and `registry`."""

import shutil
from collections.abc import Iterator
from functools import partial
from typing import Final

from cluster.features.backups import convert
from cluster.features.backups.findings import (
    backup_findings,
    restore_test_findings,
    restored_findings,
    volume_findings,
)
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.other_volume import OtherVolumeRestores
from cluster.features.backups.leader.relay import SCRATCH
from cluster.features.backups.leader.turns import Turns
from cluster.features.backups.node.fences import ASK_TIMEOUT_S
from cluster.features.backups.node.hooks import BackupHooks
from cluster.features.backups.node.restore_tests import RestoreTests
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.backups.routes import of_stacks, offsite, on_nodes, other_volume
from cluster.features.backups.rules.data_rollbacks import interrupted_findings
from cluster.features.backups.rules.groups import check_backups, with_backups
from cluster.features.backups.rules.lost_volumes import offer_for
from cluster.features.backups.rules.offsite import after_restore
from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.diagnosis import Finding
from cluster.model.offsite import FEATURE as OFFSITE
from cluster.model.offsite import RELAY_FEATURE
from cluster.model.units import Timestamp
from cluster.model.volume import BACKUPS_FEATURE, BLOCKS_FEATURE
from cluster.model.volume_recovery import FEATURE as RECOVERY
from cluster.rpc import methods
from cluster.store.state import Admission, ClusterState


def _on_manager(manager: ManagerContext) -> None:
    store = manager.store
    requests = manager.requests
    clock = manager.clock
    volumes = manager.part(VolumeControl)
    images = manager.part(ImageStore)
    control = manager.add(BackupControl(store, requests, volumes, clock, manager.new_id))
    saver = OffsiteBackups(
        store, requests, volumes, control.runs, images, manager.directories, clock
    )
    manager.add(
        OtherVolumeRestores(store, requests, volumes, control.runs, control.restores, saver)
    )
    shutil.rmtree(manager.directories.tasks / SCRATCH, ignore_errors=True)  # of a killed stackd
    manager.duties.append(manager.add(saver).run)
    manager.findings.append(partial(_findings, control.runs.turns))
    manager.server.handle(methods.RENEW_LEASE, control.recovery.lease)
    manager.volume_reports.additions.append(
        lambda state, node, report: with_backups(state, node, report.backups)
    )


def _on_node(node: NodeContext) -> None:
    volumes = node.part(VolumeSteps)
    steps = BackupSteps(volumes, node.engine, node.directories.tasks, node.forbidden)
    leases = node.run_directory.with_name(f"{node.run_directory.name}.leases")
    ask = partial(node.session.call, methods.RENEW_LEASE, timeout_s=ASK_TIMEOUT_S)
    hooks = BackupHooks(node.engine, leases, ask)
    node.executor.parts.hooks.provide(hooks)
    tests = RestoreTests(node.executor.parts, steps.directories)
    volumes.handle(*tests.actions)
    node.executor.spared.append(tests.running)
    node.volume_reports.list_backups.provide(steps.directories.list)
    steps.directories.on_change = node.volume_reports.report_soon
    node.capabilities += OFFSITE, RELAY_FEATURE, BACKUPS_FEATURE, BLOCKS_FEATURE, RECOVERY
    node.loops += steps.run, hooks.run


def _findings(turns: Turns, state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    yield from backup_findings(state, now, turns.backup_delay)
    yield from restore_test_findings(state, now, turns.test_delay)


BACKUPS: Final = Feature(
    name="backups",
    routes=(*on_nodes.ROUTES, *of_stacks.ROUTES, *offsite.ROUTES, *other_volume.ROUTES),
    admission=Admission(lambda tx, spec, _: check_backups(tx, spec)),
    findings=lambda state, now: (
        *volume_findings(state),
        *restored_findings(state),
        *interrupted_findings(state, now),
    ),
    metrics=convert.add_backups,
    offer=offer_for,
    on_restore=after_restore,
    on_manager=_on_manager,
    on_node=_on_node,
)

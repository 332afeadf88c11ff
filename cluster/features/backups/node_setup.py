"""Sets up the steps of backups, restore tests and leases on every node."""

from functools import partial

from cluster.features.backups.node.free_space import keep_free
from cluster.features.backups.node.hooks import BackupHooks
from cluster.features.backups.node.images import fetch_image
from cluster.features.backups.node.restore_tests import RestoreTests
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.backups.restore_steps import FETCH_FEATURE, RESTING_FEATURE, FetchImage
from cluster.features.interface import NodeContext
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.volumes.offsite import FEATURE as OFFSITE
from cluster.model.volumes.offsite import RELAY_FEATURE
from cluster.model.volumes.volume import (
    BACKUPS_FEATURE,
    BLOCKS_FEATURE,
    EXTRAS_FEATURE,
    STACK_BACKUPS_FEATURE,
)
from cluster.model.volumes.volume_recovery import FEATURE as RECOVERY
from cluster.model.volumes.volume_recovery import SPARES_LEASES


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    volumes = node.part(VolumeSteps)
    steps = BackupSteps(volumes, node.engine, node.directories.tasks, node.forbidden)
    hooks = BackupHooks(node)
    node.executor.parts.hooks.provide(hooks)
    tests = RestoreTests(node.executor.parts, steps.directories)
    volumes.handle(*tests.actions)
    volumes.handle(plain(FetchImage, partial(fetch_image, node.engine, node.executor.parts.images)))
    node.executor.spared.append(tests.running)
    node.volume_reports.list_backups.provide(steps.directories.list)
    steps.directories.on_change = node.volume_reports.report_soon
    node.capabilities += OFFSITE, RELAY_FEATURE, BACKUPS_FEATURE, BLOCKS_FEATURE, RECOVERY
    node.capabilities += STACK_BACKUPS_FEATURE, RESTING_FEATURE, EXTRAS_FEATURE
    node.capabilities += SPARES_LEASES, FETCH_FEATURE
    node.loops += steps.run, hooks.run
    node.loops.append(partial(keep_free, steps.directories, node.directories.images))

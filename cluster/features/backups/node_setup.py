"""Sets up the steps of backups, restore tests and leases on every node."""

from functools import partial

from cluster.features.backups.node.giving_way import ASK_TIMEOUT_S
from cluster.features.backups.node.hooks import BackupHooks
from cluster.features.backups.node.images import fetch_image
from cluster.features.backups.node.restore_tests import RestoreTests
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.backups.restore_steps import FetchImage
from cluster.features.interface import NodeContext
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.rpc import methods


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
    node.loops += volumes.lasting.run, hooks.run
    ask = partial(node.session.call, methods.DISPENSABLE_BACKUPS, timeout_s=ASK_TIMEOUT_S)
    node.add(steps.free_space).ask_leader.provide(ask)
    node.loops.append(partial(steps.free_space.run, node.directories.images))

"""Holds what the containers of a node share; `executor` makes it, and `container` uses it."""

from collections.abc import Awaitable, Callable

import msgspec

from cluster.engine.engine import Engine
from cluster.executor.container_monitor import ContainerMonitor
from cluster.executor.engine_networks import EngineNetworks, NetworkSource
from cluster.executor.images.task_images import Images
from cluster.executor.log_files import EngineLogging
from cluster.executor.mounts.mounted_files import TaskSource
from cluster.executor.mounts.task_files import TaskFiles
from cluster.executor.mounts.volume_fills import VolumeFills
from cluster.executor.slots.slot_volumes import SlotVolumes
from cluster.executor.sqlite.mounted_databases import MountedDatabases
from cluster.executor.task_computations import TaskComputations
from cluster.executor.volumes.volume_hooks import VolumeHooks
from cluster.model.ids import ClusterId
from cluster.model.nodes.node import NodeDescription
from cluster.runtime.extension_point import ExtensionPoint


class NodeParts(msgspec.Struct, kw_only=True):
    """What the containers of tasks need of their node; a feature may provide `hooks`."""

    cluster_id: ClusterId
    engine: Engine
    monitor: ContainerMonitor
    images: Images
    source: TaskSource
    files: TaskFiles
    fills: VolumeFills
    slots: SlotVolumes
    databases: MountedDatabases
    forbidden: frozenset[str]
    compared_since_s: float  # see `node_volumes`
    networks: NetworkSource
    engine_networks: EngineNetworks
    describe: Callable[[], Awaitable[NodeDescription]]
    hooks: ExtensionPoint[VolumeHooks]
    computations: TaskComputations = msgspec.field(default_factory=TaskComputations)
    logging: Callable[[], EngineLogging]  # of the engine that `describe` has described

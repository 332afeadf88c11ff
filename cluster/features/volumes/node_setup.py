"""Sets up the steps for volumes on every node."""

from cluster.features.interface import NodeContext
from cluster.features.volumes.directory_steps import KEEPS_DIRECTORIES
from cluster.features.volumes.node.comparisons import Comparisons
from cluster.features.volumes.node.direct_links import DirectLinks
from cluster.features.volumes.node.directories import Directories
from cluster.features.volumes.node.exchanges import Exchanges
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.host_directories import HostDirectories
from cluster.features.volumes.node.redis_saves import RedisSaves
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.features.volumes.steps import TAKES_OVER, SaveKeys


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    steps = node.add(VolumeSteps(node.engine))
    steps.report_change = node.volume_reports.report_soon
    steps.room.provide(node.executor.room.make_room)
    directories = Directories(steps, node.engine, node.directories.tasks.parent)
    steps.handle(Comparisons(steps).action, directories.looking)
    steps.handle(plain(SaveKeys, RedisSaves(node.engine).save))
    Exchanges(steps, node.engine)
    if "host-binds" not in node.forbidden:
        steps.handle(*directories.taking)
        HostDirectories(steps, node.engine)
        node.capabilities += (TAKES_OVER, KEEPS_DIRECTORIES)
    node.loops.append(steps.recover)
    links = DirectLinks(steps.carry_out, node.credentials, node.listening_host)
    node.steps.append((steps.kinds, links.carry_out))

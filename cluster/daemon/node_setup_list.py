"""Lists what features set up on every node.

`feature_list` has all the rest, which a worker does not load.
"""

from typing import Final

from cluster.features.backups import node_setup as backups
from cluster.features.doctor import node_setup as doctor
from cluster.features.logs import node_setup as logs
from cluster.features.previews import node_setup as previews
from cluster.features.proxy import node_setup as proxy
from cluster.features.registry import node_setup as registry
from cluster.features.run import node_setup as run
from cluster.features.usage import node_setup as usage
from cluster.features.volumes import node_setup as volumes

NODE_SETUPS: Final = (
    proxy.set_up,
    run.set_up,
    logs.set_up,
    usage.set_up,
    doctor.set_up,
    registry.set_up,
    volumes.set_up,
    backups.set_up,
    previews.set_up,
)
"""A feature comes after those whose objects it uses."""

"""Lists the features of ``stackd``.

Outside `cluster.features`, only this module and `node_setup_list` name one.
"""

from typing import Final

from cluster.features.alerts.feature import ALERTS
from cluster.features.backups.feature import BACKUPS
from cluster.features.cron.feature import CRON
from cluster.features.doctor.feature import DOCTOR
from cluster.features.logs.feature import LOGS
from cluster.features.previews.feature import PREVIEWS
from cluster.features.proxy.feature import PROXY
from cluster.features.registry.feature import REGISTRY
from cluster.features.run.feature import RUN
from cluster.features.usage.feature import USAGE
from cluster.features.volumes.feature import VOLUMES

FEATURES: Final = (
    PROXY,
    CRON,
    RUN,
    LOGS,
    USAGE,
    DOCTOR,
    REGISTRY,
    VOLUMES,
    BACKUPS,
    ALERTS,
    PREVIEWS,
)
"""A feature comes after those whose objects it uses."""

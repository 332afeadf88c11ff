"""Plugs alerts into the core."""

from typing import Final

from cluster.features.alerts import routes
from cluster.features.alerts.findings import reboot_findings, receiver_findings
from cluster.features.alerts.leader import Alerter
from cluster.features.interface import Feature, ManagerContext


def _on_manager(manager: ManagerContext) -> None:
    manager.duties.append(lambda: Alerter(manager.store, manager.clock, manager.monitor()).run())


ALERTS: Final = Feature(
    name="alerts",
    routes=routes.ROUTES,
    findings=lambda state, now: (*receiver_findings(state, now), *reboot_findings(state)),
    on_manager=_on_manager,
)

"""Plugs cron jobs into the core."""

from typing import Final

from cluster.features.cron import admission, convert, findings, leader, routes
from cluster.features.interface import Feature
from cluster.store.state import Admission

CRON: Final = Feature(
    name="cron",
    routes=routes.ROUTES,
    admission=Admission(warnings=admission.warnings, on_write=admission.take_over_schedules),
    reconcilers=(leader.Schedules,),
    findings=lambda state, _: findings.schedule_findings(state),
    metrics=convert.add_schedules,
    service_members=convert.service_members,
    on_manager=lambda manager: manager.add(manager.dispatcher),
)

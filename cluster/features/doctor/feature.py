"""Plugs the doctor and the network statistics into the core."""

from typing import Final

from cluster.ca.root_expiry import root_findings
from cluster.features.doctor import routes
from cluster.features.doctor.findings.placement import placement_findings
from cluster.features.doctor.leader.logins import LoginChecks
from cluster.features.doctor.leader.queries import Doctor
from cluster.features.interface import Feature, ManagerContext


def _on_manager(manager: ManagerContext) -> None:
    findings = manager.findings  # later features add to it
    logins = LoginChecks(manager)
    findings.append(logins.findings)
    findings.append(lambda state, now: root_findings(state.cluster, now))
    findings.append(placement_findings)
    of_state = [feature.findings for feature in manager.features]
    doctor = Doctor(
        manager.store,
        manager.dispatcher,
        manager.clock,
        manager.new_id,
        findings,
        logins.run,
        of_state,
    )
    manager.add(doctor)
    manager.new_monitor.provide(doctor.monitor)


DOCTOR: Final = Feature(name="doctor", routes=routes.ROUTES, on_manager=_on_manager)

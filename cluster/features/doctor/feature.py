"""Plugs the doctor and the network statistics into the core."""

from functools import partial
from typing import Final

from cluster.features.doctor import routes
from cluster.features.doctor.leader.logins import LoginChecks
from cluster.features.doctor.leader.queries import Doctor
from cluster.features.doctor.node.checks import NodeChecks, read_counters
from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.model.diagnosis import DiagnosisOrder
from cluster.model.network_counters import CountersOrder
from cluster.rpc import methods


def _on_manager(manager: ManagerContext) -> None:
    findings = manager.findings  # later features add to it
    logins = LoginChecks(manager)
    findings.append(logins.findings)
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


def _on_node(node: NodeContext) -> None:
    counters = partial(read_counters, network_process=node.network_process)
    node.queries.handle(DiagnosisOrder, NodeChecks(node).run, methods.REPORT_DIAGNOSIS)
    node.queries.handle(CountersOrder, counters, methods.REPORT_COUNTERS)


DOCTOR: Final = Feature(
    name="doctor", routes=routes.ROUTES, on_manager=_on_manager, on_node=_on_node
)

"""Sets up the doctor's checks and the network counters on every node."""

from functools import partial

from cluster.features.doctor.node.checks import NodeChecks, read_counters
from cluster.features.doctor.node.disk_survey import DiskSurvey
from cluster.features.interface import NodeContext
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.messages.network_counters import CountersOrder
from cluster.rpc import methods


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    survey = DiskSurvey(node.engine, node.directories.images, node.clock)
    node.loops.append(survey.run)
    counters = partial(read_counters, network_process=node.network_process)
    node.queries.handle(DiagnosisOrder, NodeChecks(node, survey).run, methods.REPORT_DIAGNOSIS)
    node.queries.handle(CountersOrder, counters, methods.REPORT_COUNTERS)

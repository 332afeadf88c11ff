"""Plugs the reverse proxy into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.proxy import admission, incompatible, routes
from cluster.features.proxy.certificates import add_metrics
from cluster.features.proxy.failures.leader import FailureWatch
from cluster.features.proxy.findings import proxy_findings
from cluster.features.proxy.leader import ProxyKeeper
from cluster.features.proxy.outages import add_outage_metrics
from cluster.features.proxy.redirect_loops import LoopWatch
from cluster.features.proxy.wildcards import check_wildcards
from cluster.metrics.page import MetricsPage
from cluster.model.services.service import ServiceSpec
from cluster.store.state import Admission, ClusterState, Leaving, Writer


def _check(tx: Writer, spec: ServiceSpec, leaving: Leaving) -> None:
    admission.check_domains(tx, spec, leaving)
    check_wildcards(tx.state, spec)
    incompatible.check_deployed(tx.state, spec, leaving)


def _add_metrics(page: MetricsPage, state: ClusterState) -> None:
    add_metrics(page, state)
    add_outage_metrics(page, state)


def _on_manager(manager: ManagerContext) -> None:
    keeper = manager.add(ProxyKeeper(manager))
    manager.duties.append(keeper.run)
    manager.duties.append(lambda: FailureWatch(manager).run())
    manager.duties.append(lambda: LoopWatch(manager).run())
    manager.findings.append(keeper.deliveries.findings)


PROXY: Final = Feature(
    name="proxy",
    routes=routes.ROUTES,
    admission=Admission(_check, admission.domain_warnings, incompatible.check_request),
    findings=proxy_findings,
    metrics=_add_metrics,
    on_manager=_on_manager,
)

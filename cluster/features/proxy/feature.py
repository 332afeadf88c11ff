"""Plugs the reverse proxy into the core."""

from functools import partial
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.proxy import admission, routes
from cluster.features.proxy.certificates import add_metrics
from cluster.features.proxy.findings import proxy_findings
from cluster.features.proxy.leader import ProxyKeeper
from cluster.features.proxy.node import WriteFiles, write_files
from cluster.features.proxy.wildcards import check_wildcards
from cluster.model.service import ServiceSpec
from cluster.store.state import Admission, Leaving, Writer
from stack.engine_api.proxy import FEATURE, FILES_FEATURE


def _check(tx: Writer, spec: ServiceSpec, leaving: Leaving) -> None:
    admission.check_domains(tx, spec, leaving)
    check_wildcards(tx.state, spec)


def _on_manager(manager: ManagerContext) -> None:
    keeper = manager.add(ProxyKeeper(manager))
    manager.duties.append(keeper.run)
    manager.findings.append(keeper.deliveries.findings)


def _on_node(node: NodeContext) -> None:
    node.steps.append(({"write-proxy-files": WriteFiles}, partial(write_files, node.run_directory)))
    node.capabilities.append(FILES_FEATURE)
    if "exec" not in node.forbidden:  # a proxy of an earlier release gets its files through exec
        node.capabilities.append(FEATURE)


PROXY: Final = Feature(
    name="proxy",
    routes=routes.ROUTES,
    admission=Admission(_check, admission.domain_warnings),
    findings=proxy_findings,
    metrics=add_metrics,
    on_manager=_on_manager,
    on_node=_on_node,
)

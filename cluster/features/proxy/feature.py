"""Plugs the reverse proxy into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.proxy import admission, certificates, routes
from cluster.features.proxy.leader import ProxyKeeper
from cluster.store.admission import Admission
from stack.engine_api.proxy import FEATURE


def _on_manager(manager: ManagerContext) -> None:
    keeper = ProxyKeeper(manager.store, manager.requests, manager.clock, manager.new_id)
    manager.duties.append(keeper.run)


def _on_node(node: NodeContext) -> None:
    if "exec" not in node.forbidden:  # the leader configures the proxy through exec
        node.capabilities.append(FEATURE)


PROXY: Final = Feature(
    name="proxy",
    routes=routes.ROUTES,
    admission=Admission(admission.check_domains, admission.domain_warnings),
    findings=certificates.certificate_findings,
    on_manager=_on_manager,
    on_node=_on_node,
)

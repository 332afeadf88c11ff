"""Plugs the reverse proxy into the core."""

from functools import partial
from typing import Final

from cluster.features.interface import Feature, NodeContext
from cluster.features.proxy import admission, routes
from cluster.features.proxy.certificates import add_metrics, certificate_findings
from cluster.features.proxy.leader import ProxyKeeper
from cluster.features.proxy.node import WriteFiles, write_files
from cluster.features.proxy.rules import replica_findings
from cluster.store.admission import Admission
from stack.engine_api.proxy import FEATURE, FILES_FEATURE


def _on_node(node: NodeContext) -> None:
    node.steps.append(({"write-proxy-files": WriteFiles}, partial(write_files, node.run_directory)))
    node.capabilities += [FILES_FEATURE] if "exec" in node.forbidden else [FILES_FEATURE, FEATURE]


PROXY: Final = Feature(
    name="proxy",
    routes=routes.ROUTES,
    admission=Admission(admission.check_domains, admission.domain_warnings),
    findings=lambda state, now: (*replica_findings(state), *certificate_findings(state, now)),
    metrics=add_metrics,
    on_manager=lambda manager: manager.duties.append(lambda: ProxyKeeper(manager).run()),
    on_node=_on_node,
)

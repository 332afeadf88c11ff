"""Lists the domains of a service, and whether each has ever answered.

Rolling updates and deployments insist only on a domain that has answered before.
"""

from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from stack.engine_api.rollout_rules import DomainFacts, domain_facts


def domains_of(state: ClusterState, service: Service) -> tuple[DomainFacts, ...]:
    """Return the domains that lead to a port of the service."""
    stack = state.stack_by_name(stack_of(service.spec.labels))
    return domain_facts(service.spec.labels, stack.answered if stack else ())

"""Gives each finding the stack that its services, volumes and domains belong to; pure."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.model.messages.diagnosis import Finding
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.store.previews import is_preview, preview_owning
from cluster.store.proxy import claimed_routes
from cluster.store.state import ClusterState


def with_stacks(state: ClusterState, found: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the findings; one about several stacks gets none, unless all of them are previews."""
    of_services = {one.spec.name: stack_of(one.spec.labels) for one in state.services}
    of_volumes: dict[str, str] = {}
    for service in state.services if any(problem.volumes for problem in found) else ():
        of_volumes |= dict.fromkeys(volumes_of_service(service), stack_of(service.spec.labels))
    of_domains = {}
    for _, route, holder in claimed_routes(state):
        of_domains[route.name] = of_domains[route.address] = stack_of(holder.spec.labels)
    for problem in found:
        stacks = {of_services.get(name, "") for name in problem.services}
        stacks |= {of_volumes.get(name) or preview_owning(state, name) for name in problem.volumes}
        stacks |= {of_domains.get(name, "") for name in problem.domains}
        has_one = len(stacks) == 1 or all(is_preview(state, stack) for stack in stacks)
        common = min(stacks, default="") if has_one else ""
        yield replace(problem, stack=problem.stack or common)

"""Computes the files of the reverse proxy from the state, and where it can run; pure."""

import base64
import re
from collections.abc import Iterator, Sequence

from cluster.features.proxy import storage
from cluster.model.constraint import node_fits
from cluster.model.diagnosis import Finding, finding
from cluster.model.task import Task
from cluster.store import proxy
from cluster.store.state import ClusterState
from stack.engine_api.proxy import FILES_FEATURE, ON_MANAGERS, UP_AGAIN

_LOGIN = re.compile(rb"(?=.{,180}$)[^:]+:(?!\$\w+\$|\{SHA\}).+")


def supplied_tasks(state: ClusterState) -> dict[str, Task]:
    """Return the tasks that get keys; not those that should end, whatever their nodes report."""
    return {t.id: t for t in proxy.proxy_tasks(state) if t.is_wanted and t.status.container}


def can_answer(state: ClusterState) -> bool:
    """Whether the proxy can answer a challenge: during an update, a task may know another CA."""
    used = {one.spec.container.configs for one in proxy.proxy_tasks(state) if one.is_serving}
    service = proxy.proxy_service(state)
    return service is not None and used == {service.spec.task_template.container.configs}


def proxy_files(state: ClusterState, *, is_older: bool) -> dict[str, bytes]:
    """Return the files of a task by their paths; see docs/design/reverse-proxy.md."""
    ingress = {network.id for network in state.networks if network.spec.ingress}
    claims = list(proxy.claimed_routes(state))
    files: dict[str, bytes] = {}
    protected = {route.name for _, route, _ in claims if route.password}
    for service, route, holder in claims:
        if route.name in protected and is_older:  # it would not ask for the password
            continue
        if route.password:
            secret = proxy.mounted_secrets(state, service.spec).get(route.password, b"")
            files |= {f"passwords/{route.name}/={one}": b"" for one in ("", *credentials(secret))}
        vips = [one.address for one in service.endpoint.virtual_ips if one.network_id in ingress]
        if holder is service and vips:
            target = f"{vips[0]}:{route.port}"
            if not is_older:
                target = "stopped" if service.spec.is_stopped else target + route.protocol
            path = route.path.replace("/", ",")
            files[f"routes/{route.name}/{path}={route.redirect or target}"] = b""
    names = state.services.index("domain")
    ca = storage.authority_of(state)
    for name in names:
        if challenge := storage.last_attempt(state, ca, name).challenge:
            files[f"storage/acme/{ca.key}/challenge_tokens/{name}.json"] = challenge.encode()
    if is_older:
        return files | {f"storage/{path}": data for path, data in storage.all_files(state).items()}
    pairs = {f"keys/{name}": pem for name, pem in storage.key_pairs(state).items() if name in names}
    return files | pairs | {"written": b""}


def credentials(secret: bytes) -> list[str]:
    """Return the lines USER:PASSWORD as browsers send them; none if one is invalid or a hash."""
    lines = [line for line in secret.splitlines() if line] if len(secret) < 4096 else []
    is_valid = len(lines) <= 20 and all(_LOGIN.fullmatch(line) for line in lines)
    return [base64.b64encode(line, b"+_").decode() for line in lines if is_valid]


def possible_replicas(state: ClusterState, constraints: Sequence[str]) -> int:
    """Return how many replicas of the proxy find a node of their own now, up to two."""
    nodes = (one for one in state.nodes if one.accepts_tasks and one.supports(FILES_FEATURE))
    return min(2, sum(node_fits(constraints, one) for one in nodes))


def replica_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding if the proxy has one replica although two nodes could run it."""
    service = proxy.proxy_service(state)
    placement = service.spec.task_template.placement if service else None
    constraints = (placement and placement.constraints) or (ON_MANAGERS,)
    is_single = service and (service.spec.mode_name, service.spec.replicas) == ("replicated", 1)
    if is_single and possible_replicas(state, constraints) > 1:
        text = "the reverse proxy has one replica, so all domains depend on one node"
        yield finding("warning", "services", None, text, UP_AGAIN, "reverse proxy")

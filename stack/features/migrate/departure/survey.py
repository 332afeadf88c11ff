"""Reads the `facts` from the cluster and the server. It changes nothing, and runs anywhere."""

import contextlib
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from stack.compose.yaml_output import write_yaml
from stack.engine.client import EngineClient
from stack.errors import StackError
from stack.features.migrate.containers import PROJECT_LABEL, Container, container_of
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.facts import ClusterFacts, ServerFacts
from stack.features.migrate.departure.obstacles import obstacles
from stack.features.migrate.departure.plan import StackPlan
from stack.features.migrate.departure.switch_over import find_front
from stack.features.migrate.record import recorded_projects
from stack.features.migrate.survey import inspect_containers
from stack.features.migrate.taken_ports import claimed_ports
from stack.features.proxy.kept_options import earlier_options
from stack.hosts.host import Host, HostError

_ADDRESSES: Final = 'ip -o address show | awk \'{ sub("/.*", "", $4); print $4 }\''
_CONTAINER_NAMES: Final = 'docker ps --all --format "{{.Names}} {{.Label \\"$1\\"}}"'
_HAS_COMPOSE: Final = "if docker compose version >/dev/null 2>&1; then echo yes; fi"
_EXISTING: Final = """for path; do [ ! -e "$path" ] || printf '%s\\0' "$path"; done"""
_OCCUPIED: Final = (
    """for path; do [ -z "$(ls -A "$path" 2>/dev/null)" ] || printf '%s\\0' "$path"; done"""
)
_FREE_BYTES: Final = """
path=$1
until [ -e "$path" ]; do path=$(dirname "$path"); done
stat --file-system --format '%a %S' "$path"
"""
_CHECK_FILE: Final = "docker compose --project-directory / --profile '*' --file - config --quiet"


def read_cluster(
    client: EngineClient, host: Host, node_id: str, parent: str, *, with_sizes: bool = False
) -> ClusterFacts:
    """Return the facts for projects in `parent`; `with_sizes` makes nodes add up their volumes."""
    services = client.services()
    listed = client.volumes(sizes=with_sizes)
    files = [*client.files("secret"), *client.files("config")]
    lines = host.run(_CONTAINER_NAMES, PROJECT_LABEL).splitlines()
    named = (line.partition(" ") for line in lines)
    facts = ClusterFacts(
        node=client.node(node_id),
        services=services,
        tasks=client.tasks(),
        networks=client.networks(),
        volumes=listed["Volumes"],
        paths=listed.get("Paths", ()),
        templates=frozenset(one["ID"] for one in files if one["Spec"].get("Templating")),
        pushed=frozenset(one["Digest"] for one in client.pushed_images()),
        addresses=frozenset(host.run(_ADDRESSES).split()),
        containers={name: project for name, _, project in named},
        front=find_front(host, parent, services),
    )
    return _with_proxy(client, facts) if facts.proxy_service else facts


def find_obstacles(host: Host, plans: Sequence[StackPlan]) -> list[str]:
    """Look at the server, and return all that speaks against the plans."""
    migrated = recorded_projects(host)  # their old containers are removed first
    containers = map(container_of, inspect_containers(host))
    others = [one for one in containers if one.project not in migrated]
    lines = obstacles(plans, _read_server(host, plans, others))
    returning = {plan.stack for plan in plans}
    for plan in plans:
        ports = (port for replica in plan.replicas for port in plan.ports_of(replica))
        needed = {f"{port.published}/{port.protocol}" for port in ports}
        lines += claimed_ports(plan.facts.services, plan.stack, needed, returning)
    return lines


def _with_proxy(client: EngineClient, facts: ClusterFacts) -> ClusterFacts:
    with contextlib.suppress(StackError):  # `report` says so, as it must not bar the way out
        facts = replace(facts, proxy_options=earlier_options(client, facts.proxy_service, ()))
    routes = client.proxy()["Routes"]
    own = (one["Name"] for one in routes if (one["Certificate"] or {}).get("IsOwn"))
    return replace(facts, self_certified=frozenset(own))


def _read_server(
    host: Host, plans: Sequence[StackPlan], containers: Collection[Container]
) -> ServerFacts:
    has_compose = bool(host.run(_HAS_COMPOSE))
    paths = sorted({path for plan in plans for path in plan.host_paths()})
    directories = [plan.directory for plan in plans]
    blocks, block_bytes = host.run(_FREE_BYTES, directories[0]).split()
    return ServerFacts(
        has_compose=has_compose,
        projects=frozenset(one.project for one in containers),
        existing=frozenset(host.run(_EXISTING, *paths).split("\0")),
        occupied=frozenset(host.run(_OCCUPIED, *directories).split("\0")),
        free_bytes=int(blocks) * int(block_bytes),
        complaints={plan.stack: _complaint(host, plan) for plan in plans if has_compose},
    )


def _complaint(host: Host, plan: StackPlan) -> str:
    """Return why the server's Compose refuses the file of a plan; "" if it takes it."""
    compose = project_of(plan, Chosen()).compose
    for entry in compose["services"].values():  # the file may be on the user's disk for a moment
        for key in ("environment", "command", "entrypoint", "labels"):
            entry.pop(key, None)
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(write_yaml(compose))
        file.flush()
        try:
            host.run(_CHECK_FILE, data=Path(file.name))
        except HostError as error:
            return str(error)
    return ""

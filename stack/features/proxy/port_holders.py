"""Finds the services that publish the reverse proxy's ports, and says how they hand them over."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from stack.engine.payloads import Json, Service
from stack.engine_api.front_proxies import ASKING_THE_ENGINE, Program, ProxyKind, proxy_kind
from stack.engine_api.proxy import HAND_OVER, SERVICE
from stack.errors import StackError
from stack.features.proxy.rules import PORTS


class PortHolder(NamedTuple):
    """Another service with ports of the proxy; it has a `kind` if it is a front proxy."""

    ports: Sequence[int]
    name: str
    kind: ProxyKind | None


def port_holders(services: Iterable[Service]) -> list[PortHolder]:
    """Return those services, in the order of their ports."""
    holders = []
    for service in services:
        spec = service["Spec"]
        published = (service.get("Endpoint") or {}).get("Ports") or ()
        of_tcp = {
            one.get("PublishedPort") for one in published if one.get("Protocol", "tcp") == "tcp"
        }
        ports = [port for port in PORTS if port in of_tcp]
        if ports and spec["Name"] != SERVICE:
            holders.append(PortHolder(ports, spec["Name"], proxy_kind(_program(spec, ports))))
    return sorted(holders)


def refuse_holders(holders: Sequence[PortHolder]) -> None:
    """Refuse ports that other services have."""
    if not holders:
        return
    first = holders[0]
    raise StackError(
        f"port '{first.ports[0]}' is already in use by service '{first.name}'. To keep that site "
        f"up, repeat this command with --standby. Then {_next_steps(first)}"
    )


def waiting_warnings(holders: Iterable[PortHolder]) -> Iterator[str]:
    """Yield a warning for each service for which the proxy waits."""
    for holder in holders:
        ports = " and ".join(map(str, holder.ports))
        yield f"the reverse proxy waits for port {ports}: {_next_steps(holder)}"


def _next_steps(holder: PortHolder) -> str:
    name = holder.name
    of_proxy = (
        f"give the services behind {name} their domains with x-stack: {{http: DOMAIN}}, deploy"
        f" them, and run 'stack service rm {name}'"
    )
    of_site = (
        f"give {name} a domain with x-stack: {{http: DOMAIN}} and deploy it, and once "
        f"'stack proxy' finds no problem, remove its port and deploy again; {HAND_OVER}"
    )
    if holder.kind in ASKING_THE_ENGINE:
        return of_proxy
    if holder.kind is None:
        return of_site
    return f"{of_site}. If it only passes requests on, instead {of_proxy}"


def _program(spec: Json, ports: Sequence[int]) -> Program:
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    variables = (entry.partition("=") for entry in container.get("Env") or ())
    return Program(
        image=container.get("Image", ""),
        command=(*(container.get("Command") or ()), *(container.get("Args") or ())),
        environment={name: value for name, _, value in variables},
        mounts={one["Target"]: one.get("Source", "") for one in container.get("Mounts") or ()},
        published=ports,
    )

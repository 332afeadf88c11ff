"""Lets published ports follow the compose file, although a network that exists cannot change.

Where a network's `internal` or its options for ports differ from the file, its services tell the
managers in a label what the file says. `stack.deploy.planning` adds the label, and
`to_compose` reads it.
"""

from collections.abc import Iterable, Mapping
from typing import Any, cast

import msgspec

from stack.engine.payloads import Json, Network
from stack.engine_api.port_limits import PORT_OPTIONS, PortPolicy, declared_policies, port_policy
from stack.engine_api.well_known import DECLARED_NETWORKS_LABEL


def changed_policies(wanted: Iterable[Json], networks: Iterable[Network]) -> dict[str, PortPolicy]:
    """Return the file's policy for each network that exists with another one, by name."""
    present = {network["Name"]: _policy_of(network) for network in networks}
    declared = {request["Name"]: _policy_of(request) for request in wanted}
    return {name: one for name, one in declared.items() if present.get(name, one) != one}


def _policy_of(network: Mapping[str, Any]) -> PortPolicy:
    """Return the policy of a network, or of the request that creates one."""
    return port_policy(network.get("Options"), is_internal=bool(network.get("Internal")))


def with_policies(spec: Json, changed: Mapping[str, PortPolicy]) -> Json:
    """Return a service's spec with the label for those `changed` networks that it joins."""
    if not changed:
        return spec
    targets = sorted(one["Target"] for one in spec["TaskTemplate"].get("Networks") or ())
    own = {name: changed[name] for name in targets if name in changed}
    if not own:
        return spec
    text = msgspec.json.encode(own).decode()
    return {**spec, "Labels": {**spec["Labels"], DECLARED_NETWORKS_LABEL: text}}


def as_declared(networks: Iterable[Network], specs: Iterable[Json]) -> list[Network]:
    """Return networks with the policies that the compose files of these services gave them."""
    declared: dict[str, PortPolicy] = {}
    for spec in specs:
        declared |= declared_policies(spec.get("Labels") or {})
    return [_with_policy(one, declared.get(one["Name"])) for one in networks]


def _with_policy(network: Network, policy: PortPolicy | None) -> Network:
    if policy is None:
        return network
    changed: Json = dict(network)
    options = changed.get("Options") or {}
    others = {name: value for name, value in options.items() if name not in PORT_OPTIONS}
    changed |= {"Internal": policy.internal, "Options": {**others, **policy.options}}
    return cast("Network", changed)

"""Names each domain and each backup that a change of services removes.

Deployments, rollbacks and updates of single services return these warnings. What only passes from
one service to another is not removed.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from cluster.commands.storage.ended_backups import Declined, EndedBackups, ended_backups
from cluster.model.services.service import Service
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of


class RemovalWarnings(NamedTuple):
    """The warnings of a deployment; `about_data` has those for which ``--protect-data`` refuses."""

    texts: list[str]
    about_data: list[str]


def removal_warnings(former: Sequence[Service], state: ClusterState) -> list[str]:
    """Name what the `former` services had, and no service has in `state`."""
    ended = ended_backups(former, state.services, None)
    return [*_removed_domains(former, state.services), *map(_backups_warning, ended)]


def removals_of_deployment(
    former: Sequence[Service], state: ClusterState, leaving: Collection[str], declined: Declined
) -> RemovalWarnings:
    """Do the same for a deployment, which prunes the services named in `leaving` at its end."""
    staying = [service for service in state.services if service.spec.name not in leaving]
    warnings = RemovalWarnings(_removed_domains(former, staying), [])
    for ended in ended_backups(former, staying, declined):
        text = _backups_warning(ended)
        if ended.missing_keys:
            text += f": {_advice(ended, declined)}"
            warnings.about_data.append(text)
        warnings.texts.append(text)
    return warnings


def _removed_domains(former: Iterable[Service], staying: Iterable[Service]) -> list[str]:
    had = _addresses(former)
    kept = _addresses(staying) if had else {}
    return [
        f"domain {address} is removed: service {name} no longer serves it"
        for address, name in sorted(had.items())
        if address not in kept
    ]


def _addresses(services: Iterable[Service]) -> dict[str, str]:
    """Return the name of the service for each domain, or path of a domain."""
    specs = (service.spec for service in services)
    return {route.address: spec.name for spec in specs for route in routes_of(spec.labels)}


def _backups_warning(ended: EndedBackups) -> str:
    text = f"volume {ended.volume} gets no more {ended.kind}"
    return text if ended.is_in_use else f"{text}, as its service no longer keeps data there"


def _advice(ended: EndedBackups, declined: Declined) -> str:
    advice = "to keep them, deploy with the file that asks for them, such as compose.stackyard.yaml"
    if declined is None:
        return f"{advice}. To end them, write `backups: 0, offsite: false` for the volume"
    keys = ", ".join(ended.missing_keys)
    return f"{advice}. To end them, write `{keys}` where they were asked for"

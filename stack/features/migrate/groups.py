"""Finds the projects that share something, and the order in which they start.

A group is a set of projects that switch together. Most functions take the facts of its members.
"""

import itertools
import re
from collections.abc import Callable, Collection, Iterable, Sequence

from stack.compose.types import Service
from stack.engine_api.front_proxies import ASKING_THE_ENGINE
from stack.engine_api.host_paths import may_hold_data, overlap
from stack.features.migrate.containers import Container, Mounted
from stack.features.migrate.facts import Facts
from stack.features.migrate.front_proxy import proxies_of
from stack.features.migrate.network_names import joined_networks, names_in
from stack.translate.object_names import is_predefined


def groups_of(projects: Collection[str], containers: Iterable[Container]) -> list[tuple[str, ...]]:
    """Divide projects into groups, by the networks, volumes and paths that they share."""
    return _connected(projects, containers, _share_something)


def missing_partners(projects: Collection[str], containers: Sequence[Container]) -> list[str]:
    """Return the other running projects without which these cannot be migrated."""
    connected = _connected(running_projects(containers), containers, _need_each_other)
    needed = (group for group in connected if not set(group).isdisjoint(projects))
    return sorted({name for group in needed for name in group} - set(projects))


def running_projects(containers: Iterable[Container]) -> list[str]:
    """Return the Compose projects of which a service runs."""
    return sorted({one.project for one in containers if one.is_live and not one.is_one_off} - {""})


def start_stages(group: Sequence[Facts]) -> dict[str, int]:
    """Number the projects so that each needs only those with lower numbers, as far as possible."""
    stages: dict[str, int] = {}
    waiting = list(group)
    for stage in range(len(group)):
        free = [one for one in waiting if not any(_needs(one, other) for other in waiting)]
        stages.update((one.compose.name, stage) for one in free or waiting)
        waiting = [one for one in waiting if one.compose.name not in stages]
    return stages


def words_in_settings(service: Service) -> dict[str, list[str]]:
    """Return the words that may be host names, by their place, such as "variable DB_HOST"."""
    texts = {f"variable {name}": value for name, value in service.environment.items()}
    texts["command"] = " ".join((*service.entrypoint, *service.command))
    return {place: re.findall(r"[\w-]+", text) for place, text in texts.items()}


def _connected(
    projects: Collection[str],
    containers: Iterable[Container],
    are_linked: Callable[[Container, Container], bool],
) -> list[tuple[str, ...]]:
    joined = {name: {name} for name in projects}
    members = (one for one in containers if one.project in joined)
    for first, second in itertools.combinations(members, 2):
        if second.project not in joined[first.project] and are_linked(first, second):
            names = joined[first.project] | joined[second.project]
            joined.update(dict.fromkeys(names, names))
    return sorted({tuple(sorted(names)) for names in joined.values()})


def _need_each_other(first: Container, second: Container) -> bool:
    if not all(map(is_predefined, first.networks.keys() & second.networks.keys())):
        return True
    return not _written_volumes(first).isdisjoint(_written_volumes(second))


def _written_volumes(container: Container) -> set[str]:
    mounts = container.mounts if container.is_live else ()
    return {one.source for one in mounts if one.is_volume and one.is_written}


def _share_something(first: Container, second: Container) -> bool:
    pairs = itertools.product(first.mounts, second.mounts)
    return _need_each_other(first, second) or any(_is_same_data(*pair) for pair in pairs)


def _is_same_data(first: Mounted, second: Mounted) -> bool:
    if first.is_volume or second.is_volume:
        return first.source == second.source
    is_data = may_hold_data(first.source) and may_hold_data(second.source)
    is_written = first.is_written or second.is_written
    return is_data and is_written and overlap(first.source, second.source)


def _needs(facts: Facts, other: Facts) -> bool:
    """Whether a project may fail to start without another one.

    Compose files cannot say that. But settings name what they connect to, and nginx ends if a name
    in its configuration does not resolve.
    """
    if facts is other:
        return False
    proxies = proxies_of(facts)
    own_names = {service.name for service in facts.services}
    for service, needed in itertools.product(facts.services, other.services):
        networks = joined_networks(facts.compose, service)
        names = names_in(networks, other.compose, needed) - own_names
        if proxies.get(service.name) in ASKING_THE_ENGINE:
            continue  # it finds each site when that starts
        if names and service.name in proxies:
            return True
        if any(names.intersection(words) for words in words_in_settings(service).values()):
            return True
    return False

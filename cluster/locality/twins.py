"""Finds the services of a stack that stand in for each other, such as three members of etcd.

Such *twins* belong on different nodes, like the replicas of one service. No compose key says which
services they are, so their settings decide. Twins have one image, and one of these signs:

* The settings of one of them speak of replication.
* Each has data of its own at the same paths.
* Without such data, they have the same command, and either all or none have a port or a domain.

So a web server and its worker are no twins, but two independent databases of one image are.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Final

from cluster.model.images.image_origin import repository
from cluster.model.services.container import Mount
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.volume_mounts import mounts_of
from stack.engine_api.extensions import routes_of

_REPLICATION: Final = re.compile(
    r"(?i)repl(icaof|ication|set)|slaveof|cluster[-_](enabled|nodes)|initial[-_]cluster"
    r"|wsrep|galera|patroni|raft[-_]|retry[-_]join|quorum|(?<![a-z])(peers|seeds)(?![a-z])"
)


def groups_of_twins(services: Iterable[Service]) -> Iterator[Sequence[Service]]:
    """Yield each group of at least two twins among the services of a stack."""
    for of_image in _by_image(services):
        if len(of_image) > 1:
            yield from (group for group in _by_role(of_image) if len(group) > 1)


def speaks_of_replication(spec: ServiceSpec) -> bool:
    """Whether the command of a service, or the name of a variable, hints at replication."""
    container = spec.task_template.container
    names = (entry.partition("=")[0] for entry in container.env)
    settings = " ".join((*names, *container.command, *container.args))
    return bool(_REPLICATION.search(settings))


def _by_image(services: Iterable[Service]) -> Iterable[list[Service]]:
    """Group services by repository, as members are upgraded one by one, or else by digest.

    Services that build one directory have images of different names, but the same digest.
    """
    groups: defaultdict[str, list[Service]] = defaultdict(list)
    names_by_digest: dict[str, str] = {}
    for service in services:
        name = repository(service.spec.image)
        if digest := service.spec.image.partition("@")[2]:
            name = names_by_digest.setdefault(digest, name)
        groups[name].append(service)
    return groups.values()


def _by_role(services: Sequence[Service]) -> Iterable[Sequence[Service]]:
    """Group the services of one image by what they do."""
    if any(speaks_of_replication(service.spec) for service in services):
        return [services]
    users = Counter(mount.source for service in services for mount in _written(service.spec))
    groups: defaultdict[Hashable, list[Service]] = defaultdict(list)
    for service in services:
        spec = service.spec
        own_paths = frozenset(mount.target for mount in _written(spec) if users[mount.source] == 1)
        container = spec.task_template.container
        is_public = bool(spec.ports or routes_of(spec.labels))
        groups[own_paths or (container.command, container.args, is_public)].append(service)
    return groups.values()


def _written(spec: ServiceSpec) -> list[Mount]:
    mounts = mounts_of(spec.task_template)
    return [mount for mount in mounts if mount.source and not mount.read_only]

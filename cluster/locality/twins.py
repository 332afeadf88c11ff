"""Says which services of a stack may replicate each other, such as three members of etcd.

Such *twins* belong on different nodes, like the replicas of one service. Twins that each have data
and call each other (`service_calls`) are *members* of a group. The others expect a member to
remember what it has confirmed, so it may never start again if a failover puts it back to a backup.

No compose key says which services they are, so their settings decide. Twins have one image, in any
version, and one of these signs:

* Each has data of its own at one path, and one of them calls the other or speaks of replication.
* One calls the other in a setting that speaks of replication, or both commands speak of it.
* They are *alike*: they have their own data at the same paths, or no data and the same command.
  That is not enough if a client uses them for different things, as a cache and a queue.

So a web server and its worker are no twins, but two independent databases of one image may be.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Final

from cluster.locality.graphs import joined
from cluster.locality.service_calls import COMMAND, Call, StackCalls
from cluster.locality.service_needs import ALL_KINDS, StackNeeds, needs_in
from cluster.model.images.image_origin import repository
from cluster.model.services.container import Mount
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of

_REPLICATION: Final = re.compile(
    r"repl(icaof|ication|set)|slaveof|cluster[-_](enabled|nodes)|initial[-_]cluster"
    r"|wsrep|galera|patroni|retry[-_]join|quorum"
    r"|(?<![a-z])(k?raft[-_]|(peers|seeds)(?![a-z]))"
)
_ROLE: Final = re.compile(
    r"(?i)(?<![a-z])(primary|secondary|master|slave|replica|standby|read|write)s?(?![a-z])"
)
"""A client tells a primary from its replica too, but they have the same data."""

_NUMBER: Final = re.compile(r"\d+")


def twins_at(
    state: ClusterState, service: Service, mount: Mount, *, only_members: bool
) -> list[Service]:
    """Return the twins that replicate the data in a mount; the service stands for its replicas.

    Without `only_members`, it is enough that one calls the other or speaks of replication.
    """
    calls = needs_in(state, stack_of(service.spec.labels)).calls
    own = _Profile(service, calls)
    twins = [service] if _do_replicas_replicate(own, mount, only_members=only_members) else []
    for name in own.calls if only_members else calls.services:
        other = _Profile(calls.services[name], calls)
        if name == own.name or not own.has_other_data_at(other, mount.target):
            continue
        may_hint = not only_members and own.has_image_of(other)
        if _are_members(own, other) or (may_hint and (own.hints_at(other) or other.hints_at(own))):
            twins.append(other.service)
    return twins


def twins_in_failover(state: ClusterState, service: Service, *, only_members: bool) -> list[str]:
    """Return the names of the `twins_at` a service's volumes with ``failover_after``."""
    names: set[str] = set()
    for mount in mounts_of(service.spec.task_template):
        if policy_of(mount).failover_after_s and not mount.read_only:
            twins = twins_at(state, service, mount, only_members=only_members)
            names.update(twin.spec.name for twin in twins)
    return sorted(names)


def are_replicas_members(state: ClusterState, service: Service) -> bool:
    """Whether the replicas of a service call each other to replicate their data."""
    own = _Profile(service, needs_in(state, stack_of(service.spec.labels)).calls)
    call = own.calls.get(own.name)
    return call is not None and (len(call.slots) > 1 or bool(own.speaking_settings))


def groups_of_twins(services: Iterable[Service], needs: StackNeeds) -> Iterator[list[Service]]:
    """Yield each group of at least two twins among some services of a stack."""
    profiles = {service.spec.name: _Profile(service, needs.calls) for service in services}
    links = {name: list(_called_twins(profile, profiles)) for name, profile in profiles.items()}
    of_images = _grouped((image, one) for one in profiles.values() for image in one.images)
    alike = [group for of_image in of_images for group in _alike(of_image)]
    distinct = _told_apart(alike, needs)
    groups = [[one for one in group if one.name not in distinct] for group in alike]
    groups += (group for of_image in of_images for group in _speaking(of_image))
    for group in groups:
        for first, second in pairwise(group):
            links[first.name].append(second.name)
    for names in joined(links):
        yield [profiles[name].service for name in sorted(names)]


class _Profile:
    """The signs that one service shows."""

    def __init__(self, service: Service, calls: StackCalls) -> None:
        self.service = service
        self.name = service.spec.name
        self._stack_calls = calls
        container = service.spec.task_template.container
        self._container = container
        self.command = (*container.command, *container.args)
        mounts = mounts_of(service.spec.task_template)
        self.data = {one.target: one.source for one in mounts if one.source and not one.read_only}

    @cached_property
    def images(self) -> set[str]:
        """The repository, as members are upgraded one by one, and the digest.

        Services that build one directory have images of different names, but often one digest.
        """
        image = self._container.image
        return {repository(image), image.partition("@")[2]} - {""}

    @cached_property
    def speaking_settings(self) -> set[str]:
        """The variables whose names speak of replication, and `COMMAND` if that does."""
        names = [entry.partition("=")[0] for entry in self._container.env]
        found = {name for name in names if _REPLICATION.search(name.lower())}
        if _REPLICATION.search(" ".join(self.command).lower()):
            found.add(COMMAND)
        return found

    @property
    def calls(self) -> Mapping[str, Call]:
        return self._stack_calls.of(self.name)

    def settings_with(self, other: _Profile) -> set[str]:
        """Return the settings that have the address of another service."""
        call = self.calls.get(other.name)
        return call.settings if call is not None else set()

    def hints_at(self, other: _Profile) -> bool:
        return bool(self.speaking_settings or self.settings_with(other))

    def has_image_of(self, other: _Profile) -> bool:
        return not self.images.isdisjoint(other.images)

    def has_other_data_at(self, other: _Profile, path: str) -> bool:
        """Whether both write to a path, each to storage of its own."""
        if path not in self.data or path not in other.data:
            return False
        return self.data[path] != other.data[path] or "{{" in self.data[path]


def _do_replicas_replicate(own: _Profile, mount: Mount, *, only_members: bool) -> bool:
    """Whether each replica of a service has its own data in a mount, and they replicate it."""
    spec = own.service.spec
    if "{{" not in mount.source or not (spec.is_global or spec.replicas_when_started > 1):
        return False
    called = own.calls[own.name].slots if own.name in own.calls else set()
    if only_members:
        return len(called) > 1  # all replicas have the same settings, so these call each other
    return bool(called or own.speaking_settings)


def _are_members(own: _Profile, other: _Profile) -> bool:
    """Whether two services with data of their own at one path are members of a group.

    Images that are built from one directory have neither name nor digest in common while the
    members are upgraded. They still call each other in the same setting, unlike two programs.
    """
    there = own.settings_with(other)
    back = other.settings_with(own) if there else set()
    if not back:
        return False
    do_both_speak = bool(own.speaking_settings and other.speaking_settings)
    return own.has_image_of(other) or not there.isdisjoint(back) or do_both_speak


def _called_twins(own: _Profile, profiles: Mapping[str, _Profile]) -> Iterator[str]:
    for name, call in own.calls.items():
        other = profiles.get(name)
        if other is None or other is own:
            continue
        has_data = any(own.has_other_data_at(other, path) for path in own.data)
        if own.has_image_of(other):
            # A worker shares all variables with its web server, and may call that for anything.
            counting = own.speaking_settings
            if own.command != other.command:
                counting = counting & call.settings
            if has_data or counting:
                yield name
        elif has_data and _are_members(own, other):
            yield name


def _alike(of_image: Sequence[_Profile]) -> list[list[_Profile]]:
    """Group the services of one image by their data, or else by their command."""
    users = Counter(source for profile in of_image for source in profile.data.values())

    def role_of(profile: _Profile) -> Hashable:
        paths = frozenset(path for path, source in profile.data.items() if users[source] == 1)
        return paths or (profile.command, _is_public(profile.service.spec))

    return _grouped((role_of(profile), profile) for profile in of_image)


def _speaking(of_image: Sequence[_Profile]) -> Iterator[list[_Profile]]:
    """Group the services of one image for which a word about replication is enough."""
    yield [profile for profile in of_image if COMMAND in profile.speaking_settings]
    users = Counter(source for profile in of_image for source in profile.data.values())
    mounts = ((path, profile) for profile in of_image for path in profile.data)
    own = ((path, profile) for path, profile in mounts if users[profile.data[path]] == 1)
    for of_path in _grouped(own):
        if any(profile.speaking_settings for profile in of_path):
            yield of_path


def _told_apart(alike: Sequence[Sequence[_Profile]], needs: StackNeeds) -> set[str]:
    """Return the services that are alike, but that some client needs for a purpose of their own."""
    places = defaultdict(list)
    for number, group in enumerate(alike):
        for profile in group:
            places[profile.name].append((number, profile))
    distinct: set[str] = set()
    for client in needs.calls.services.values() if alike else ():
        needed = needs.of(client, ALL_KINDS)
        for group in _grouped(place for name in needed for place in places.get(name, ())):
            purposes = _purposes(_Profile(client, needs.calls), group)
            uses = Counter(purpose for own in purposes.values() for purpose in own)
            for name, own in purposes.items():
                if all(uses[purpose] == 1 and not _ROLE.search(purpose) for purpose in own):
                    distinct.add(name)
    return distinct


def _purposes(client: _Profile, group: Sequence[_Profile]) -> dict[str, set[str]]:
    """Return the words by which a client knows services that are alike, without their numbers.

    These are its variables. A service's own name is a weaker sign, so it counts only where no data
    is at stake: members often find each other through files, which are not read.
    """
    prefix = f"{stack_of(client.service.spec.labels)}_"
    names = {profile.name: profile.name.removeprefix(prefix) for profile in group}
    if any(map(_ROLE.search, names.values())):
        return {}
    words = {profile.name: client.settings_with(profile) - {COMMAND} for profile in group}
    words = {name: variables for name, variables in words.items() if variables}
    if len(words) <= 1:
        words = {one.name: {names[one.name]} for one in group if not one.data}
    if len(words) <= 1:
        return {}
    return {name: {_NUMBER.sub("", word) for word in own} for name, own in words.items()}


def _grouped(keyed: Iterable[tuple[Hashable, _Profile]]) -> list[list[_Profile]]:
    """Return each group of at least two services with the same key."""
    groups: defaultdict[Hashable, list[_Profile]] = defaultdict(list)
    for key, profile in keyed:
        groups[key].append(profile)
    return [group for group in groups.values() if len(group) > 1]


def _is_public(spec: ServiceSpec) -> bool:
    return bool(spec.ports or routes_of(spec.labels))

"""Counts and assigns generic resources: devices that a node's administrator has declared.

A node has a number of equal devices (`ssd=4`) or named ones (`gpu=a, gpu=b`). A task reserves a
number of a kind, or certain names. The assigned resources are stored with the task: the container
gets them in its environment, and no other task gets the same names.

The device requests of a task, such as for GPUs, become such resources. A request for a number or
for certain names reserves them. A request for all devices of a kind reserves none: the container
gets all devices of the node, also those that others use.

A requested name may be an index from 0, as `nvidia-smi` shows it. If the node has named devices,
the index means the device at that place in the node's list. If it has only a number of devices, the
task reserves one of them under that index.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from cluster.model.services.resources import DiscreteResource, GenericResource, NamedResource
from cluster.model.services.service import TaskSpec
from cluster.model.spec_struct import ObjectStruct
from stack.engine_api.extensions import DeviceRequest

_INDEX = re.compile(r"0|[1-9][0-9]{0,5}")


class GenericAmounts(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Amounts of generic resources: numbers by kind, and names by kind."""

    numbers: Mapping[str, int] = {}
    names: Mapping[str, tuple[str, ...]] = {}

    def __bool__(self) -> bool:
        return bool(self.numbers or self.names)


NO_GENERIC = GenericAmounts()


class GenericPool:
    """The free generic resources of a node; numbers fall below zero if reservations exceed them."""

    __slots__ = ("_declared", "_indexes", "names", "numbers")

    def __init__(self, resources: Iterable[GenericResource] = ()) -> None:
        self._declared = tuple(resources)
        self._indexes: frozenset[tuple[str, str]] = frozenset()  # the taken (kind, index) pairs
        amounts = amounts_of(self._declared)
        self.numbers: dict[str, int] = dict(amounts.numbers)
        self.names: dict[str, tuple[str, ...]] = dict(amounts.names)

    def covers(self, amounts: GenericAmounts, allowed: GenericPool | None = None) -> bool:
        """Whether the amounts are free here, or in `allowed`."""
        for kind in {*amounts.numbers, *amounts.names}:
            free = self._names_with(kind, allowed)
            wanted = self._wanted(amounts, kind)
            if not all(name in free or self._is_free_index(kind, name) for name in wanted):
                return False
            number = self.numbers.get(kind, 0) + (allowed.numbers.get(kind, 0) if allowed else 0)
            if amounts.numbers.get(kind, 0) + len(wanted) > number + len(free):
                return False
        return True

    def take(
        self, amounts: GenericAmounts, allowed: GenericPool | None = None
    ) -> tuple[GenericResource, ...]:
        """Take amounts that `covers` accepts, by name where possible, and return the resources."""
        taken: list[GenericResource] = []
        for kind in sorted({*amounts.numbers, *amounts.names}):
            wanted = self._wanted(amounts, kind)
            number = amounts.numbers.get(kind, 0)
            free = [name for name in self._names_with(kind, allowed) if name not in wanted]
            chosen = sorted((*wanted, *free[:number]))
            taken += [_named(kind, name) for name in chosen]
            self._reserve_names(kind, chosen)
            counted = number - min(number, len(free))
            if counted:
                taken.append(_discrete(kind, counted))
                self.numbers[kind] = self.numbers.get(kind, 0) - counted
        return tuple(taken)

    def hold(self, resources: Iterable[GenericResource]) -> None:
        """Subtract the resources of an existing task."""
        amounts = amounts_of(resources)
        for kind, names in amounts.names.items():
            self._reserve_names(kind, names)
        for kind, number in amounts.numbers.items():
            self.numbers[kind] = self.numbers.get(kind, 0) - number

    def _wanted(self, amounts: GenericAmounts, kind: str) -> Collection[str]:
        """Return the wanted names; an index of a named device becomes its name."""
        if kind not in amounts.names:
            return ()
        named = (one.named_resource_spec for one in self._declared)
        names = [one.value for one in named if one is not None and one.kind == kind]
        by_index = {str(index): name for index, name in enumerate(names)}
        return {name if name in names else by_index.get(name, name) for name in amounts.names[kind]}

    def _is_free_index(self, kind: str, name: str) -> bool:
        """Whether `name` is the index of a counted device that no task has reserved by index."""
        if not _INDEX.fullmatch(name) or (kind, name) in self._indexes:
            return False
        return int(name) < amounts_of(self._declared).numbers.get(kind, 0)

    def _names_with(self, kind: str, allowed: GenericPool | None) -> tuple[str, ...]:
        own = self.names.get(kind, ())
        if allowed is None:
            return own
        return (*own, *(name for name in allowed.names.get(kind, ()) if name not in own))

    def _reserve_names(self, kind: str, gone: Collection[str]) -> None:
        """Remove names from the free resources. An index of counted devices lowers their number."""
        for name in gone:
            if self._is_free_index(kind, name):
                self._indexes |= {(kind, name)}
                self.numbers[kind] -= 1
        if left := self.names.get(kind):
            gone = set(gone)
            self.names[kind] = tuple(name for name in left if name not in gone)


def amounts_of(resources: Iterable[GenericResource]) -> GenericAmounts:
    """Add resources up by kind."""
    numbers: Counter[str] = Counter()
    names: defaultdict[str, list[str]] = defaultdict(list)
    for resource in resources:
        if resource.named_resource_spec is not None:
            names[resource.named_resource_spec.kind].append(resource.named_resource_spec.value)
        elif resource.discrete_resource_spec is not None:
            discrete = resource.discrete_resource_spec
            numbers[discrete.kind] += discrete.value
    if not (numbers or names):
        return NO_GENERIC
    by_kind = {kind: tuple(sorted(set(values))) for kind, values in names.items()}
    return GenericAmounts(numbers={kind: n for kind, n in numbers.items() if n}, names=by_kind)


def kind_of(request: DeviceRequest) -> str:
    """Return the kind of generic resource that is requested.

    That is ``gpu`` if it is among the capabilities, else the first capability, else the driver.
    """
    if "gpu" in request.capabilities:
        return "gpu"
    return request.capabilities[0] if request.capabilities else request.driver


def requests_of(spec: TaskSpec) -> tuple[DeviceRequest, ...]:
    """Return the device requests of a task."""
    return () if spec.extensions is None else spec.extensions.container.device_requests


def claims_of(spec: TaskSpec) -> Iterator[GenericResource]:
    """Yield the generic resources that a task's requests reserve."""
    for request in requests_of(spec):
        kind = kind_of(request)
        for name in request.device_ids:
            yield _named(kind, name)
        if request.count > 0:
            yield _discrete(kind, request.count)


def shared_kinds_of(spec: TaskSpec) -> tuple[str, ...]:
    """Return the kinds of which a task requests all devices of its node."""
    return tuple({kind_of(r): None for r in requests_of(spec) if r.count < 0})


def with_names(
    requests: Iterable[DeviceRequest], given: Iterable[GenericResource]
) -> tuple[DeviceRequest, ...]:
    """Replace requests for a number or for indexes by the named devices assigned to the task.

    If the node has only a number of devices, the driver chooses.
    """
    requests = tuple(requests)
    named = {(kind_of(request), name) for request in requests for name in request.device_ids}
    assigned = amounts_of(given).names
    free = {
        kind: [name for name in names if (kind, name) not in named]
        for kind, names in assigned.items()
    }
    found: list[DeviceRequest] = []
    for request in requests:
        names = free.get(kind_of(request), [])
        kept = [name for name in request.device_ids if name in assigned.get(kind_of(request), ())]
        number = request.count or len(request.device_ids) - len(kept)
        if 0 < number <= len(names):
            chosen = names[:number]
            names[:] = names[number:]
            found.append(replace(request, count=0, device_ids=(*kept, *chosen)))
        else:
            found.append(request)
    return tuple(found)


def _named(kind: str, name: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedResource(kind=kind, value=name))


def _discrete(kind: str, number: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteResource(kind=kind, value=number))

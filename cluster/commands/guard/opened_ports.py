"""Finds the ports that a change would open to more sources than before.

It also finds the open ports of databases that a change would close unasked (`limited_ports`), as
their clients outside the cluster would be cut off. `port_reach` says who reaches a port.

A port's *predecessors* are the ports whose limits it must keep: those with its published number,
and those that led to the same port of the same program.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from cluster.commands.guard.port_reach import PortReach, reaches_of
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.limited_ports import (
    as_written,
    closed_database_ports,
    how_to_open,
    open_database_ports,
    program_of,
)
from cluster.model.services.service import ServiceSpec, numbers_of
from stack.engine_api.database_ports import PortNumbers, served_ports
from stack.engine_api.losses import Loss


def opened_ports(change: ServiceChange) -> Iterator[Loss]:
    """Yield the losses of this kind."""
    changed = [service.spec for service in change.services if service.spec.ports]
    if not changed:
        return
    former = sorted((one.spec for one in change.former_services), key=lambda spec: spec.name)
    earlier = _EarlierPorts(change, former)
    were_open = {
        (spec.name, port) for spec in former for port in open_database_ports(change.before, spec)
    }
    # A removed stack returns as it was.
    may_bring_back = change.is_rollback and bool(change.running_before)
    for spec in changed:
        closed = closed_database_ports(change.state, spec)
        served = served_ports(program_of(change.state, spec))
        for reach in reaches_of(spec):
            groups = earlier.predecessors(reach)
            predecessors = [one for group in groups for one in group]
            if wider := next((group for group in groups if _opens(change, reach, group)), None):
                yield _loss(reach.port, _opening_text(change, reach, wider[0]))
            elif reach.port in closed:
                if any((one.service, one.port) in were_open for one in predecessors):
                    yield _loss(reach.port, _closing_text(reach))
            elif may_bring_back and not groups and _is_public_database(reach, served):
                text = f"service {spec.name}: database port {reach.port.name} would be published"
                yield _loss(reach.port, f"{text} again, and be open to everybody")


class _EarlierPorts:
    """The ports that a stack had before a change, indexed so that each lookup is short."""

    def __init__(self, change: ServiceChange, former: Sequence[ServiceSpec]) -> None:
        self._change = change
        self._former_names = {spec.name for spec in former}
        self._unnamed = {service.spec.name for service in change.unnamed or ()}
        self._wanted = {
            service.spec.name: set(map(numbers_of, as_written(service.spec).ports))
            for service in change.services
        }
        reaches = [reach for spec in former for reach in reaches_of(spec)]
        numbered = [reach for reach in reaches if reach.port.published]
        held = set(map(_number, numbered))
        freed = (reach for reach in _recorded_ports(change) if _number(reach) not in held)
        replaced = (reach for reach in reaches if self._is_replaced(reach.service))
        self._own_numbers = _index(numbered, lambda one: (one.service, _number(one)))
        self._passed_numbers = _index(filter(self._gives_up, (*numbered, *freed)), _number)
        self._own_targets = _index(reaches, lambda one: (one.service, _target(one)))
        self._replaced_targets = _index(replaced, lambda one: (one.repository, _target(one)))

    def predecessors(self, reach: PortReach) -> list[list[PortReach]]:
        """Return those with the port's number and those of its program; no group is empty."""
        groups = (self._with_number(reach), self._of_program(reach))
        return [group for group in groups if group]

    def _with_number(self, reach: PortReach) -> list[PortReach]:
        if own := self._own_numbers.get((reach.service, _number(reach))):
            return own
        passed = self._passed_numbers.get(_number(reach), [])
        return [one for one in passed if one.service != reach.service]

    def _of_program(self, reach: PortReach) -> list[PortReach]:
        if reach.service in self._former_names:
            return self._own_targets.get((reach.service, _target(reach)), [])
        # A new service is a renamed one if a service with its image leaves the files.
        return self._replaced_targets.get((reach.repository, _target(reach)), [])

    def _gives_up(self, reach: PortReach) -> bool:
        """Whether a service passes a number on; in mode host, two services may both keep one."""
        if self._is_replaced(reach.service):
            return True
        if self._change.unnamed is None and reach.is_published:  # it may be about to be removed
            return True
        return reach.service in self._wanted and reach.port not in self._wanted[reach.service]

    def _is_replaced(self, name: str) -> bool:
        change = self._change
        is_leaving = name in self._unnamed or name in change.leaving
        return is_leaving or change.state.service_by_name(name) is None


def _recorded_ports(change: ServiceChange) -> list[PortReach]:
    """Return the numbered ports of the last revision, for a client that may need them.

    Docker's client frees a number with one request, and gives it to another service with the next.
    """
    if change.unnamed is not None or not change.stack or change.is_rollback:
        return []
    revisions = change.before.revisions_of(change.stack)
    specs = revisions[-1].services if revisions else ()
    return [reach for spec in specs for reach in reaches_of(spec) if reach.port.published]


def _index(
    reaches: Iterable[PortReach], key_of: Callable[[PortReach], object]
) -> dict[object, list[PortReach]]:
    """Group ports by a key, and keep one of those that differ only in their service and number."""
    groups: dict[object, dict[PortReach, PortReach]] = {}
    for reach in reaches:
        limit = reach._replace(service="", port=reach.port._replace(published=0))
        groups.setdefault(key_of(reach), {}).setdefault(limit, reach)
    return {key: list(group.values()) for key, group in groups.items()}


def _number(reach: PortReach) -> tuple[int, str]:
    return reach.port.published, reach.port.protocol


def _target(reach: PortReach) -> tuple[int, str]:
    return reach.port.target, reach.port.protocol


def _opens(change: ServiceChange, reach: PortReach, group: Sequence[PortReach]) -> bool:
    """Whether a port admits more than each of some predecessors, and nobody has asked for that."""
    if any(reach.is_within(one) for one in group):
        return False
    # A revision's words are old. Words that a port already had do not end its other limit either:
    # that is what a forgotten override looks like.
    return change.is_rollback or all(reach.words <= one.words for one in group)


def _is_public_database(reach: PortReach, served: Collection[tuple[int, str]]) -> bool:
    return reach.is_public and (reach.port.target, reach.port.protocol) in served


def _opening_text(change: ServiceChange, reach: PortReach, former: PortReach) -> str:
    whose = "it"
    if (former.service, former.port.name) != (reach.service, reach.port.name):
        whose = f"port {former.port.name} of {former.service}"
    text = f"service {reach.service}: port {reach.port.name} would be {reach}, whereas {whose} is"
    text += f" {former}"
    if change.is_rollback:
        return text
    if reach.words:
        return (
            f"{text}; keep its limit, or list all its clients in x-allow (0.0.0.0/0 is everybody)"
        )
    return (
        f"{text}; deploy the files and variables that limit it with `stack`, or"
        f" {how_to_open(reach.port)}"
    )


def _closing_text(reach: PortReach) -> str:
    return (
        f"service {reach.service}: database port {reach.port.name} is open to everybody, and would"
        " close to all clients outside the cluster; list those that need it in x-allow, or"
        f" {how_to_open(reach.port)}"
    )


def _loss(port: PortNumbers, text: str) -> Loss:
    return Loss("port", port.name, text, (f"{port.name}/{port.protocol}",))

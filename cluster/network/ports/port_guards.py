"""Maintains the host's rules that refuse published ports to all but their allowed sources.

`cluster.network.data_plane` has one `PortGuards`; the rules come from `port_guard_rules`. The
guards of ports in mode host are stored in a file of their own, because nobody could send them again
if they were lost with a damaged view.

A guard names a port and its allowed sources. Guards of ingress ports come with the view, which is
the manager's description of this node's networks.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import FailedPrecondition, FatalStorageError, Unavailable
from cluster.model.networks.network_view import NodeView
from cluster.model.networks.port_guard import ContainerGuards, PortGuard
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.ports.ingress_rules import PortRule
from cluster.network.ports.port_guard_rules import GUARD_TABLE, WITHOUT_GUARDS, render_guards
from cluster.network.ports.port_reservations import PortReservations
from cluster.system.durable_files import make_directory, write_atomically

FILE: Final = "port-guards.json"
_ByContainer = Mapping[str, tuple[PortGuard, ...]]


class PortGuards:
    """The guards of this node's ports, for the network thread only."""

    def __init__(self, directory: Path, rules: Nftables) -> None:
        """Load the guards of containers; the kernel is not changed yet.

        Raises:
            FatalStorageError: they cannot be read.
        """
        self._path = directory / FILE
        self._rules = rules
        self.of_containers = _load(self._path)
        self._of_view: frozenset[PortGuard] | None = None  # None until there is a view
        self._nodes: frozenset[str] = frozenset()
        self._applied: tuple[frozenset[PortGuard], frozenset[str]] | None = None

    def follow(
        self, view: NodeView, guards: Iterable[PortGuard] | None, *, keeps_old: bool = False
    ) -> None:
        """Load the rules for the nodes of a view and for `guards`; None keeps the former guards.

        With `keeps_old` the former guards stay too, as their ports may still be published.

        Raises:
            RulesError: the kernel has refused the rules.
        """
        if guards is not None:
            self._of_view = frozenset(guards).union((keeps_old and self._of_view) or ())
        self._nodes = frozenset(node.address for node in view.nodes)
        self._apply()

    def guard(self, order: ContainerGuards) -> None:
        """Store and load the guards of a container; an order without guards removes them.

        Raises:
            RulesError: the kernel has refused the rules.
            FatalStorageError: the guards could not be stored.
            Unavailable: there is no view yet.
            FailedPrecondition: another program has a port, which the guard would close.
        """
        if self._of_view is None:
            raise Unavailable("the published ports of this node are not set up yet")
        if order.container_id not in self.of_containers:
            _check_free(order.guards)
        changed = {**self.of_containers, order.container_id: order.guards}
        changed = {container: guards for container, guards in changed.items() if guards}
        if changed != self.of_containers:
            make_directory(self._path.parent)
            write_atomically(self._path, [msgspec.json.encode(changed)])
            self.of_containers = changed
        self.verify()

    def verify(self) -> None:
        """Load the rules again if another program has removed them."""
        if self._applied and self._applied[0] and not self._rules.has_table("inet", GUARD_TABLE):
            self._applied = None
        self._apply()

    def _apply(self) -> None:
        guards = frozenset(self._of_view or ()).union(*self.of_containers.values())
        wanted = guards, self._nodes if guards else frozenset[str]()
        # Without a view the kernel's rules stay, as they may guard the ports of a lost view.
        if wanted == self._applied or self._of_view is None:
            return
        exists = self._rules.has_table("inet", GUARD_TABLE)
        self._applied = None
        if guards:
            listing = self._rules.run(f"list table inet {GUARD_TABLE}") if exists else ""
            try:
                self._rules.run(render_guards(guards, self._nodes, listing))
            except RulesError:
                self._rules.run(render_guards(guards, self._nodes, listing, can_reject=False))
        elif exists:
            self._rules.run(WITHOUT_GUARDS)
        self._applied = wanted


def _check_free(guards: Iterable[PortGuard]) -> None:
    """Raise `FailedPrecondition` if a port of the guards cannot be bound on this host."""
    ports = {
        str(guard): PortRule(
            protocol=guard.protocol,
            published_port=guard.port,
            target_port=0,
            host_ips=guard.addresses,
        )
        for guard in guards
    }
    for version in (4, 6):
        for problem in PortReservations(version).check(ports).values():
            raise FailedPrecondition(problem)


def _load(path: Path) -> _ByContainer:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, tuple[PortGuard, ...]])
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        raise FatalStorageError(
            f"{path}: {error}; stop the containers that publish ports in mode host with x-allow,"
            " which would be open to all, and move the file away"
        ) from error

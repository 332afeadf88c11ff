"""Removes many objects of a stack in one transaction, for `stack rm` and `stack deploy --prune`.

`services`, `secrets_configs` and `networks` check each object as if it were removed by itself.
"""

from collections.abc import Iterable, Iterator

from cluster.commands.guard.guard import note_removal
from cluster.commands.networks import remove_network
from cluster.commands.secrets_configs import remove_file
from cluster.commands.services import drop_services, hand_over_ports
from cluster.commands.stack_revisions import archive_if_empty
from cluster.errors import NotFound
from cluster.model.networks.network import Network
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.spec_struct import SpecStruct
from cluster.model.stack import stack_of
from cluster.rules.problem import shown
from cluster.store.table import Table
from cluster.store.transaction import Transaction


class Removal(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The IDs of the objects to remove."""

    services: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()


def remove_from_stack(tx: Transaction, name: str, wanted: Removal) -> None:
    """Remove objects of a stack, services first; a stack without services is archived.

    Raises:
        NotFound: the stack has no such object; the error is the same if another stack has it.
        InvalidArgument: a service that stays, or a kept revision, uses a secret or config.
        FailedPrecondition: a service that stays, or a plain container, uses a network.
    """
    state = tx.state
    drop_services(tx, list(_of_stack(name, state.services, wanted.services, "Services")))
    note_removal(tx, state, name)
    hand_over_ports(tx, name)
    if wanted.services:
        archive_if_empty(tx, name)
    for secret in _of_stack(name, state.secrets, wanted.secrets, "Secrets"):
        remove_file(tx, "secret", secret.id)
    for config in _of_stack(name, state.configs, wanted.configs, "Configs"):
        remove_file(tx, "config", config.id)
    for network in _of_stack(name, state.networks, wanted.networks, "Networks"):
        remove_network(tx, network.id)


def _of_stack[T: (Service, Secret, Config, Network)](
    name: str, table: Table[T], ids: Iterable[str], place: str
) -> Iterator[T]:
    for object_id in dict.fromkeys(ids):
        item = table.get(object_id)
        if item is None or stack_of(item.spec.labels) != name:
            raise NotFound(f"{place}: stack {name} has none with the ID {shown(object_id)}")
        yield item

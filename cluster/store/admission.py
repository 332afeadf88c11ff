"""The checks that features add to the writing of services.

A `Transaction` runs them whenever a service gets a spec, so no command can forget them.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from typing import TYPE_CHECKING, NamedTuple

from cluster.model.service import ServiceSpec

if TYPE_CHECKING:
    from cluster.store.state import ClusterState
    from cluster.store.transaction import Transaction

Leaving = Container[str] | None
"""The names of services of the same stack that give way to a spec, and so cannot conflict with it.

None stands for all of them, as in the middle of a deployment, which checks again at its end.
"""


class Admission(NamedTuple):
    """The pure checks of one feature.

    Attributes:
        check: raises a `ClusterError` to refuse a spec. It may run several times for one write.
        warnings: what the client is told about a spec that is accepted.
        on_write: runs at the end of every request that changes the cluster, and may add changes.
    """

    check: Callable[[Transaction, ServiceSpec, Leaving], None] = lambda *_: None
    warnings: Callable[[ClusterState, ServiceSpec], Iterable[str]] = lambda *_: ()
    on_write: Callable[[Transaction], None] = lambda _: None

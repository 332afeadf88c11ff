"""Keeps the parts of the state that deploy tokens see (`token_scope.visible`), for `context`.

Clients that wait for a deployment poll, and the state changes all the time. Indexing thousands of
objects anew for each change would take a large part of a second, so a token's view is derived from
its last one. The event loop and computations both use it.
"""

import threading
from typing import Final, NamedTuple

from cluster.commands.access.token_scope import visible_objects
from cluster.model.ids import TokenId
from cluster.model.token import DeployToken
from cluster.store.change import Change, Deleted, Updated
from cluster.store.state import ClusterState

_MOST_KEPT: Final = 8
"""A view keeps a whole former state in memory."""


class _View(NamedTuple):
    """The `part` that a token sees of the state `whole`."""

    token: DeployToken
    whole: ClusterState
    part: ClusterState


class TokenViews:
    """The last view of each token that was used lately."""

    def __init__(self) -> None:
        self._views: dict[TokenId, _View] = {}  # the oldest first
        self._keeping = threading.Lock()

    def of(self, state: ClusterState, token: DeployToken) -> ClusterState:
        """Return what `token_scope.visible` returns."""
        if token.is_read_only:
            return state
        last = self._views.get(token.id)
        if last is not None and last.whole is state and last.token == token:
            return last.part
        former = ClusterState(admission=state.admission) if last is None else last.part
        part = former.preview(_changes(former, state, token), state.revision)
        with self._keeping:
            self._views.pop(token.id, None)
            self._views[token.id] = _View(token, state, part)
            if len(self._views) > _MOST_KEPT:
                del self._views[next(iter(self._views))]
        return part


def _changes(former: ClusterState, state: ClusterState, token: DeployToken) -> list[Change]:
    """Return the changes that turn a former view into the token's view of a state."""
    found = {(type(item), item.id): item for item in visible_objects(state, token)}
    gone = (item for item in former.everything() if (type(item), item.id) not in found)
    new = (item for item in found.values() if former.table_of(item).get(item.id) is not item)
    return [*map(Deleted, gone), *map(Updated, new)]

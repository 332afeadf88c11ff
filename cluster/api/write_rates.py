"""Applies the limit of `cluster.rpc.write_limit` to the changes of each deploy token.

Objects that are created and deleted again leave nothing in the state, but their changes go through
the log of every manager, to its disk and to the others. `commands.token_quota` limits what stays in
the state.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from cluster.errors import Unavailable
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.write_limit import WriteLimit
from cluster.store.change import Change, Deleted


class WriteRates:
    """What each token has written lately, in the memory of the leader."""

    def __init__(self) -> None:
        self._limit = WriteLimit()

    def check(self, token: DeployToken, changes: Sequence[Change], now: Timestamp) -> None:
        """Check that a token may write; it may always delete.

        Raises:
            Unavailable: it has to wait; the message says for how long.
        """
        wait_s = self._limit.wait_s(token.id, now / SECOND_NS)
        if wait_s and not all(isinstance(change, Deleted) for change in changes):
            raise Unavailable(
                f"deploy token {token.name} has changed too much in a short time: try again in"
                f" {int(wait_s) + 1} s"
            )

    def record(self, token: DeployToken, changes: Sequence[Change], now: Timestamp) -> None:
        """Record what a token has written."""
        for change in changes:
            self._limit.record(token.id, len(msgspec.msgpack.encode(change)), now / SECOND_NS)

"""Describes how far a manager is behind the leader: in Raft entries, bytes and seconds.

`cluster.replication.member_tracker` computes it.
"""

from cluster.model.spec_struct import ObjectStruct
from stack.engine_api.wording import format_size


class ManagerLag(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Committed log entries that a member of the Raft group does not have yet."""

    raft_id: int
    entries: int = 0
    size_bytes: int = 0  # of those that the leader still has
    seconds: int = 0  # since the first of them was committed, at least

    def __str__(self) -> str:
        """Describe the lag for a user."""
        is_one = self.entries == 1
        what = f"{self.entries} {'entry' if is_one else 'entries'} ({format_size(self.size_bytes)})"
        return f"{self.seconds} s behind the leader: {what} {'is' if is_one else 'are'} missing"

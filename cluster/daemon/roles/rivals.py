"""Decides whether a former manager steps down after `--force-new-cluster`, and reports if not.

A former manager steps down unless it is a leader or has log entries that the new cluster lacks. In
those cases the former managers were only cut off, and a person has to choose a side. The managers
of the new cluster tell this from the Raft messages that they refuse.

`--force-new-cluster` begins a new generation of the cluster. Its fork is the term and index of the
last log entry that it took over from the old generation. A rival is a manager of the other
generation that keeps running.
"""

from collections.abc import Callable
from typing import Final

from cluster.ca.chain import digest_of
from cluster.ca.revocation import fork_of, is_revoked
from cluster.daemon.roles.leaderless_diagnosis import manager_error
from cluster.errors import ClusterError, Contested, Superseded, Unavailable
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS
from cluster.raft.messages import AppendEntries, Heartbeat, VoteRequest
from cluster.rpc.messages import RaftBatch
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.state import ClusterState

SILENCE_S: Final = 15.0
"""Managers call each other several times within this time, as long as they run."""

_PROBLEM: Final = (
    "the cluster is split: {new} continued alone with --force-new-cluster, but the former managers"
    " kept running, {old} among them"
)
_REMEDY: Final = (
    "choose a side, the other one's changes are lost. To keep the former managers: 'stack cluster"
    " leave --force' on {new} and on the nodes that are ready there, and let them join again. To"
    " keep {new}: 'stack cluster init --force-new-cluster --depose-managers' there"
)


class Rivals:
    """The managers of another generation that run beside this one."""

    def __init__(self, own: NodeId, view: Callable[[], ClusterState], clock: Clock) -> None:
        """Begin without any, on the node `own`; `view` returns its state."""
        self._own = own
        self._view = view
        self._clock = clock
        self._until_s: dict[NodeId | None, float] = {}  # until when each rival counts as running
        self._leads_until_s = 0.0  # until when the former managers count as having a leader
        self._registered: dict[NodeId, int] = {}  # the generation of each node's last session
        self._problem = ""
        self._remedy = ""

    def judge(self, caller: NodeId, pem: str, batch: RaftBatch, error: Superseded) -> ClusterError:
        """Return the response to messages of a former manager; `error` makes it step down.

        `pem` is the certificate that the caller has presented. A caller that must not step down is
        recorded as a rival, and gets `Contested`.
        """
        cluster = self._view().cluster
        now_s = self._clock.monotonic_s()
        fork = None if cluster is None else fork_of(cluster)
        if fork is None or self._has_stepped_down(caller, pem):
            return error
        if any(isinstance(message, AppendEntries | Heartbeat) for message in batch.messages):
            self._leads_until_s = now_s + SILENCE_S
        # A request for votes says where the log of its sender ends.
        requests = (message for message in batch.messages if isinstance(message, VoteRequest))
        log_ends = [(request.last_term, request.last_index) for request in requests]
        if now_s >= self._leads_until_s:
            if not log_ends:
                # Only a request for votes shows the caller's log, so wait for one to decide.
                return Unavailable(str(error))
            if max(log_ends) <= fork:  # the new cluster has all of the caller's entries
                self._until_s.pop(caller, None)
                return error
        self._record_split(caller, new=self._own, old=caller)
        return Contested(f"{self._problem}; {self._remedy}")

    def contested_by(self, new: NodeId | None) -> None:
        """Note that a manager of a newer generation, None if unknown, has refused this one."""
        self._record_split(new, new=new, old=self._own)

    def note_change(self, node: Node, before: ClusterState) -> None:
        """Note whether a change of the state `before` has given a node a session."""
        old = before.node(node.id)
        if before.cluster and old and old.status.state != "ready" and node.status.state == "ready":
            self._registered[node.id] = before.cluster.generation

    def check_session(self, caller: NodeId) -> None:
        """Keep nodes of the other side from following this one: they would never go back.

        Raises:
            Unavailable: it is such a node.
        """
        now_s = self._clock.monotonic_s()
        is_away = now_s < self._leads_until_s and self._is_away(caller)
        if is_away or now_s < self._until_s.get(caller, 0.0):
            raise Unavailable(f"{self._problem}; {self._remedy}")

    @property
    def note(self) -> str:
        """A warning that completes a sentence beginning with this node; "" without rivals."""
        return f"has found that {self._problem}; {self._remedy}" if self._is_split() else ""

    def findings(self) -> list[Finding]:
        """Return the doctor's finding while the cluster is split."""
        name = self._name(self._own)
        text = f"has found that {self._problem}"
        return (
            [manager_error("managers.split", self._own, name, text, self._remedy)]
            if self._is_split()
            else []
        )

    def _has_stepped_down(self, caller: NodeId, pem: str) -> bool:
        """Return whether this generation has replaced the revoked certificate `pem`."""
        node = self._view().node(caller)
        cluster = self._view().cluster
        if node is None or cluster is None or not is_revoked(digest_of(pem), cluster):
            return False
        return not is_revoked(node.certificates[0].digest, cluster)

    def _is_away(self, caller: NodeId) -> bool:
        """Return whether a node is down, and has neither joined nor registered since the fork."""
        node = self._view().node(caller)
        cluster = self._view().cluster
        if node is None or cluster is None or node.status.state != "down" or caller == self._own:
            return False
        is_new = node.meta.created_at // SECOND_NS > cluster.generation
        return not is_new and self._registered.get(caller) != cluster.generation

    def _record_split(self, rival: NodeId | None, *, new: NodeId | None, old: NodeId) -> None:
        """Count `rival` as running for `SILENCE_S`, and log the split if it is new."""
        self._problem = _PROBLEM.format(new=self._name(new), old=self._name(old))
        self._remedy = _REMEDY.format(new=self._name(new))
        if not self._is_split():
            log.error("the cluster is split", problem=self._problem, remedy=self._remedy)
        self._until_s[rival] = self._clock.monotonic_s() + SILENCE_S

    def _is_split(self) -> bool:
        return self._clock.monotonic_s() < max(self._until_s.values(), default=0.0)

    def _name(self, node_id: NodeId | None) -> str:
        node = None if node_id is None else self._view().node(node_id)
        return node.shown_name if node is not None else node_id or "another manager"

"""Decides which findings a receiver is told about, when, and in which words; pure."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from cluster.commands.cluster import the_cluster
from cluster.model.cluster import AlertReceiver
from cluster.model.diagnosis import Finding, finding, headline
from cluster.model.units import Timestamp
from cluster.store.audit_log import printable
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

FIRING_AFTER_S: Final = 60.0
RESOLVED_AFTER_S: Final = 30.0
_GROUPING_S: Final = 60.0
_MAX_PER_CHECK: Final = 50  # limits what is stored and sent
_MAX_LINES: Final = 9  # of 200 characters each; Discord takes 2,000


def problems_for(name: str, receiver: AlertReceiver, found: Sequence[Finding]) -> dict[str, str]:
    """Return a line for each problem that a receiver should know of, by its subject.

    Once it knows that a node is down, nothing else on that node begins or ends.
    """
    known = receiver.reported
    counts = Counter[str]()
    lost = {one.node_id for one in found if one.subject == f"{one.node_id}/nodes/down"}
    lost = {node_id for node_id in lost if f"{node_id}/nodes/down" in known}
    problems = {key: line for key, line in known.items() if key.partition("/")[0] in lost}
    for one in sorted(found, key=lambda one: (one.subject not in known, one.severity)):
        is_muted = one.subject.partition("/")[0] in lost or one.subject == f"/alerts/{name}"
        counts[one.check] += 1
        if one.severity == "note" or is_muted:
            continue
        if (more := counts[one.check] - _MAX_PER_CHECK) > 0:
            problems[f"/{one.check}"] = f"{one.check}: {more} more problems"
        else:
            place = f"[{one.node}] " if one.node else ""
            problems[one.subject] = printable(place + headline(one.text))
    return problems


def due_subjects(due_at_s: Mapping[str, float], now_s: float) -> list[str]:
    """Return the changes to send; they wait for younger ones, so one failure is one message."""
    due = [subject for subject, at_s in due_at_s.items() if at_s <= now_s]
    is_waiting = len(due) < len(due_at_s) and now_s < min(due_at_s.values()) + _GROUPING_S
    return [] if is_waiting else due


def message(state: ClusterState, firing: Sequence[str], resolved: Sequence[str]) -> dict[str, Any]:
    """Return the JSON for all kinds of receivers; without any problem it is a test message."""
    cluster_id = the_cluster(state).id
    lines = [*(f"PROBLEM: {one}" for one in firing), *(f"RESOLVED: {one}" for one in resolved)]
    if len(lines) > _MAX_LINES:
        lines[_MAX_LINES:] = [f"and {len(lines) - _MAX_LINES} more"]
    if firing:
        lines.append("Run `stack cluster doctor` for causes and remedies.")
    text = "\n".join([f"Stackyard cluster {cluster_id[:12]}", *(lines or ["This is a test."])])
    text = text.replace("<", "?").replace("@", "?")  # chats would make mentions of them
    shown = {"text": text, "content": text}  # by Slack and ntfy, and by Discord
    return {**shown, "cluster": cluster_id, "firing": firing, "resolved": resolved}


def update_receiver(tx: Transaction, url: str, **members: Any) -> None:
    """Change the receiver with this URL, unless it has been removed meanwhile."""
    cluster = the_cluster(tx.state)
    for name, old in cluster.receivers.items():
        if old.url == url and (new := replace(old, **members)) != old:
            tx.update(replace(cluster, receivers={**cluster.receivers, name: new}))


def receiver_findings(state: ClusterState, _: Timestamp) -> Iterator[Finding]:
    """Yield the receivers whose last request has failed."""
    for name, one in the_cluster(state).receivers.items():
        if one.error:
            text = f"receiver {name} cannot be reached: {one.error}"
            yield finding("warning", "alerts", None, text, "fix it, then: stack alert test", name)

"""Decides which of the doctor's findings a receiver is told about, when, and in which words; pure.

A problem is identified by the subject of its finding. It fires once it has lasted a while, and is
resolved once it has been gone for a while. One that begins during `announced_work` that explains it
has to last longer. `leader` sends the messages.

A *group* is the problems that one check finds in one stack, or outside all stacks. Limits apply to
each group, so that the failures of one stack hide none of another.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.cluster import the_cluster
from cluster.features.alerts.announced_work import OVERRUN_S, Work
from cluster.features.alerts.former_subjects import with_former_subjects
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import Finding, headline
from cluster.store.audit_log import printable
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.repetitions import Statement, said_once

FIRING_AFTER_S: Final = 60.0  # shorter problems, such as a reboot, cause no message
RESOLVED_AFTER_S: Final = 30.0  # a problem that comes and goes stays open
REPEAT_S: Final = 55.0  # at least, between two requests to a receiver
_GROUPING_S: Final = 60.0  # how long a change that is due waits for younger ones
_MAX_PER_MESSAGE: Final = 50  # of new problems, and of resolved ones; the others stay due
_MAX_PER_GROUP: Final = _MAX_PER_MESSAGE - 1  # limits what is stored; a line counts the others
_MAX_LINES: Final = 9  # of `_MAX_LINE_CHARS` each, except those with a command
_MAX_DISCORD_CHARS: Final = 2000  # it refuses a longer message
_CLUSTER_ID_CHARS: Final = 12  # as in the tables of the command line
_MAX_LINE_CHARS: Final = 200
_LOST_DATA: Final = "services.lost-data"  # its remedy begins with the command that restores it
_NO_WORK: Final = Work()


class ReceiverState(NamedTuple):
    """What the leader remembers about a receiver, in times of its monotonic clock.

    Attributes:
        due_at_s: by subject, when the receiver is to hear that a problem has begun or ended.
        quiet_until_s: the receiver gets no request before this time.
        findings: the last finding of each problem that is present or reported, by its subject.
    """

    due_at_s: Mapping[str, float] = {}
    quiet_until_s: float = -math.inf
    findings: Mapping[str, Finding] = {}


class Notice(NamedTuple):
    """What one request tells a receiver: a line for each problem, and its finding if known."""

    firing: Mapping[str, str] = {}
    resolved: Mapping[str, str] = {}
    findings: Mapping[str, Finding] = {}


class _Group(NamedTuple):
    check: str
    stack: str


def without_previews(state: ClusterState, found: Sequence[Finding]) -> list[Finding]:
    """Return the problems that concern more than previews: a branch may fail, and wake nobody."""
    return [problem for problem in found if not is_preview(state, problem.stack)]


def decide(
    state: ReceiverState,
    name: str,
    receiver: AlertReceiver,
    found: Sequence[Finding],
    now_s: float,
    work: Work = _NO_WORK,
) -> tuple[ReceiverState, Notice | None]:
    """Return the next state of a receiver, and the notice to send it now if there is one.

    A webhook gets a notice when changes are due. A heartbeat URL gets one whenever it may. The
    notice of a lost node names all services that do not run, whether or not they are due or known.
    """
    reported = receiver.reported
    is_webhook = receiver.kind == "webhook"
    found = list(with_former_subjects(found, reported))
    findings = {subject: one for subject, one in state.findings.items() if subject in reported}
    findings |= {problem.subject: problem for problem in found}
    problems = _problems_for(name, receiver, found) if is_webhook else {}
    delays_s = _delays_s(problems, reported, findings, work)
    due_at_s = {one: state.due_at_s.get(one, now_s + delay_s) for one, delay_s in delays_s.items()}
    due = _due_subjects(due_at_s, now_s)
    has_nothing_to_say = is_webhook and not due
    if has_nothing_to_say or now_s < state.quiet_until_s:
        return state._replace(due_at_s=due_at_s, findings=findings), None
    begun = [subject for subject in due if subject in problems]
    ended = [subject for subject in due if subject not in problems]
    if lost_nodes := list(filter(_is_lost_node, begun)):
        begun = list(dict.fromkeys([*lost_nodes, *_outages(found, problems), *begun]))
    lost_data = {problem.subject for problem in found if problem.code == _LOST_DATA}
    begun.sort(key=lambda subject: (not _is_lost_node(subject), subject not in lost_data))
    notice = Notice(
        firing={subject: problems[subject] for subject in begun[:_MAX_PER_MESSAGE]},
        resolved={subject: reported[subject] for subject in ended[:_MAX_PER_MESSAGE]},
        findings=findings,
    )
    return ReceiverState(due_at_s, now_s + REPEAT_S, findings), notice


def state_after(state: ReceiverState, delivered: Notice) -> ReceiverState:
    """Return the state of a receiver once it has accepted a notice."""
    told = {*delivered.firing, *delivered.resolved}
    waiting = {subject: at_s for subject, at_s in state.due_at_s.items() if subject not in told}
    return state._replace(due_at_s=waiting)


def reported_after(reported: Mapping[str, str], delivered: Notice) -> dict[str, str]:
    """Return the open problems that a receiver knows of once it has accepted a notice."""
    ended = delivered.resolved
    still_open = {subject: line for subject, line in reported.items() if subject not in ended}
    return {**still_open, **delivered.firing}


def message(state: ClusterState, notice: Notice) -> dict[str, Any]:
    """Return the JSON for all kinds of receivers; without any problem it is a test message."""
    cluster_id = the_cluster(state).id
    known = (problem for subject, problem in notice.findings.items() if subject in notice.firing)
    offers = {one.subject: _offer_line(one) for one in known if one.code == _LOST_DATA}
    with_offers = notice._replace(firing={**notice.firing, **offers})
    text = _text_of(cluster_id, with_offers)
    # A part of a command would restore too little, so a long one is left out instead of being cut.
    content = text if len(text) <= _MAX_DISCORD_CHARS else _text_of(cluster_id, notice)
    return {
        "text": text,  # shown by Slack and ntfy
        "content": content,  # shown by Discord
        "cluster": cluster_id,
        "firing": list(with_offers.firing.values()),
        "resolved": list(notice.resolved.values()),
    }


def update_receiver(tx: Transaction, url: str, **members: Any) -> None:
    """Change members of the receiver with this URL, unless it has been removed meanwhile."""
    cluster = the_cluster(tx.state)
    for name, old in cluster.receivers.items():
        if old.url != url:
            continue
        new = replace(old, **members)
        if new != old:
            tx.update(replace(cluster, receivers={**cluster.receivers, name: new}))


def _text_of(cluster_id: str, notice: Notice) -> str:
    problems = [f"PROBLEM: {line}" for line in _joined(notice.firing, notice.findings)]
    problems += [f"RESOLVED: {line}" for line in _joined(notice.resolved, notice.findings)]
    lines = problems[:_MAX_LINES]
    if len(problems) > _MAX_LINES:
        lines.append(f"and {len(problems) - _MAX_LINES} more")
    if notice.firing:
        lines.append("Run `stack cluster doctor` for causes and remedies.")
    if not lines:
        lines.append("This is a test.")
    text = "\n".join([f"Stackyard cluster {cluster_id[:_CLUSTER_ID_CHARS]}", *lines])
    return text.replace("<", "?").replace("@", "?")  # chats would make mentions of them


def _joined(lines: Mapping[str, str], findings: Mapping[str, Finding]) -> Iterator[str]:
    """Yield one line for those that differ only in their node or their volume."""
    statements = []
    for subject, line in lines.items():
        one = findings.get(subject)
        if one is not None and line == _line(one.node, headline(one.text)):
            text = headline(one.text)
            statements.append(Statement(one.code, one.node, text, "", one.cause, one.volumes))
        else:  # it has a command, counts problems, or was told in other words than it has now
            statements.append(Statement("", "", line))
    for joined in said_once(statements):
        yield _line(joined.node, joined.text) if joined.code or joined.node else joined.text


def _offer_line(problem: Finding) -> str:
    """Return the line of lost data with its command, which is never cut.

    The later clauses of the remedy are left out, as they may quote errors.
    """
    text = f"{headline(problem.text)}: {problem.remedy.partition('; ')[0]}"
    return printable(text, len(text))


def _line(node: str, text: str) -> str:
    return printable(f"[{node}] {text}" if node else text, _MAX_LINE_CHARS)


def _problems_for(name: str, receiver: AlertReceiver, found: Sequence[Finding]) -> dict[str, str]:
    """Return a line for each problem that the receiver `name` should know of, by its subject.

    Once it knows that a node is down, no other problem of that node begins or ends. It is not told
    about notes that affect no visitors, nor that it cannot be reached itself. The groups take
    turns, so that each has a place at the start of a message.
    """
    reported = receiver.reported
    lost_nodes = {
        problem.node_id
        for problem in found
        if _is_lost_node(problem.subject) and problem.subject in reported
    }
    groups: defaultdict[_Group, list[Finding]] = defaultdict(list)
    # Within the limit of a group, reported problems come first, and then errors before warnings.
    ranked = sorted(found, key=lambda problem: (problem.subject not in reported, problem.severity))
    for problem in ranked:
        is_about_receiver = problem.subject == f"/alerts/unreachable/{name}"
        is_of_lost_node = _node_of(problem.subject) in lost_nodes
        is_urgent = problem.severity != "note" or problem.affects_visitors
        if is_urgent and not is_about_receiver and not is_of_lost_node:
            groups[_Group(problem.check, problem.stack)].append(problem)
    lines = {subject: line for subject, line in reported.items() if _node_of(subject) in lost_nodes}
    of_groups = (_lines_of(group, problems, reported).items() for group, problems in groups.items())
    for turn in zip_longest(*of_groups):
        lines.update(filter(None, turn))
    return _without_repetitions(lines, reported)


def _without_repetitions(lines: Mapping[str, str], reported: Mapping[str, str]) -> dict[str, str]:
    """Let problems with the same line count as one, which lasts until the last of them ends."""
    present = set(lines.values())
    going_on = {subject: line for subject, line in reported.items() if line in present}
    said = set(going_on.values())
    distinct = {}
    for subject, line in lines.items():
        if subject in reported or line not in said:
            distinct[subject] = line
            said.add(line)
    return distinct | {subject: line for subject, line in going_on.items() if subject not in lines}


def _lines_of(
    group: _Group, problems: Sequence[Finding], reported: Mapping[str, str]
) -> dict[str, str]:
    """Return the lines of a group by subject; the last one counts the problems beyond its limit."""
    lines: dict[str, str] = {}
    excess = 0
    for problem in problems:
        if len(lines) < _MAX_PER_GROUP or problem.subject in reported:
            lines[problem.subject] = _line(problem.node, headline(problem.text))
        else:
            excess += 1
    if excess and group.stack:
        text = f"{group.check}: {excess} more problems of stack {group.stack}"
        lines[f"/{group.check}:{group.stack}"] = printable(text)
    elif excess:
        lines[f"/{group.check}"] = f"{group.check}: {excess} more problems"
    return lines


def _outages(found: Sequence[Finding], problems: Mapping[str, str]) -> list[str]:
    """Return the subjects of the services that do not run, in the order of `problems`."""
    down = {one.subject for one in found if (one.check, one.severity) == ("services", "error")}
    return [subject for subject in problems if subject in down]


def _is_lost_node(subject: str) -> bool:
    return subject == f"{_node_of(subject)}/nodes/down"


def _node_of(subject: str) -> str:
    return subject.partition("/")[0]


def _delays_s(
    problems: Mapping[str, str],
    reported: Mapping[str, str],
    found: Mapping[str, Finding],
    work: Work,
) -> dict[str, float]:
    """Return how long each difference between `problems` and the `reported` ones has to last.

    A rebooting node cannot report its problems, so they only seem to end. One that it shares with
    other nodes then seems to begin on the next of those.
    """
    unseen = {one for one in reported if _node_of(one) in work.node_ids and not _is_lost_node(one)}
    unseen.difference_update(problems)
    unseen_kinds = {subject.partition("/")[2] for subject in unseen}
    delays_s = {}
    for subject in problems:
        if subject in reported:
            continue
        patience_s = work.patience_s(found[subject]) if subject in found else 0.0
        if subject.partition("/")[2] in unseen_kinds:
            patience_s = OVERRUN_S
        delays_s[subject] = max(FIRING_AFTER_S, patience_s)
    for subject in reported:
        if subject not in problems:
            delays_s[subject] = OVERRUN_S if subject in unseen else RESOLVED_AFTER_S
    return delays_s


def _due_subjects(due_at_s: Mapping[str, float], now_s: float) -> list[str]:
    """Return the subjects whose changes are to be sent now.

    A change that is due waits a while for younger ones, so that one failure causes one message.
    """
    due = [subject for subject, at_s in due_at_s.items() if at_s <= now_s]
    has_younger = any(now_s < at_s <= now_s + FIRING_AFTER_S for at_s in due_at_s.values())
    if has_younger and now_s < min(due_at_s.values()) + _GROUPING_S:
        return []
    return due

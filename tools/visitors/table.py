"""Prints the records of events as a table, with two lines for each event and form."""

from tools.visitors import rules, server_rules
from tools.visitors.records import FaultRecord, Record
from tools.visitors.server_events import ServerEvent

_LINE = "{:<16} {:<6} {:<8} {:>11} {:>10} {:>13} {:>12}  {:<7} {:<7} {:<7} {}"
HEAD = _LINE.format(
    *("EVENT", "FORM", "SIDE", "FAILED", "UNDER WAY", "LONGEST WAIT", "LOST WRITES"),
    *("STATUS", "DOCTOR", "ALERTS", "EXIT CODES"),
)
LEGEND = """\
true: red while the site was down, and green afterwards
-: green afterwards; no reading fell into an outage that it had to know of
GREEN: green while the site was down
RED: still red after the site had recovered"""
_SERVER_LINE = "{:<24} {:<6} {:<8} {:>11} {:>13} {:>12} {:>12} {:>13}  {:<13} {:<7} {}"
SERVER_HEAD = _SERVER_LINE.format(
    *("EVENT", "FORM", "SIDE", "FAILED", "LONGEST WAIT", "LOST WRITES", "WHOLE AFTER"),
    *("AFTER REPAIR", "STRUCK", "CAUSE", "LOCK"),
)
SERVER_LEGEND = """\
WHOLE AFTER: from the fault's beginning to the last failed request before the repair
AFTER REPAIR: from the repair's end to the last failed request
CAUSE: whether all reports that had to name it did so
LOCK: from the power cut until another replica got the lock"""


_PATCHING_LINE = "{:<16} {:<6} {:<8} {:>11} {:>13} {:>12} {:>6}"
PATCHING_HEAD = _PATCHING_LINE.format(
    "EVENT", "FORM", "SIDE", "FAILED", "LONGEST WAIT", "LOST WRITES", "DOWN"
)


def lines(event: str, form: str, compose: Record, cluster: Record) -> str:
    """Return the line of Compose, and that of the cluster."""
    truths = [_truth(cluster, source) for source in rules.SOURCES]
    first = _LINE.format(event, form, "Compose", *_figures(compose), "", "", "", "")
    second = _LINE.format("", "", "cluster", *_figures(cluster), *truths, _exit_codes(cluster))
    return f"{first.rstrip()}\n{second}"


def server_lines(
    event: ServerEvent, form: str, compose: Record | None, cluster: Record, fault: FaultRecord
) -> str:
    """Return the two lines of a server event. Compose has no record of most."""
    theirs = _server_figures(compose) if compose else ["-", "-", "-"]
    first = _SERVER_LINE.format(event.name, form, "Compose", *theirs, "", "", "", "", "")
    lock = ""
    if event.holds_lock:
        lock = "NEVER" if fault.lock_wait_s is None else f"{fault.lock_wait_s:.1f} s"
    second = _SERVER_LINE.format(
        *("", "", "cluster", *_server_figures(cluster)),
        f"{server_rules.whole_after_s(cluster, fault):.1f} s",
        f"{server_rules.whole_after_repair_s(cluster, fault):.1f} s",
        f"{fault.host}, {'leader' if fault.was_leader else 'follower'}",
        "MISSING" if server_rules.silent_sources(event, fault) else "named",
        lock,
    )
    return f"{first.rstrip()}\n{second.rstrip()}"


def patching_lines(event: str, form: str, compose: Record, cluster: Record) -> str:
    """Return the two lines of a site whose servers have rebooted."""
    theirs = (*_server_figures(compose), f"{rules.down_s(compose):.0f} s")
    ours = (*_server_figures(cluster), f"{rules.down_s(cluster):.0f} s")
    first = _PATCHING_LINE.format(event, form, "Compose", *theirs)
    return f"{first}\n{_PATCHING_LINE.format('', '', 'cluster', *ours)}"


def _server_figures(record: Record) -> list[str]:
    failed, _under_way, longest_wait, lost = _figures(record)
    return [failed, longest_wait, lost]


def _figures(record: Record) -> list[str]:
    failed = len(rules.failures(record))
    lost = rules.lost_writes(record)
    return [
        f"{failed} of {len(rules.public_requests(record))}",
        str(failed - len(rules.counted_failures(record))),
        f"{rules.longest_wait_s(record):.1f} s",
        "unknown" if lost is None else str(len(lost)),
    ]


def _truth(record: Record, source: str) -> str:
    if rules.false_greens(record, source):
        return "GREEN"
    if rules.lasting_problems(record, source):
        return "RED"
    return "true" if rules.due_readings(record, source) else "-"


def _exit_codes(record: Record) -> str:
    false = rules.false_exit_codes(record)
    return ", ".join(
        f"{deployment.exit_code} (FALSE)" if deployment in false else str(deployment.exit_code)
        for deployment in record.deployments
    )

"""Prints the records of events as a table, with two lines for each event and form."""

from tools.visitors import rules
from tools.visitors.records import Record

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


def lines(event: str, form: str, compose: Record, cluster: Record) -> str:
    """Return the line of Compose, and that of the cluster."""
    truths = [_truth(cluster, source) for source in rules.SOURCES]
    first = _LINE.format(event, form, "Compose", *_figures(compose), "", "", "", "")
    second = _LINE.format("", "", "cluster", *_figures(cluster), *truths, _exit_codes(cluster))
    return f"{first.rstrip()}\n{second}"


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

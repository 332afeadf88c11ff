"""Joins the problems that have one cause, for the doctor's table, the dashboard and alerts.

Programs still get each problem by itself.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 5


class Statement(NamedTuple):
    """The members of a finding that rows are made of. `node` may be "" or name several."""

    code: str
    node: str
    text: str
    remedy: str = ""
    cause: str = ""
    volumes: tuple[str, ...] = ()
    stack: str = ""
    severity: str = ""
    check: str = ""


def joined_findings(findings: Iterable[Mapping[str, Any]]) -> list[dict[str, str]]:
    """Return the doctor's findings, as the API lists them, in rows that say each cause once."""
    statements = []
    for one in findings:
        # A leader of 0.7.0 sends neither codes nor objects.
        words = (one.get("Code", ""), one["Node"], one["Text"], one["Remedy"])
        objects = (one.get("Cause", ""), tuple(one.get("Volumes", ())), one.get("Stack", ""))
        statements.append(Statement(*words, *objects, one["Severity"], one["Check"]))
    shown = ("Severity", "Check", "Code", "Node", "Text", "Remedy")
    return [{name: getattr(row, name.lower()) for name in shown} for row in said_once(statements)]


def said_once(statements: Iterable[Statement]) -> list[Statement]:
    """Join the statements that differ only in their volume, their cause or their node."""
    rows = list(dict.fromkeys(statements))
    rows = [_of_volumes(alike) for alike in _grouped(rows, _without_volume)]
    rows = [_of_causes(alike) for alike in _grouped(rows, _without_cause)]
    return [_of_nodes(alike) for alike in _grouped(rows, _without_node)]


def _grouped(rows: list[Statement], key: Callable[[Statement], Hashable]) -> list[list[Statement]]:
    groups: dict[Hashable, list[Statement]] = {}
    for row in rows:
        groups.setdefault(key(row), []).append(row)
    return list(groups.values())


def _without_volume(row: Statement) -> Hashable:
    return (row.code, row.severity, row.node, row.cause) if row.volumes and row.cause else row


def _of_volumes(alike: Sequence[Statement]) -> Statement:
    first, *others = alike
    names = ", ".join(other.volumes[0] for other in others)  # all, as each may need the remedy
    return first._replace(text=f"{first.text}; likewise {names}") if others else first


def _without_cause(row: Statement) -> Hashable:
    """Several obstacles may keep one stack from coming back after the loss of a node."""
    is_obstacle = row.code == "volumes.no-return" and row.stack
    return (row.severity, row.node, row.stack) if is_obstacle else row


def _of_causes(alike: Sequence[Statement]) -> Statement:
    first, *others = alike
    causes = (other.cause for other in others)
    remedies = dict.fromkeys(one.remedy for one in alike if one.remedy)
    return first._replace(text="; ".join((first.text, *causes)), remedy="; ".join(remedies))


def _without_node(row: Statement) -> Hashable:
    remedy = "" if row.code == "reboot.due" else row.remedy
    return row._replace(node="", remedy=remedy), not row.node


def _of_nodes(alike: Sequence[Statement]) -> Statement:
    first, *others = alike
    remedy = first.remedy
    if first.code == "reboot.due":  # its command ends with the node, and takes several
        remedy = " ".join((remedy, *(other.remedy.split()[-1] for other in others)))
    return first._replace(node=name_some((one.node for one in alike), _MAX_NAMED), remedy=remedy)

"""Joins the problems that have one cause, for the doctor's table, the dashboard and alerts.

Programs still get each problem by itself.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 5
_VOLUME: Final = re.compile(r"\bvolume ([\w.-]+)")
_ANY_NAME: Final = "\0"


class Statement(NamedTuple):
    """A problem in words; only those of one `kind` are joined. `node` may be "" or name several.

    With `takes_nodes`, the remedy is a command that ends with the node, and can take several.
    """

    kind: tuple[str, ...]
    node: str
    text: str
    remedy: str = ""
    takes_nodes: bool = False


def joined_findings(findings: Iterable[Mapping[str, Any]]) -> list[dict[str, str]]:
    """Return the doctor's findings, as the API lists them, in rows that say each cause once."""
    statements = []
    for one in findings:
        kind = (one["Severity"], one["Check"])
        takes_nodes = one["Check"] == "reboot" and one["Remedy"].endswith(f" {one['Node']}")
        statements.append(Statement(kind, one["Node"], one["Text"], one["Remedy"], takes_nodes))
    return [
        {"Severity": severity, "Check": check, "Node": node, "Text": text, "Remedy": remedy}
        for (severity, check), node, text, remedy, _ in said_once(statements)
    ]


def said_once(statements: Iterable[Statement]) -> list[Statement]:
    """Join the statements that differ only in their volume, their cause or their node."""
    by_volume: dict[Statement, list[Statement]] = {}
    for statement in dict.fromkeys(statements):
        by_volume.setdefault(_without_volume(statement), []).append(statement)
    by_cause: dict[Statement, list[Statement]] = {}
    for statement in map(_of_volumes, by_volume.values()):
        by_cause.setdefault(_without_cause(statement), []).append(statement)
    by_node: dict[tuple[Statement, bool], list[Statement]] = {}
    for statement in map(_of_causes, by_cause.values()):
        by_node.setdefault((_without_node(statement), not statement.node), []).append(statement)
    return [_of_nodes(alike) for alike in by_node.values()]


def _volume_of(statement: Statement) -> str:
    match = _VOLUME.search(statement.text)
    return match[1] if match and not match[1].isalpha() else ""  # a plain word may be no name


def _without_volume(statement: Statement) -> Statement:
    name = _volume_of(statement)
    if not name:
        return statement
    text = statement.text.replace(name, _ANY_NAME)
    return statement._replace(text=text, remedy=statement.remedy.replace(name, _ANY_NAME))


def _of_volumes(alike: Sequence[Statement]) -> Statement:
    first, *others = alike
    if not others:
        return first
    names = ", ".join(map(_volume_of, others))  # all, as each may need the remedy
    return first._replace(text=f"{first.text}; likewise {names}")


def _without_cause(statement: Statement) -> Statement:
    """Keep only the summary of a statement about a stack, which may have several causes."""
    summary, _, cause = statement.text.partition(": ")
    if cause and summary.startswith("stack "):
        return statement._replace(text=summary, remedy=_ANY_NAME)
    return statement


def _of_causes(alike: Sequence[Statement]) -> Statement:
    first, *others = alike
    causes = (other.text.partition(": ")[2] for other in others)
    remedies = dict.fromkeys(one.remedy for one in alike if one.remedy)
    return first._replace(text="; ".join((first.text, *causes)), remedy="; ".join(remedies))


def _without_node(statement: Statement) -> Statement:
    remedy = statement.remedy.rpartition(" ")[0] if statement.takes_nodes else statement.remedy
    return statement._replace(node="", remedy=remedy)


def _of_nodes(alike: Sequence[Statement]) -> Statement:
    first = alike[0]
    remedy = first.remedy
    if first.takes_nodes:
        remedy = " ".join((remedy, *(one.remedy.rpartition(" ")[2] for one in alike[1:])))
    return first._replace(node=name_some((one.node for one in alike), _MAX_NAMED), remedy=remedy)

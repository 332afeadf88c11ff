"""Applies all rules of ``stack check`` to a project, and makes findings of the loader's messages.

The rules of `FILE_RULES` have no function of their own: `stack.check.check` adds their findings.
"""

import re
from collections.abc import Iterable

import msgspec

from stack.check import (
    health_rules,
    network_rules,
    one_server_rules,
    proxy_rules,
    running_rules,
    storage_rules,
)
from stack.check.project import KeyLocation
from stack.check.rule import Finding, Rule, Severity
from stack.compose.tree import Mapping, Mark, Node, Notice, Sequence
from stack.errors import UsageError

NOT_LOADED = Rule(
    "not-loaded",
    Severity.ERROR,
    "Invalid or unsupported file",
    "stack deploy fails with the same message. It stops at the first error, so others may follow.",
    "fix the error",
)
REFUSED = Rule(
    "refused",
    Severity.ERROR,
    "Setting that the cluster refuses",
    "The managers refuse it, or no node could start a task with it. stack deploy fails with the "
    "same message.",
    "change the value",
)
AGAINST_SPECIFICATION = Rule(
    "specification",
    Severity.ERROR,
    "Violation of the Compose Specification",
    "The file violates the JSON Schema of the Compose Specification. All violations are reported "
    "at once. They are warnings if stack deploy accepts the file anyway.",
    "fix the error",
)
NOT_APPLIED = Rule(
    "not-applied",
    Severity.WARNING,
    "Key or value without effect",
    "The key is valid, but a stack does not apply it. stack deploy warns if you have to act.",
    "do as the message says, else remove the key; see docs/reference/compose.md",
)

FILE_RULES = (NOT_LOADED, REFUSED, AGAINST_SPECIFICATION, NOT_APPLIED)
RULES = (
    *storage_rules.RULES,
    *network_rules.RULES,
    *proxy_rules.RULES,
    *running_rules.RULES,
    *one_server_rules.RULES,
    *health_rules.RULES,
    *FILE_RULES,
)

_RETIRED = frozenset(
    {
        "backup-before-deploy",
        "build",
        "build-only",
        "container-name",
        "depends-on-condition",
        "healthcheck-replaces",
        "links",
        "start-order",
        "storage-group",
        "storage-stays",
        "volume-anonymous",
        "volume-external",
        "volume-moves",
        "volume-replicas",
    }
)
"""The IDs of rules that no longer exist, which pipelines may still ignore."""

_MARK = re.compile(r":(\d+)(?::(\d+))?: ")
_STEP = re.compile(r"\[(\d+)\]|([^.\[\]]+)")
_PATH = re.compile(r"(?:([\w.\[\]-]+): )?(.*)", re.DOTALL)


def check_ignored(ignored: Iterable[str], command: str) -> None:
    """Raise a `UsageError` if a value of a command's --ignore is not the ID of a rule."""
    known = {rule.id for rule in RULES}
    for rule_id in ignored:
        if rule_id not in known and rule_id not in _RETIRED:
            raise UsageError(
                f"Invalid value for --ignore: unknown rule {rule_id!r}: expected one of"
                f" {', '.join(sorted(known))} (see 'stack {command} --help')"
            )


def of_loader(rule: Rule, text: str, files: Iterable[str]) -> Finding:
    """Make a finding of a loader message, ``FILE:LINE: path: problem``."""
    mark = Mark("")
    for file in files:
        if text.startswith(f"{file}:"):
            rest = text.removeprefix(file)
            if place := _MARK.match(rest):
                mark = Mark(file, line=int(place[1]), column=int(place[2] or 0))
                text = rest[place.end() :]
            else:
                mark = Mark(file)
                text = rest.removeprefix(":").lstrip()
            break
    path, problem = _PATH.fullmatch(text).groups()  # type: ignore[union-attr]  # matches all
    return rule.finding(KeyLocation(path or "", mark), problem)


def of_notice(notice: Notice) -> Finding:
    """Make a finding of a warning of the loader; a harmless one is a note."""
    finding = of_loader(NOT_APPLIED, notice.text, ())
    severity = Severity.NOTE if notice.harmless else finding.severity
    return msgspec.structs.replace(finding, mark=notice.mark, severity=severity)


def placed(finding: Finding, root: Mapping) -> Finding:
    """Add file and line to a finding that has only a path.

    If the files lack that key, the line of its nearest parent is used.
    """
    if finding.mark.file or not finding.path:
        return finding
    node: Node = root
    mark = root.mark
    for index, key in _STEP.findall(finding.path):
        match node:
            case Mapping(entries=entries) if key in entries:
                mark = entries[key].key_mark
                node = entries[key].value
            case Sequence(items=items) if index and int(index) < len(items):
                mark = items[int(index)].mark
                node = items[int(index)]
            case _:
                break
    return msgspec.structs.replace(finding, mark=mark)


def in_order(findings: Iterable[Finding], files: Iterable[str]) -> list[Finding]:
    """Sort findings by file and line, without duplicates.

    A warning that a key has no effect is dropped if another rule has a finding for the key.
    """
    order = {name: number for number, name in enumerate(files)}
    unique = list(dict.fromkeys(findings))
    paths = {finding.path for finding in unique if finding.rule != NOT_APPLIED.id}
    parents = {path[:end] for path in paths for end, sign in enumerate(path) if sign in ".["}
    covered = paths | parents
    kept = [one for one in unique if one.rule != NOT_APPLIED.id or one.path not in covered]
    return sorted(
        kept,
        key=lambda finding: (
            order.get(finding.mark.file, len(order)),
            finding.mark.line,
            list(Severity).index(finding.severity),
        ),
    )

"""Formats what ``stack check`` finds as text, JSON, or SARIF 2.1.0 (OASIS) for code hosts."""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from stack.check.rule import Finding, Rule, Severity
from stack.engine_api.wording import counted

_SCHEMA = (
    "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json"
)


def text_report(findings: Sequence[Finding]) -> str:
    """Format a paragraph for each rule and severity, at the place of its first finding.

    A paragraph has each message once, after all its places, and each suggested fix once.
    """
    lines = []
    for alike in _grouped(findings, lambda one: (one.rule, one.severity)):
        first = alike[0]
        lines.append(f"{first.mark}: {first.severity.value} [{first.rule}]")
        for with_same_fix in _grouped(alike, lambda one: one.instead):
            for same in _grouped(with_same_fix, lambda one: one.message):
                places = ", ".join(filter(None, (_place(one, alike) for one in same)))
                lines.append(
                    f"    {places}: {same[0].message}" if places else f"    {same[0].message}"
                )
            lines.append(f"    instead: {with_same_fix[0].instead}")
    lines.append(summary(findings))
    return "\n".join(lines)


def _grouped(findings: Iterable[Finding], key: Callable[[Finding], object]) -> list[list[Finding]]:
    """Return the findings with equal keys, in the order of the first of each group."""
    groups: dict[object, list[Finding]] = defaultdict(list)
    for finding in findings:
        groups[key(finding)].append(finding)
    return list(groups.values())


def _place(finding: Finding, paragraph: Sequence[Finding]) -> str:
    """Return the key of a finding, with its line unless it is alone in its paragraph."""
    if len(paragraph) == 1 or not finding.mark.file:
        return finding.path
    line = finding.mark.seen_from(paragraph[0].mark)
    return f"{finding.path} ({line})" if finding.path else line


def summary(findings: Iterable[Finding]) -> str:
    """The number of findings of each severity, as text."""
    counts = Counter(finding.severity for finding in findings)
    if not counts:
        return "no problems found: the project can run on several nodes"
    return ", ".join(counted(counts[severity], severity.value) for severity in Severity)


def json_report(findings: Sequence[Finding]) -> str:
    """Format the findings and their counts as a JSON document."""
    counts = Counter(finding.severity for finding in findings)
    document: dict[str, Any] = {
        "findings": [
            {
                "rule": finding.rule,
                "severity": finding.severity.value,
                **msgspec.structs.asdict(finding.mark),
                "path": finding.path,
                "message": finding.message,
                "instead": finding.instead,
            }
            for finding in findings
        ],
        "counts": {severity.value: counts[severity] for severity in Severity},
    }
    return json.dumps(document, indent=2, ensure_ascii=False)


def sarif_report(findings: Sequence[Finding], rules: Sequence[Rule], version: str) -> str:
    """Format a SARIF log with one run, in which this `version` of the program applied `rules`."""
    numbers = {rule.id: number for number, rule in enumerate(rules)}
    driver = {"name": "stack check", "semanticVersion": _semantic(version)}
    run = {
        "tool": {"driver": {**driver, "rules": [_rule(rule) for rule in rules]}},
        "columnKind": "unicodeCodePoints",
        "results": [_result(finding, numbers[finding.rule]) for finding in findings],
    }
    log = {"$schema": _SCHEMA, "version": "2.1.0", "runs": [run]}
    return json.dumps(log, indent=2, ensure_ascii=False)


def _semantic(version: str) -> str:
    """Convert a version of Python, such as 1.2.0.dev5, to Semantic Versioning: 1.2.0-dev5."""
    return re.sub(r"^(\d+\.\d+\.\d+)\.?(?=[a-z])", r"\1-", version)


def _rule(rule: Rule) -> dict[str, Any]:
    return {
        "id": rule.id,
        "shortDescription": {"text": rule.title},
        "fullDescription": {"text": rule.why},
        "help": {"text": f"Instead: {rule.instead}."},
        "defaultConfiguration": {"level": rule.severity.value},
    }


def _result(finding: Finding, rule_index: int) -> dict[str, Any]:
    path = f"{finding.path}: " if finding.path else ""
    result: dict[str, Any] = {
        "ruleId": finding.rule,
        "ruleIndex": rule_index,
        "level": finding.severity.value,
        "message": {"text": f"{path}{finding.message}. Instead: {finding.instead}."},
    }
    if finding.mark.file:
        place: dict[str, Any] = {"artifactLocation": {"uri": _uri(finding.mark.file)}}
        if finding.mark.line:
            place["region"] = {"startLine": finding.mark.line}
            if finding.mark.column:
                place["region"]["startColumn"] = finding.mark.column
        result["locations"] = [{"physicalLocation": place}]
    return result


def _uri(file: str) -> str:
    """A file name as a URI reference, relative if the name is."""
    quoted = re.sub(rb"[^\w.~/-]", lambda byte: b"%%%02X" % ord(byte[0]), file.encode()).decode()
    return f"file://{quoted}" if quoted.startswith("/") else quoted

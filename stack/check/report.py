"""Formats what ``stack check`` finds as text and JSON; `stack.check.sarif` is for code hosts."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from stack.check.rule import Finding, Severity
from stack.engine_api.wording import counted


def text_report(findings: Sequence[Finding]) -> str:
    """Format each finding as a paragraph: place, severity and rule, message, suggested fix."""
    lines = []
    for finding in findings:
        path = f"{finding.path}: " if finding.path else ""
        lines.append(f"{finding.mark}: {finding.severity.value} [{finding.rule}]")
        lines.append(f"    {path}{finding.message}")
        lines.append(f"    instead: {finding.instead}")
    lines.append(summary(findings))
    return "\n".join(lines)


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

"""``stack check``: prints the findings of `stack.check`."""

import click

from stack.check.check import check as find
from stack.check.report import json_report, sarif_report, text_report
from stack.check.rule import Severity
from stack.check.rules import RULES, check_ignored
from stack.console.option_groups import choice_option, repeated_option
from stack.console.project import ProjectOptions, source_options
from stack.console.terminal import say
from stack.version import package_version


@click.command(
    epilog="""\b
Exit codes:
  0  no errors
  1  errors, or warnings with --strict
  2  wrong usage, or unreadable files
"""
)
@click.argument("arguments", metavar="[FILE]...", nargs=-1)
@source_options
@choice_option("--format", ("text", "json", "sarif"), "Output format.", "form")
@click.option(
    "--nodes",
    type=click.IntRange(min=1),
    help="Number of nodes of the cluster, to check whether all tasks fit.",
)
@repeated_option("--ignore RULE", "Ignore a rule. Repeatable.", "ignored")
@click.option("--strict", is_flag=True, help="Exit with 1 on warnings too.")
def check(
    *,
    arguments: tuple[str, ...],
    project: ProjectOptions,
    form: str,
    nodes: int | None,
    ignored: tuple[str, ...],
    strict: bool,
) -> int:
    """Check a compose project for problems on several nodes.

    Reports errors in the files, and settings that do not work as on one machine, with a suggested
    fix for each. Several FILEs are merged, as with -c. Nothing is sent to a cluster.
    """
    check_ignored(ignored, "check")
    source = project.source(further_files=arguments)
    found = find(source, profiles=project.profiles, nodes=nodes)
    findings = [one for one in found if one.rule not in ignored]
    match form:
        case "json":
            say(json_report(findings))
        case "sarif":
            say(sarif_report(findings, RULES, package_version()))
        case _:
            say(text_report(findings))
    worst = {Severity.ERROR, Severity.WARNING} if strict else {Severity.ERROR}
    return int(any(finding.severity in worst for finding in findings))

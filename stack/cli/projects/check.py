"""``stack check``: prints the findings of `stack.check`."""

from contextlib import suppress

import click

from stack.check.check import check as find
from stack.check.project import KeyLocation
from stack.check.project_paths import as_laid_out, first_deployed
from stack.check.report import json_report, sarif_report, text_report
from stack.check.rule import Finding, Severity
from stack.check.rules import NOT_LOADED, REFUSED, RULES, check_ignored, in_order, of_loader
from stack.compose.loader import Loaded
from stack.compose.source import Source
from stack.console.command_context import api_client
from stack.console.option_groups import choice_option, repeated_option
from stack.console.preview_options import PreviewChoice, compared_preview_options
from stack.console.project import ProjectOptions, source_options
from stack.console.terminal import say
from stack.errors import StackError, UsageError
from stack.help_layout import SectionedCommand
from stack.project_files.layout import Note
from stack.version import package_version
lazy from stack.cli.projects.project_paths import laid_out  # other projects do not need it
lazy from stack.console.preview import preview_obstacles  # other checks do not need it


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": "--compose-file --strict --ignore --nodes --offline --format",
        "Compose files": "--env-file --profile --project-directory",
        "Previews (temporary stacks)": "--preview*",
    },
    epilog="""\b
Exit codes:
  0  no errors
  1  errors, or warnings with --strict
  2  wrong usage, or unreadable files
""",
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
@click.option("--offline", is_flag=True, help="Do not ask a cluster what mounted paths become.")
@compared_preview_options
@click.pass_context
def check(  # noqa: PLR0913 (one for each option)
    ctx: click.Context,
    *,
    arguments: tuple[str, ...],
    project: ProjectOptions,
    form: str,
    nodes: int | None,
    ignored: tuple[str, ...],
    strict: bool,
    offline: bool,
    preview: PreviewChoice | None,
) -> int:
    """Check a compose project for problems on several nodes.

    Reports errors in the files, and settings that do not work as on one machine, with a suggested
    fix for each. Several FILEs are merged, as with -c. It needs no cluster and changes none. If the
    project mounts relative paths and a cluster answers, it checks them for a deployment from here.
    With --preview, it also reports what a preview of the project cannot have.
    """
    check_ignored(ignored, "check")
    source = project.source(further_files=arguments)

    def decide_paths(loaded: Loaded) -> tuple[Loaded, list[Note]]:
        if loaded.compose.mounts_own_paths and not offline:
            with suppress(StackError):
                client = api_client(ctx)
                if client.hides_values(loaded.compose.name):
                    text = "with read-only access, mounted paths are checked as for a new stack"
                    say(f"note: {text}", err=True)
                else:
                    return as_laid_out(loaded, laid_out(loaded, client))
        return first_deployed(loaded)

    found = find(source, profiles=project.profiles, nodes=nodes, decide_paths=decide_paths)
    if preview is not None and all(one.rule != NOT_LOADED.id for one in found):
        found += _of_preview(source, project.profiles, preview)
        found = in_order(found, [file.name for file in source.files])
    findings = [one for one in found if one.rule not in ignored]
    match form:
        case "json":
            say(json_report(findings))
        case "sarif":
            say(sarif_report(findings, RULES, package_version()))
        case _:
            say(text_report(findings))
    failing = {Severity.ERROR, Severity.WARNING} if strict else {Severity.ERROR}
    return 1 if any(finding.severity in failing for finding in findings) else 0


def _of_preview(source: Source, profiles: tuple[str, ...], choice: PreviewChoice) -> list[Finding]:
    try:
        found = preview_obstacles(source, profiles, choice)
    except UsageError as error:
        return [of_loader(NOT_LOADED, str(error), [file.name for file in source.files])]
    return [
        REFUSED.finding(KeyLocation(one.path, one.mark), one.message, one.advice) for one in found
    ]

"""Checks a project for problems on several nodes: ``stack check``.

It combines the rules of `stack.check.rules`, which look at the merged tree, with the errors and
warnings of the loader and with violations of the Compose Specification's schema. Each finding asks
the user for something: what only describes a deployment is left to ``stack diff``.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from msgspec.structs import replace

from stack.check import rules
from stack.check.kept_storage import kept_storage
from stack.check.mounted_settings import settings_on_disk
from stack.check.project import KeyLocation, Project
from stack.check.project_paths import first_deployed
from stack.check.refusals import refusals, unfollowed_schedules
from stack.check.rule import Finding, Severity
from stack.check.specification import violations
from stack.check.storage_rules import BIND_RELATIVE
from stack.compose.budget import Budget, size_of
from stack.compose.interpolation import interpolate_tree
from stack.compose.keys import ROOT
from stack.compose.loader import Loaded, load
from stack.compose.merge import finish, merge_values
from stack.compose.resolve import Options, resolve
from stack.compose.short_syntax import expand
from stack.compose.source import Source
from stack.compose.structure import UNKNOWN_KEY
from stack.compose.tree import Mapping, Node
from stack.compose.yaml_reader import read_yaml
from stack.engine_api.wording import abridged
from stack.errors import ComposeError, ProjectTooLarge, UsageError
from stack.project_files.layout import Note
from stack.project_files.uses import Use, uses_in
from stack.translate.stack_spec import stack_spec

_OF_PATHS = ("bind-absolute", "volume-device")
"""Rules whose findings are dropped for a mount that turns out to be a path of the project."""


def check(
    source: Source,
    stack: str = "",
    *,
    profiles: tuple[str, ...] = (),
    nodes: int | None = None,
    decide_paths: Callable[[Loaded], tuple[Loaded, list[Note]]] = first_deployed,
) -> list[Finding]:
    """Find problems that a project would have on several nodes, in the order of the files.

    `nodes` is their number, if it is known. `decide_paths` tells what mounted paths become. The
    other arguments are those of `load`.
    """
    files = [file.name for file in source.files]
    findings: list[Finding] = []
    tree = None
    try:
        tree = resolve(source, Options(stack=stack, profiles=profiles)).root
    except ProjectTooLarge as error:  # each further check would expand the files again
        return [rules.of_loader(rules.NOT_LOADED, str(error), files)]
    except UsageError:
        pass  # the loader reports it below
    with suppress(UsageError):
        tree = tree or merged_tree(source, stack)
    project: Project | None = None
    if tree is not None:
        project = Project(
            tree, nodes=nodes, read_file=source.read_file, read_settings=settings_on_disk
        )
        findings += (rule.finding(*found) for rule in rules.RULES for found in rule.find(project))
    refusal: Finding | None = None
    try:
        loaded = load(source, stack, profiles)
    except ComposeError as error:
        refusal = rules.of_loader(rules.NOT_LOADED, str(error), files)
        findings.append(refusal)
    else:
        findings += map(rules.of_notice, loaded.notices)
        uses = list(uses_in(loaded.compose))
        loaded, notes = decide_paths(loaded)
        decided = {note.key for note in notes} | _keys_of_converted(uses, loaded)
        findings = [one for one in findings if one.rule not in _OF_PATHS or one.path not in decided]
        findings += (_of_note(note) for note in notes if note.level != "note" or note.instead)
        findings += _of_translation(loaded, project, tuple(findings))
    findings += _of_specification(source, refusal)
    if tree is not None:
        findings = [rules.placed(finding, tree) for finding in findings]
    findings = [
        replace(finding, path=abridged(finding.path), message=abridged(finding.message))
        for finding in findings
    ]
    return rules.in_order(findings, files)


def merged_tree(source: Source, stack: str) -> Mapping | None:
    """Merge the files without checking them, for projects that the loader rejects.

    Variables are filled in and short syntax is expanded. None if a file is no mapping.

    Raises:
        ComposeError: invalid YAML or short syntax.
    """
    environment = {**source.environment, "COMPOSE_PROJECT_NAME": stack}
    merged: Node | None = None
    budget = Budget()
    for file in source.files:
        for document in read_yaml(file.content, file.name):
            tree = interpolate_tree(document, environment.get, lambda _name, _mark: None)
            budget.spend_on_document(size_of(tree), tree.mark)
            if not isinstance(tree, Mapping):
                return None
            merged = merged or Mapping({}, tree.mark)
            merged = finish(merge_values(merged, expand(tree), ROOT, ""), ROOT)
            budget.spend_on_merged(merged, tree.mark)
    assert merged is None or isinstance(merged, Mapping)
    return merged


def _keys_of_converted(uses: Iterable[Use], laid_out: Loaded) -> set[str]:
    """Return the keys of those mounted paths that have not remained bind mounts."""
    bound = {
        (service.name, mount.target)
        for service in laid_out.compose.services
        for mount in service.mounts
        if mount.type == "bind"
    }
    return {use.path.key for use in uses if (use.service.name, use.mount.target) not in bound}


def _of_note(note: Note) -> Finding:
    """Make a finding of what was decided about a mounted path of the project."""
    finding = BIND_RELATIVE.finding(KeyLocation(note.key, note.mark), note.text, note.instead)
    return replace(finding, severity=Severity(note.level))


def _of_specification(source: Source, refusal: Finding | None) -> Iterator[Finding]:
    """Yield the violations of the schema, except the loader's `refusal` if it is one of them.

    They are only warnings if the loader accepts the files.
    """
    severity = Severity.WARNING if refusal is None else Severity.ERROR
    for place, message in violations(source):
        if refusal is None or not _is_same_problem(refusal, place, message):
            yield replace(rules.AGAINST_SPECIFICATION.finding(place, message), severity=severity)


def _is_same_problem(refusal: Finding, place: KeyLocation, message: str) -> bool:
    if (refusal.mark.file, refusal.mark.line) != (place.mark.file, place.mark.line):
        return False
    is_about_key = message.startswith(UNKNOWN_KEY)  # one place may have several unknown keys
    return refusal.path == place.path and (not is_about_key or refusal.message == message)


def _of_translation(
    loaded: Loaded, project: Project | None, known: Iterable[Finding]
) -> Iterator[Finding]:
    """The errors and warnings of the translation, and what the managers would refuse of its result.

    Errors that are `known` from the rules of ``stack check`` are not repeated.
    """
    try:
        wanted = stack_spec(loaded.compose, loaded.root)
    except ComposeError as error:
        yield rules.of_loader(rules.NOT_LOADED, str(error), ())
        return
    yield from map(rules.of_notice, wanted.notes)
    for note in unfollowed_schedules(wanted):
        yield rules.of_loader(rules.NOT_APPLIED, note, ())
    if project is not None:
        yield from kept_storage(project, wanted)
    reported = {(one.rule, one.path) for one in known}
    for refusal in refusals(wanted):
        path = refusal.place.path.removesuffix(".published")
        if not reported & {("port-taken", path), ("network-driver", path)}:
            yield rules.REFUSED.finding(refusal.place, refusal.text)

"""Applies those rules of ``stack check`` that ``stack deploy`` also warns about."""

from collections.abc import Callable, Collection, Iterator

from stack.check.mounted_settings import settings_on_disk
from stack.check.project import Project, ReadSettings, ServicePart
from stack.check.rules import RULES
from stack.compose.source import read_from_disk
from stack.engine_api.wording import name_some
from stack.translate.object_names import scoped
from stack.translate.stack_spec import StackSpec
lazy from stack.check.kept_storage import kept_storage  # which takes time to load

_MAX_NAMED_PLACES = 5
"""A warning stays readable with so many further places; ``stack check`` lists all."""


def deploy_warnings(
    wanted: StackSpec,
    changed: Collection[str],
    ignored: Collection[str],
    nodes: Callable[[], int],
    read_settings: ReadSettings = settings_on_disk,
) -> Iterator[str]:
    """Yield one warning for each rule that has findings in the `changed` services.

    `changed` has full names of services, and `ignored` IDs of rules. `nodes` returns the number of
    nodes, and is called only if a rule needs it.
    """
    if wanted.tree is None or not changed:
        return
    project = Project(wanted.tree, read_file=read_from_disk, read_settings=read_settings)
    if any(one.replicas > 1 and one.most_per_node for one in project.services):
        project.nodes = nodes()
    rules = {rule.id: rule for rule in RULES if rule.in_deploy and rule.id not in ignored}
    findings = [rule.finding(*found) for rule in rules.values() for found in rule.find(project)]
    if sum(one.is_pinned and one.has("volumes") for one in project.services) > 1:
        findings += kept_storage(project, wanted)
    services = _changed_services(project, wanted, changed)
    for rule_id, rule in rules.items():
        prefixes = tuple(f"services.{one.name}." for one in services if rule.is_in_deploy(one))
        found = [
            one for one in findings if one.rule == rule_id and f"{one.path}.".startswith(prefixes)
        ]
        if not found:
            continue
        first, *others = found
        places = (f"{one.path} ({one.mark.seen_from(first.mark)})" for one in others)
        more = f", also for {name_some(places, _MAX_NAMED_PLACES)}" if others else ""
        problem = f"{first.mark}: {first.path}: {first.message}"
        yield f"{problem}. Instead: {first.instead} ({rule_id}{more})"


def selinux_warnings(
    wanted: StackSpec, changed: Collection[str], has_selinux: Callable[[], bool]
) -> Iterator[str]:
    """Yield one warning if the `changed` services ask for SELinux labels that the engine needs.

    Most engines ignore those labels, so only ``stack check`` reports them there.
    """
    if wanted.tree is None:
        return
    project = Project(wanted.tree, read_file=read_from_disk)
    services = _changed_services(project, wanted, changed)
    mounts = (mount for service in services for mount in service.items("volumes"))
    labelled = [mount.place for mount in mounts if mount.below("bind").has("selinux")]
    if labelled and has_selinux():
        problem = "SELinux labels are not applied, so containers may be denied paths of the nodes"
        remedy = "label those paths for containers on each node"
        yield f"{labelled[0].mark}: {labelled[0].path}: {problem}: {remedy}"


def _changed_services(
    project: Project, wanted: StackSpec, changed: Collection[str]
) -> list[ServicePart]:
    return [one for one in project.services if scoped(wanted.name, one.name) in changed]

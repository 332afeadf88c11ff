"""Translates a loaded project for a deployment, and fails if the managers would refuse part of it.

That happens before anything is built or created. `stack.check.refusals` applies the rules.
"""

import contextlib
import os
import re
from collections.abc import Callable

from msgspec.structs import asdict, replace

from stack.check.refusals import refusals, translated
from stack.cli.projects.recorded_files import check_override
from stack.compose.loader import Loaded
from stack.compose.path_choices import PathChoices
from stack.console.project import report
from stack.console.terminal import show_progress
from stack.deploy.inputs.project_stack import ProjectStack
from stack.deploy.planning.plan import in_order
from stack.deploy.planning.stack_reader import first_reads
from stack.deploy.preview_memory import with_memory_limits
from stack.deploy.previews import check_kind
from stack.deploy.secrets.secret_values import with_secret_values
from stack.engine.client import EngineClient
from stack.errors import ComposeError, StackError
from stack.translate.object_names import scoped
from stack.translate.stack_spec import PathTable, StackSpec
lazy from stack.cli.projects.project_paths import check_linked_files, fact_reads, stack_with_paths
lazy from stack.cli.projects.twins import check_no_twin  # only new stacks need it


def reading_project(
    client: EngineClient, loaded: Loaded
) -> contextlib.AbstractContextManager[None]:
    """Return a context in which a project's first questions to the cluster share a round trip."""
    name = loaded.compose.name
    reads = first_reads(client, name)
    if loaded.compose.mounts_own_paths:
        reads += fact_reads(client, loaded.compose)
    return client.reading_ahead(*reads)


def deployable(loaded: Loaded, connect: Callable[[], EngineClient], *, strict: bool) -> StackSpec:
    """Return the stack of a project, and warn of the settings that are not applied.

    Raises:
        ComposeError: settings would be refused, or with `strict` not applied. Each gets a line.
    """
    wanted = stack_with_secrets(loaded, connect, strict=strict)
    if strict:
        report([*wanted.notes, *map(str, refusals(wanted))], strict=True)
    else:
        report(wanted.notes, strict=False)
        apply_rules(wanted, connect)
    return wanted


def stack_with_secrets(
    loaded: Loaded, connect: Callable[[], EngineClient], *, strict: bool
) -> StackSpec:
    """Translate a project, and run the commands that print the values of its secrets.

    Raises:
        UsageError: the project has a development override that the running stack lacks.
    """
    reading = loaded.reading
    if reading is not None:
        check_override(reading.source, loaded.compose.name, connect)

    def check_new() -> None:
        if reading is not None and reading.resolved.is_named_after_directory:
            check_no_twin(connect(), reading)

    members = asdict(stack_of(loaded, connect, strict=strict))
    wanted = ProjectStack(**members, loaded=loaded, check_new=check_new)
    return with_secret_values(wanted, loaded, show_progress)


def stack_of(loaded: Loaded, connect: Callable[[], EngineClient], *, strict: bool) -> StackSpec:
    """Translate a project; the cluster is asked about paths only if the project mounts some.

    The result must pass `with_secret_values` before it is deployed.

    Raises:
        ComposeError: the API cannot express a setting, or a mounted path cannot be deployed.
        StackError: the stack is a preview and the project is not, or the server is not stackd.
    """
    check_kind(loaded.compose, connect)
    if any(os.path.realpath(file.path) != file.path for file in loaded.named_files):
        check_linked_files(loaded, connect())
    if not loaded.compose.mounts_own_paths and loaded.choices == PathChoices():
        whole = translated(loaded)
    else:
        whole = stack_with_paths(loaded, connect(), strict=strict)
    if loaded.compose.is_preview:
        whole = with_memory_limits(connect(), whole, show_progress)
    wanted = _selected(whole, loaded)
    withheld = (loss for of_volume in wanted.withheld.values() for loss in of_volume)
    return replace(wanted, losses=(*wanted.losses, *loaded.losses, *withheld))


def _selected(whole: StackSpec, loaded: Loaded) -> StackSpec:
    """Reduce a stack to the services that the user has named, and to the objects that they need.

    Their specs are the same as in a deployment of the whole stack.
    """
    names = [scoped(whole.name, service) for service in loaded.services]
    if not names:
        return whole
    candidates = list(whole.services)
    if loaded.no_deps:
        candidates = [spec for spec in candidates if spec["Name"] in names]
    specs = in_order(candidates, names)  # these services and their dependencies among `candidates`
    # Every word of the specs counts as used, as pre_start steps name objects inside a label.
    used = set(re.findall(r"[\w.-]+", str(specs)))
    return replace(
        whole,
        services=tuple(specs),
        disabled=(*whole.disabled, *(one["Name"] for one in whole.services if one not in specs)),
        secrets=tuple(one for one in whole.secrets if one["Name"] in used),
        configs=tuple(one for one in whole.configs if one["Name"] in used),
        first_fills=tuple(one for one in whole.first_fills if one.volume in used),
        take_overs=tuple(one for one in whole.take_overs if one.volume in used),
        withheld={name: paths for name, paths in whole.withheld.items() if name in used},
        path_table=_table_of_selected(whole, used),
    )


def _table_of_selected(whole: StackSpec, used: set[str]) -> PathTable | None:
    """Return the table of mounted paths for a deployment of some services only.

    A directory whose volume is not among the `used` names is not taken over now, so its path keeps
    the record that it had before.

    To take a directory over is to turn its bind mount into a volume.
    """
    table = whole.path_table
    if table is None:
        return None
    postponed = {one.path for one in whole.take_overs if one.volume not in used}
    after = [one for one in table.after if one.path not in postponed]
    after += (one for one in table.before if one.path in postponed)
    return replace(table, after=tuple(sorted(after, key=lambda one: one.path)))


def apply_rules(wanted: StackSpec, connect: Callable[[], EngineClient]) -> None:
    """Raise a `ComposeError` with all that the server would refuse; warn of what it lets pass."""
    found = refusals(wanted)
    refused = found
    if found:
        with contextlib.suppress(StackError):  # the files have to be fixed all the same
            # The managers tolerate settings that running services already have.
            present = connect().stack_services(wanted.name)
            refused = refusals(wanted, (service["Spec"] for service in present))
    fatal = set(refused)
    report((str(one) for one in found if one not in fatal), strict=False)
    if refused:
        raise ComposeError("\n".join(map(str, refused)))

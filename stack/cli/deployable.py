"""Translates a loaded project for a deployment, and ends it if the managers would refuse a part.

That happens before anything is built or created. `stack.check.refusals` applies the rules.
"""

import contextlib
import re
from collections.abc import Callable

from msgspec.structs import replace

from stack.check.refusals import Refusal, refusals, translated
from stack.compose.loader import Loaded
from stack.compose.path_choices import PathChoices
from stack.console.project import report
from stack.deploy.plan import in_order
from stack.deploy.secret_values import with_secret_values
from stack.engine.client import EngineClient
from stack.errors import ComposeError, EngineUnreachable, StackError
from stack.translate.object_names import full_name, scoped, stack_label
from stack.translate.stack_spec import PathTable, StackSpec

_NEWER_NAME = (
    "with the stack's prefix, Docker Swarm and managers of earlier releases allow a service 63 "
    "characters without dots, and a secret or config 64: rename it, or run `stack cluster upgrade`"
)


def deployable(loaded: Loaded, connect: Callable[[], EngineClient], *, strict: bool) -> StackSpec:
    """Return the stack of a project, and print what is not applied of it.

    Raises:
        ComposeError: all that would be refused, or with `strict` not applied, a line for each.
    """
    wanted = with_secret_values(stack_of(loaded, connect, strict=strict), loaded)
    report([*wanted.notes, *map(str, refusals(wanted) if strict else ())], strict=strict)
    if not strict:
        apply_rules(wanted, connect)
    return wanted


def stack_of(loaded: Loaded, connect: Callable[[], EngineClient], *, strict: bool) -> StackSpec:
    """Translate a project; the cluster is asked only if it mounts paths of its own.

    The result must pass `with_secret_values` before it is deployed.

    Raises:
        ComposeError: what no request can say, or a mounted path that cannot be deployed.
    """
    _refuse_newer_names(loaded, connect)
    if not loaded.compose.mounts_own_paths and loaded.choices == PathChoices():
        return _selected(translated(loaded), loaded)
    from stack.cli.project_paths import stack_with_paths  # other projects do not need it

    return _selected(stack_with_paths(loaded, connect(), strict=strict), loaded)


def _selected(whole: StackSpec, loaded: Loaded) -> StackSpec:
    """Keep what the named services need. Their specs are those of a whole deployment."""
    if not (names := [scoped(whole.name, one) for one in loaded.services]):
        return whole
    specs = in_order((s for s in whole.services if s["Name"] in names or not loaded.no_deps), names)
    used = set(re.findall(r"[\w.-]+", str(specs)))  # also by pre_start steps, which are in a label
    return replace(
        whole,
        services=tuple(specs),
        disabled=(*whole.disabled, *(one["Name"] for one in whole.services if one not in specs)),
        secrets=tuple(one for one in whole.secrets if one["Name"] in used),
        configs=tuple(one for one in whole.configs if one["Name"] in used),
        first_fills=tuple(one for one in whole.first_fills if one.volume in used),
        take_overs=tuple(one for one in whole.take_overs if one.volume in used),
        path_table=_table_of_selected(whole, used),
    )


def _table_of_selected(whole: StackSpec, used: set[str]) -> PathTable | None:
    """Keep the records of directories as they are that only other services would take over."""
    table = whole.path_table
    if table is None:
        return None
    waiting = {one.path for one in whole.take_overs if one.volume not in used}
    after = [one for one in table.after if one.path not in waiting]
    after += (one for one in table.before if one.path in waiting)
    return replace(table, after=tuple(sorted(after, key=lambda one: one.path)))


def apply_rules(wanted: StackSpec, connect: Callable[[], EngineClient]) -> None:
    """Raise a `ComposeError` with all that the server would refuse; warn of what it lets pass."""
    found = refused = refusals(wanted)
    if found:
        with contextlib.suppress(StackError):  # the files have to be fixed all the same
            refused = _refused_there(connect(), wanted, found)
    ending = set(refused)
    report((str(one) for one in found if one not in ending), strict=False)
    if refused:
        raise ComposeError("\n".join(map(str, refused)))


def _refused_there(client: EngineClient, wanted: StackSpec, found: list[Refusal]) -> list[Refusal]:
    """Leave out what Docker Swarm may accept, or what services have from an earlier release."""
    components = {one["Name"] for one in client.version().get("Components") or ()}
    if "stackd" not in components and not client.is_stackd():
        return [one for one in found if not one.is_of_stackd]
    present = client.services({"label": stack_label(wanted.name)})
    return refusals(wanted, (one["Spec"] for one in present))


def _refuse_newer_names(loaded: Loaded, connect: Callable[[], EngineClient]) -> None:
    """Refuse the names that only upgraded managers take, unless the server takes them."""
    compose = loaded.compose
    found = [
        f"services.{one.name}"
        for one in compose.services
        if "." in one.name or len(scoped(compose.name, one.name)) > 63
    ]
    for section, files in (("secrets", compose.secrets), ("configs", compose.configs)):
        found += (f"{section}.{k}" for k in files if len(full_name(compose.name, files[k])) > 64)
    with contextlib.suppress(EngineUnreachable):  # that is reported after slips in the files
        if found and not connect().has_project_files(compose.name):  # of the same release
            from stack.check.compose_keys import place_of_key

            lines = (
                f"{place_of_key(loaded.root, key).mark}: {key}: {_NEWER_NAME}" for key in found
            )
            raise ComposeError("\n".join(lines))

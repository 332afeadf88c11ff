"""Chooses and removes the volumes for ``stack down -v`` and ``stack rm -v``.

Everything that can refuse the removal is checked, and the user is asked, before services are
removed. `stack.cli.stacks.anonymous_data` knows the anonymous volumes.
"""

import re
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from stack.cli.stacks.anonymous_data import (
    anonymous_volumes,
    check_reachable,
    has_data,
    remove_anonymous,
)
from stack.compose.loader import load
from stack.console.confirmation import confirm
from stack.console.project_choice import chosen_source
from stack.console.terminal import say
from stack.deploy.previews import lifetime_of
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.anonymous_volumes import SERVICE_LABEL
from stack.engine_api.spare_volumes import original_name
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError
from stack.features.volumes.aside_notes import former_name, note_asides
from stack.features.volumes.commands import remove_volumes
from stack.translate.object_names import full_name, scoped


class ChosenVolumes(NamedTuple):
    """The volumes of a stack, or of only some `services` of it; without a stack there are none."""

    stack: str = ""
    services: Collection[str] = ()
    declared: Sequence[Json] = ()
    anonymous: Sequence[Json] = ()
    asides: Sequence[Json] = ()  # these have former data of the volumes, and are only named

    def confirm(self, removed: str, *, yes: bool) -> bool:
        """Ask before data is removed along with a stack or services; return whether there is any.

        Raises:
            UsageError: there is data, and neither a terminal nor --yes.
        """
        with_data = [*self.declared, *filter(has_data, self.anonymous)]
        if not with_data:
            return False
        data = [f"{one['Name']} on {one['Node']}" for one in with_data]
        confirm(f"Remove {removed}, and all data of {', '.join(data)}?", yes=yes, unnamed=data)
        return True

    def remove(self, client: EngineClient) -> None:
        """Remove the volumes, once their services are gone."""
        if self.stack:
            remove_anonymous(client, _anonymous_volumes(client, self.stack, self.services), say)
            remove_volumes(client, list(self.declared))
            note_asides(self.asides)


NO_VOLUMES: Final = ChosenVolumes()


def chosen_volumes(
    client: EngineClient, stack: str, services: Collection[str], *, with_declared: bool
) -> ChosenVolumes:
    """Return the volumes of services with these full names, or of the whole stack without any.

    Raises:
        StackError: one of them could not be removed.
    """
    declared = _own_volumes(client, stack, services) if with_declared else []
    anonymous = _anonymous_volumes(client, stack, services)
    _check_allowed(declared)
    check_reachable(anonymous)
    declared += _old_copies(client, {volume["Name"] for volume in anonymous})
    removed = {volume["Name"] for volume in (*declared, *anonymous)}
    asides = _asides(client, stack, removed, is_whole_stack=not services)
    return ChosenVolumes(stack, services, declared, anonymous, asides)


def _asides(
    client: EngineClient, stack: str, removed: Collection[str], *, is_whole_stack: bool
) -> list[Json]:
    """Return what was set aside from the `removed` volumes, or from any that the stack has had."""
    if not (removed or is_whole_stack):
        return []
    asides = []
    for volume in filter(former_name, client.volumes()["Volumes"]):
        is_of_stack = volume["Labels"].get(NAMESPACE_LABEL) == stack
        if former_name(volume) in removed or (is_whole_stack and is_of_stack):
            asides.append(volume)
    return asides


def _anonymous_volumes(client: EngineClient, stack: str, services: Collection[str]) -> list[Json]:
    listed = anonymous_volumes(client)
    own = (one for one in listed if one["Labels"].get(NAMESPACE_LABEL) == stack)
    return [one for one in own if not services or one["Labels"][SERVICE_LABEL] in services]


def _old_copies(client: EngineClient, names: Collection[str]) -> list[Json]:
    """Return those old copies of some volumes that can be removed now."""
    listed = client.volumes()["Volumes"] if names else ()
    copies = (one for one in listed if one.get("CopyOf") in names)
    return [one for one in copies if one["NodeState"] == "ready" and not one.get("IsProtected")]


def _check_allowed(volumes: list[Json]) -> None:
    """Refuse before the stack is removed if its volumes would be refused afterwards."""
    if names := sorted({one["Name"] for one in volumes if one.get("IsProtected")}):
        raise StackError(
            f"a deploy token cannot remove {', '.join(names)}, so nothing was removed: leave out"
            " -v, or ask an administrator"
        )


def _own_volumes(client: EngineClient, stack: str, services: Collection[str]) -> list[Json]:
    """Return the volumes that the file declares, unless a service that stays uses them.

    With `services`, only the volumes count that the file mounts in these.
    """
    compose = load(chosen_source(), stack).compose
    is_preview = lifetime_of(client, stack) > 0  # then a fixed name is another stack's
    declared = {
        key: scoped(stack, key) if is_preview else full_name(stack, one)
        for key, one in compose.volumes.items()
        if not (one.external or one.project)
    }
    names = set(declared.values())
    removed = set(services)
    if services:
        named = (one for one in compose.services if scoped(stack, one.name) in services)
        sources = {mount.source for one in named for mount in one.mounts}
        names = {name for key, name in declared.items() if key in sources}
    else:
        removed = {one["Spec"]["Name"] for one in client.stack_services(stack)}

    def is_declared(volume: Json) -> bool:
        """Whether the file names the volume, possibly with {{.Task.Slot}} for a number in it."""
        is_of_stack = volume.get("Labels", {}).get(NAMESPACE_LABEL) == stack
        is_of_stack |= bool(volume.get("IsMissing"))  # its labels are gone with it
        slots = re.findall("[0-9]+", original_name(volume)) if is_of_stack else ()
        of_slots = {name.replace("{{.Task.Slot}}", slot) for name in names for slot in slots}
        return original_name(volume) in names | of_slots

    volumes = client.volumes()["Volumes"]
    return [one for one in volumes if is_declared(one) and removed.issuperset(one["Services"])]

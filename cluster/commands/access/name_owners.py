"""Tells which names belong to stacks that a deploy token does not cover.

`token_scope` asks this about the names of volumes and services. Such a name begins with the name of
its stack, so it has an owner even if the object does not exist yet.

A volume is "set aside" when a recovery replaces it and keeps its data under a name that ends in
``-aside-DATE-TIME``.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from cluster.commands.access.preview_tokens import narrowed
from cluster.model.services.service import Service
from cluster.model.stack import plain_name, stack_of
from cluster.model.tasks.hooks import runs_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.token import DeployToken
from cluster.store.previews import preview_owning
from cluster.store.state import ClusterState

_SEARCHED_CHARACTERS: Final = 256  # of a name; this bounds the work for one with many underscores

_ASIDE: Final = re.compile(r"-aside-\d{8}-\d{6}$")


class OtherStacks:
    """The stacks that a token does not cover; the state is read once for all questions."""

    def __init__(self, state: ClusterState, token: DeployToken) -> None:
        """Keep `state`, which is read when the first question needs it."""
        self._state = state
        self._token = narrowed(token, state)

    def owner_of_name(self, name: str) -> str:
        """Return the other stack that a name begins with; "" if it is no stack's or the token's.

        a_b_c may be b_c of stack a, or c of stack a_b. The longest name decides among the stacks
        that exist and those of the token.
        """
        owner = max(self._stacks_in(name), key=len, default="")
        if not owner or self._token.covers_name(name, longer_than=len(owner)):
            return ""
        return owner

    def owner_of_volume(self, volume: str) -> str:
        """Return the other stack that may own a volume, "" for none.

        `owner_of_name` decides first. A stack whose name begins the volume's name also owns the
        volume if it mounts it, or if the volume was made for it. A volume that was set aside has
        the owner of the original volume.
        """
        return self._owner(volume) or self._owner(_ASIDE.sub("", volume))

    def is_own_volume(self, volume: str) -> bool:
        """Whether a volume belongs to a stack of the token, and to no other one."""
        if self._token.previews is not None:
            return self._token.covers(preview_owning(self._state, volume))
        return self.may_become_own(volume)

    def may_become_own(self, volume: str) -> bool:
        """Whether a volume is named after a stack of the token, which need not exist yet."""
        return self._token.covers_name(volume) and not self.owner_of_volume(volume)

    def why_not_given(self, volume: str) -> str:
        """Return why a service of the token may not mount a volume, "" if it may."""
        if owner := self.owner_of_volume(volume):
            return f"it belongs to stack {owner}"
        # The name decides, and not a label: a service could mount it before the node makes it.
        is_aside = _ASIDE.search(volume)
        return "it is named like a volume that a recovery has set aside" if is_aside else ""

    def _owner(self, volume: str) -> str:
        if owner := self.owner_of_name(volume):
            return owner
        found = set(self._volumes.get(volume, ()))
        for stack in self._stacks_in(volume):
            if any(_mounts_volume(one, volume) for one in self._services[stack]):
                found.add(stack)
        return min((one for one in found if volume.startswith(f"{one}_")), default="")

    def _stacks_in(self, name: str) -> set[str]:
        """Return the known stacks whose name, followed by an underscore, begins `name`."""
        underscores = re.finditer("_", name[:_SEARCHED_CHARACTERS])
        prefixes = {name[: underscore.start()] for underscore in underscores}
        return self._services.keys() & prefixes

    def may_depend(self, name: str) -> bool:
        """Whether a service of the token may wait for another one, which need not exist yet.

        The result does not reveal whether a service of another stack exists.
        """
        if (service := self._state.service_by_name(name)) is not None:
            return self._token.covers(stack_of(service.spec.labels))
        return self._token.covers_name(name) and not self.owner_of_name(name)

    @cached_property
    def _services(self) -> Mapping[str, list[Service]]:
        """The services of each stack that the token does not cover."""
        found: dict[str, list[Service]] = {plain_name(one.name): [] for one in self._state.stacks}
        for service in self._state.services:
            found.setdefault(stack_of(service.spec.labels), []).append(service)
        return {name: found[name] for name in found if name and not self._token.covers(name)}

    @cached_property
    def _volumes(self) -> Mapping[str, set[str]]:
        """For each volume, the other stacks that its labels name; these stacks may be gone."""
        found: defaultdict[str, set[str]] = defaultdict(set)
        for node in self._state.nodes:
            for volume in node.volumes or ():
                stack = stack_of(volume.labels)
                if stack and not self._token.covers(stack):
                    found[volume.name].add(stack)
        return found


def _mounts_volume(service: Service, volume: str) -> bool:
    runs = runs_of(service.spec)
    return any(volume in volumes_of_service(replace(service, spec=run.spec)) for run in runs)

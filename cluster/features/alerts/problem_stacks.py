"""Finds the stack that a problem belongs to, so that `rules` can limit each stack by itself; pure.

A finding begins by naming what it is about, whichever feature has made it. So its stack is that of
the first service, volume, network, domain or stack that it names.
"""

import re
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

from cluster.model.messages.diagnosis import Finding, headline
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import all_mounts
from cluster.store.previews import is_preview, preview_owning
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of

_NAME: Final = re.compile(r"(?:\bstack )?[\w.*-]+")


def stacks_by_name(state: ClusterState) -> dict[str, str]:
    """Return the stack of each service, volume, network and domain, and of each "stack NAME"."""
    stacks = {network.spec.name: stack_of(network.spec.labels) for network in state.networks}
    stacks |= {f"stack {stack.name}": stack.name for stack in state.stacks}
    for service in state.services:
        spec = service.spec
        mounts = all_mounts(spec.task_template)
        volumes = (mount.source for mount in mounts if mount.type == "volume")
        domains = (route.name for route in routes_of(spec.labels))
        stacks |= dict.fromkeys((spec.name, *volumes, *domains), stack_of(spec.labels))
    # A plain word, such as a volume named "service", would claim the findings of other stacks.
    return {name: stack for name, stack in stacks.items() if stack and not name.isalpha()}


def stack_of_problem(problem: Finding, stacks: Mapping[str, str]) -> str:
    """Return the stack of a problem, "" for none; `stacks` is the result of `stacks_by_name`."""
    names = _NAME.findall(headline(problem.text))
    return next((stacks[name] for name in names if name in stacks), "")


def names_in(text: str) -> set[str]:
    """Return what may be names in a finding's text, each also with the word before it."""
    words = _NAME.findall(text)
    return {*words, *map(" ".join, pairwise(words))}


def without_previews(state: ClusterState, found: Sequence[Finding]) -> Sequence[Finding]:
    """Return the problems that concern more than previews: a branch may fail, and wake nobody."""
    if not state.stacks.count("preview", ""):
        return found
    stacks = stacks_by_name(state)

    def is_only_of_previews(problem: Finding) -> bool:
        names = _NAME.findall(headline(problem.text))
        named = {stacks.get(name) or preview_owning(state, name) for name in names} - {""}
        return bool(named) and all(is_preview(state, stack) for stack in named)

    return [one for one in found if one.check == "nodes" or not is_only_of_previews(one)]

"""Decides what each mounted path of a project becomes: files that travel, a volume or a bind mount.

What is only read travels, what may be written stays and is kept. The first that applies counts:

1. The file says that the path is on the hosts.
2. The stack has data for it, on a host or in a volume. That goes on being used (`existing_data`).
3. It is written, and ``stack`` runs on a node that has it: a bind mount there.
4. It is written: a volume, filled with what the project has (`volumes`).
5. It is only read: it travels. If it cannot, 3 applies.

A path within one with data is part of that. `stack.project_files.mounting` applies the decision.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from stack.engine_api.host_paths import is_within, may_hold_data, overlap
from stack.engine_api.project_files import Entry
from stack.project_files import existing_data, volumes
from stack.project_files.content import READ_ONLY, WRITABLE
from stack.project_files.facts import Node
from stack.project_files.layout import FOR_A_VOLUME, IF_ON_HOSTS, InVolume, Layout, OnHost, some
from stack.project_files.uses import Use, fits_one_node, joined_with
from stack.translate.object_names import full_name

FindNode = Callable[[str, Sequence[str]], Node | str]
"""Returns the node on which ``stack`` runs, if it has a path and meets some constraints.

Otherwise it returns why not, or "" if ``stack`` runs on no node.
"""


def decide(layout: Layout, find_node: FindNode) -> None:
    """Fill in a new layout."""
    known = existing_data.known_volumes(layout)
    uses = layout.uses = [u for u in layout.uses if existing_data.is_of_project(layout, u, known)]
    layout.data = {one.local: OnHost(one.local) for one in uses if one.is_on_hosts}
    existing_data.keep_host_data(layout, known)
    existing_data.keep_volumes(layout, known)
    layout.data = {local: held for local, held in layout.data.items() if layout.uses_of(local)}
    why_not_here = {}
    for use in sorted(uses, key=lambda one: (not one.is_data, len(one.local))):
        if layout.holder_of(use.local):
            continue
        if use.is_data:
            why_not_here[use.local] = _place(layout, use, find_node)
        elif use.local not in layout.sent and not layout.keeps_bind(use):
            _send(layout, use, find_node)
    for local, held in layout.data.items():
        if isinstance(held, InVolume):
            keyed, why = volumes.with_keys(layout, local, held), why_not_here.get(local, "")
            layout.data[local] = volumes.with_files(layout, local, keyed, why)
    for use in uses:
        if isinstance(bind := layout.data.get(layout.holder_of(use.local)), OnHost):
            _check_bind(layout, use, bind, find_node)
    for service in layout.compose.services:
        if sent := [one for one in uses if one.service is service and one.local in layout.sent]:
            text = f"{service.name} gets {some(layout.shown(one.local) for one in sent)}"
            layout.say("note", sent[0], f"{text} on any node, read-only", news=False)


def _place(layout: Layout, use: Use, find_node: FindNode) -> str:
    """Place the data of a path that has none yet; return why not on this node, if it is one."""
    local, kind = use.local, layout.disk.kind(use.local)
    _check_lack(layout, use, had_files=layout.had_files(local))
    why_not = _keep_here(layout, use, find_node)
    if local not in layout.data:
        layout.data[local] = layout.volume_for(layout.relative(local), is_file=kind == "file")
    return why_not


def _check_lack(layout: Layout, use: Use, *, had_files: bool) -> None:
    """Refuse a missing path that has to exist; warn of an empty one that takes files away."""
    local, shown = use.local, layout.shown(use.local)
    must_exist = any(one.path.must_exist and is_within(one.local, local) for one in layout.uses)
    if layout.disk.kind(local) == "missing" and (had_files or must_exist):
        why = "the running service has files there" if had_files else "create_host_path is false"
        instead = f"bring the files here, or create an empty directory; {IF_ON_HOSTS}"
        layout.say("error", use, f"{shown} does not exist here, and {why}", instead)
    elif had_files and layout.disk.read(local, layout.below(local), READ_ONLY).is_empty:
        text = f"{shown} is empty here, so the running service loses the files that it has there"
        layout.say("warning", use, text, "deploy from a directory that has them")


def _keep_here(layout: Layout, use: Use, find_node: FindNode) -> str:
    """Make a path a bind mount if ``stack`` runs on a node that suits it, or return why not."""
    local, uses, compose = use.local, layout.uses_of(use.local), layout.compose
    if any(one.wants_volume or one.path.is_on_hosts is False for one in uses):
        return ""
    if use.mount.type == "volume" and layout.disk.read(local, (), WRITABLE).is_empty:
        return ""  # only a volume gets the files of the image
    group = joined_with(compose, layout.uses, uses)
    node = find_node(local, [text for one in group for text in one.deploy.placement.constraints])
    if isinstance(node, str):
        return node
    names = {one.name for one in group}
    mounts = (one for each in group for one in each.mounts if one.type == "volume" and one.source)
    paths = {one.local for one in layout.uses if one.service.name in names}
    holders = [one for one in layout.data if any(overlap(one, path) for path in paths)]
    for name in (
        *(full_name(compose.name, compose.volumes[one.source]) for one in mounts),
        *(layout.data[one].name for one in holders),
        *(one.source for one in layout.facts.binds if one.service in names),
    ):
        if layout.facts.homes.get(name, node) != node:
            return f"its services need {layout.place_of(name)}"
    if spread := [one.name for one in group if not fits_one_node(one)]:
        return f"{spread[0]} runs on several nodes"
    if not may_hold_data(local):
        return "a system path cannot pin a service to a node"
    layout.data[local] = OnHost(local, node.id)
    text = f"{layout.shown(local)} stays a bind mount on this node, {node.name}, and keeps"
    layout.say("note", use, f"{text} {some(one.service.name for one in uses)} here")
    return ""


def _send(layout: Layout, use: Use, find_node: FindNode) -> None:
    local = use.local
    content = layout.disk.read(local, layout.below(local), READ_ONLY)
    if content.problem or content.is_large or use.is_propagated:
        _keep_here(layout, use, find_node)
        if local not in layout.data:
            layout.refuse(use, local, content, f"has more than {READ_ONLY}")
        return
    had_files = layout.had_files(local) or any(one[:2] == use.place for one in layout.facts.binds)
    if content.is_empty:
        _check_lack(layout, use, had_files=had_files)
    if not content.entries:
        text = f"{layout.shown(local)} does not exist, so containers get an empty directory"
        layout.say("warning", use, text, f"create it; {IF_ON_HOSTS}")
    layout.say_left_out(use, content)
    entries = content.entries or (Entry(layout.relative(local), "", "directory"),)
    layout.sent[local] = tuple(replace(one, is_private=False) for one in entries)


def _check_bind(layout: Layout, use: Use, held: OnHost, find_node: FindNode) -> None:
    """Refuse keys that a bind mount cannot follow, and have a new directory created."""
    local, holder = use.local, layout.holder_of(use.local)
    text = f"{layout.shown(holder)} is a bind mount of {layout.place_of(held.name)}"
    if use.path.is_on_hosts is False:
        layout.say("error", use, f"{text}, as another mount says", "keep one of the two keys")
    elif use.wants_volume:
        layout.say("error", use, f"{text}, and cannot have volume options", FOR_A_VOLUME)
    is_new = held.name == holder and all(one.source != local for one in layout.facts.binds)
    if is_new and held.node_id and layout.disk.kind(local) == "missing":
        node = find_node(local, ())
        layout.created.update([local] if isinstance(node, Node) and node.id == held.node_id else ())

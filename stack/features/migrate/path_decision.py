"""Has `stack.project_files.decision` decide about a project's paths before there is a cluster.

The migration deploys on the server, to a cluster that knows nothing of the stack. So the decision
needs only the server's disk. `survey` adds the result to the facts, and `plan` reads it.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from stack.compose.path_choices import PathChoices
from stack.features.migrate.facts import DecidedMount, Facts, PathKind
from stack.features.migrate.plan import data_files
from stack.project_files import facts as cluster_facts
from stack.project_files.cluster import NoCluster
from stack.project_files.content import WRITABLE, Disk
from stack.project_files.decision import decide
from stack.project_files.layout import InVolume, Layout, OnHost
from stack.project_files.mounting import data_in, mounted
from stack.project_files.uses import Use


def with_decision(facts: Facts, disk: Disk, server: str) -> Facts:
    """Return the facts with what a deployment on the `server` makes of the mounted paths.

    Raises:
        ComposeError: a service mounts too many paths.
    """
    choices = PathChoices(data_files=data_files(facts))
    cluster = _OnServer(server)
    layout = Layout(facts.compose, facts.directory, disk, cluster, cluster_facts.Facts(), choices)
    decide(layout)
    mounted(layout)  # which refuses files that are too large together
    notes = [one for one in dict.fromkeys(layout.notes) if one.is_news]
    own = (use for use in layout.uses if any(use.mount is one for one in use.service.mounts))
    return replace(
        facts,
        decided={use.place: tuple(_mounts_for(layout, use)) for use in own},
        refusals=tuple(str(one) for one in notes if one.level == "error"),
        path_warnings=tuple(str(one) for one in notes if one.level == "warning" and one.in_deploy),
    )


class _OnServer(NoCluster):
    """Answers as an empty cluster does to one of its nodes."""

    def __init__(self, name: str) -> None:
        self._node = cluster_facts.Node(name, name)

    def own_node(self, _path: str, /) -> cluster_facts.Node:
        return self._node


def _mounts_for(layout: Layout, use: Use) -> Iterator[DecidedMount]:
    """Yield what takes the place of a mount; nothing if it is refused."""
    if use.local in layout.sent:
        shown = layout.shown(use.local)
        yield DecidedMount(kind="sent", shown=shown, source=shown, target=use.mount.target)
    for local, target in data_in(layout, use, use.service):
        holder = layout.holder_of(local)
        held = layout.data[holder]
        found = DecidedMount(
            kind="sent", shown=layout.shown(holder), source=layout.shown(local), target=target
        )
        if isinstance(held, OnHost):
            found = replace(found, kind="host", shown=held.name, is_held=bool(held.node_id))
        elif not held.is_copy:
            found = replace(found, kind=_kind_of(layout, holder, held), volume=held.volume)
        yield found


def _kind_of(layout: Layout, local: str, held: InVolume) -> PathKind:
    if held.taken is not None:
        return "file" if held.is_file else "directory"
    if any(one.volume == held.name for one in layout.first_fills):
        return "file"
    return "empty" if layout.read(local, WRITABLE).is_empty else "editable"

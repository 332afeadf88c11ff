"""Predicts, without a cluster, what a project's mounted paths become in its first deployment.

It assumes that the deployment is made from a machine that is not a node.
`stack.project_files.decision` has the rules.
"""

from msgspec.structs import replace

from stack.compose.loader import Loaded
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.disk import project_disk
from stack.project_files.facts import Facts
from stack.project_files.first_fill_limit import FIRST_FILL, by_hand, too_large
from stack.project_files.layout import Layout, Level, Note
from stack.project_files.mounting import mounted


def first_deployed(loaded: Loaded) -> tuple[Loaded, list[Note]]:
    """Return the project with what its paths become, and the notes on those paths."""
    with project_disk(loaded) as disk:
        compose = loaded.compose
        layout = Layout(compose, loaded.directory, disk, NoCluster(), Facts(), loaded.choices)
        decide(layout)
    return as_laid_out(loaded, layout)


def as_laid_out(loaded: Loaded, layout: Layout) -> tuple[Loaded, list[Note]]:
    """Return a project with its paths turned into volumes and secrets, and the notes on them.

    A mount with an error loses its other notes.
    """
    compose = mounted(layout)
    _say_too_large(layout)
    refused = {one.key for one in layout.notes if one.level == "error"}
    notes = (one for one in layout.notes if one.level == "error" or one.key not in refused)
    return replace(loaded, compose=compose), list(dict.fromkeys(notes))


def _say_too_large(layout: Layout) -> None:
    """Name the paths that no deployment sends; without a cluster, their volumes may exist."""
    level: Level = "warning" if isinstance(layout.cluster, NoCluster) else "error"
    for fill in layout.first_fills:
        is_new = fill.volume not in layout.facts.volumes
        if is_new and layout.disk.exceeds(fill.source, layout.below(fill.source), FIRST_FILL):
            layout.say(level, layout.uses_of(fill.source)[0], too_large(fill), by_hand(fill))

"""Predicts, without a cluster, what a project's mounted paths become in its first deployment.

It assumes that the deployment is made from a machine that is not a node.
`stack.project_files.decision` has the rules.
"""

from msgspec.structs import replace

from stack.compose.loader import Loaded
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Facts
from stack.project_files.layout import Layout, Note
from stack.project_files.mounting import mounted


def first_deployed(loaded: Loaded) -> tuple[Loaded, list[Note]]:
    """Return the project with what its paths become, and the notes on those paths."""
    disk = ProjectDisk(loaded.directory, loaded.root.mark.file)
    layout = Layout(loaded.compose, loaded.directory, disk, NoCluster(), Facts(), loaded.choices)
    decide(layout)
    return as_laid_out(loaded, layout)


def as_laid_out(loaded: Loaded, layout: Layout) -> tuple[Loaded, list[Note]]:
    """Return a project with its paths turned into volumes and secrets, and the notes on them.

    A mount with an error loses its other notes.
    """
    compose = mounted(layout)
    refused = {one.key for one in layout.notes if one.level == "error"}
    notes = (one for one in layout.notes if one.level == "error" or one.key not in refused)
    return replace(loaded, compose=compose), list(dict.fromkeys(notes))

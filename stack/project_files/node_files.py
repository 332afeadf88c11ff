"""Keeps another checkout from replacing a text file that Compose's containers may have written.

On a node, a single text file that git lacks may be settings or data, such as ``acme.json``. It
counts as the project's (`own_node`), so that edits there arrive. `deliveries` labels its archive
with the node, and asks this module before another archive takes its place.
"""

from collections.abc import Iterable, Mapping
from shlex import quote
from typing import Final

from stack.project_files.layout import Layout
from stack.project_files.uses import Use

_NODE_LABEL: Final = "com.stackyard.file-of-node"


def node_labels(layout: Layout, local: str) -> dict[str, str]:
    """Return the labels for the archive of a single writable file."""
    is_decided = layout.choices.data_files is not None or layout.compose.is_preview
    if is_decided or any(one.path.is_on_hosts is False for one in layout.uses_of(local)):
        return {}
    node = layout.cluster.own_node(local)
    if isinstance(node, str) or not layout.disk.has_untracked(local, ()):
        return {}
    return {_NODE_LABEL: node.name}


def check_replaced(
    layout: Layout, use: Use, local: str, running: Iterable[Mapping[str, str]]
) -> None:
    """Add an error if one of the `running` archives, given by their labels, is another node's."""
    names = {labels[_NODE_LABEL] for labels in running if _NODE_LABEL in labels}
    if not names:
        return
    node = layout.cluster.own_node(local)
    if not isinstance(node, str) and node.name in names:
        return
    shown = layout.shown(local)
    text = (
        f"{shown} would replace the file that was deployed on {min(names)}, which may have data"
        " that containers have written"
    )
    instead = f"bring that file here, or run `stack deploy --overwrite {quote(shown)}` once"
    layout.say("error", use, text, instead)

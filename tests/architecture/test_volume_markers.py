"""Only `volume_markers` names the markers of a volume's directory, and its table has them all."""

import ast
import re

from stack.engine_api import volume_markers
from stack.engine_api.volume_markers import MARKERS, Place, marker_beside
from tests.architecture.source_messages import ROOT, source_files
from tests.architecture.source_trees import nodes_of, tree_of

OWNER = "stack/engine_api/volume_markers.py"
MARKER = re.compile(r"(^|[/ ])\.stackyard-|(user|trusted)\.stackyard\.")
OF_OTHER_PLACES = {
    ("cluster/executor/mounts/volume_fills.py", "/.stackyard-volumes"),  # in a container
    ("cluster/executor/mounts/volume_fills.py", ".stackyard-"),  # the same
    ("stack/features/migrate/departure/deliveries.py", "/.stackyard-paths"),  # the same
}
NAMES = {
    name: value
    for name, value in vars(volume_markers).items()
    if name.isupper() and isinstance(value, str) and not name.endswith("_SUFFIX")
}


def is_marker(text: str) -> bool:
    outside_of_opt = text.replace("/opt/.stackyard-", "")  # an installation that is under way
    return MARKER.search(outside_of_opt) is not None or text in NAMES.values()


def literals(path: str) -> list[str]:
    """Return the texts in a module, without its docstrings."""
    nodes = nodes_of(tree_of(ROOT / path))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node for node in nodes if isinstance(node, ast.Constant))
    return [one.value for one in constants if isinstance(one.value, str) and one not in docstrings]


def test_no_other_module_names_a_marker() -> None:
    found = set()
    for path in source_files("stack/**/*.py", "cluster/**/*.py"):
        source = (ROOT / path).read_text()
        may_have_one = "stackyard" in source or any(name in source for name in NAMES.values())
        if path != OWNER and may_have_one:
            found |= {(path, text) for text in literals(path) if is_marker(text)}
    assert found == OF_OTHER_PLACES


def test_each_name_has_one_row_that_is_found() -> None:
    assert sorted(NAMES.values()) == sorted(marker.name for marker in MARKERS)
    beside = [marker for marker in MARKERS if marker.place is Place.BESIDE]
    assert [marker_beside(marker.name) for marker in beside] == beside

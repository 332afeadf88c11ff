"""The layout of the source tree: rules for packages and files that import-linter cannot check."""

import ast
import graphlib
import re
from pathlib import Path

import grimp

from tests.architecture.source_trees import tree_of

ROOT = Path(__file__).parents[2]
SOURCES = ("stack", "cluster")
FORBIDDEN_NAMES = {"utils", "helpers", "common", "misc", "base", "manager"}


def _packages() -> list[Path]:
    """Return every directory of the two root packages that holds Python modules."""
    found = {path.parent for name in SOURCES for path in (ROOT / name).rglob("*.py")}
    return sorted(found)


def _modules() -> list[Path]:
    return sorted(path for name in SOURCES for path in (ROOT / name).rglob("*.py"))


def _relative(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def test_a_package_has_an_init_that_holds_only_a_docstring() -> None:
    wrong = {}
    for package in _packages():
        init = package / "__init__.py"
        if not init.exists():
            wrong[_relative(init)] = "is missing"
            continue
        tree = ast.parse(init.read_text())
        if not ast.get_docstring(tree):
            wrong[_relative(init)] = "say in one sentence what the package is"
        elif len(tree.body) != 1:
            wrong[_relative(init)] = "code and re-exports belong in a module"
    assert not wrong


def test_the_architecture_page_names_each_package_directly_below_the_two_roots() -> None:
    page = (ROOT / "docs/architecture.md").read_text()
    names = [_relative(package) for package in _packages() if package.parent.parent == ROOT]
    assert names
    missing = [name for name in names if f"`{name}/`" not in page]
    assert not missing, f"docs/architecture.md: add {missing} to the table of packages"


def test_a_module_begins_with_a_docstring() -> None:
    silent = [_relative(path) for path in _modules() if not ast.get_docstring(tree_of(path))]
    assert not silent, f"begin these with one sentence that says what the module does: {silent}"


def test_modules_named_in_comments_exist() -> None:
    """As in `cluster.store.change`, with or without something in the module."""
    gone = []
    for path in _modules():
        for name in re.findall(r"`((?:cluster|stack)(?:\.[a-z_0-9]+)+)", path.read_text()):
            place = ROOT / name.replace(".", "/")
            inside = place.parent.with_suffix(".py")
            is_inside = inside.exists() and re.search(rf"\b{place.name}\b", inside.read_text())
            if not (place.is_dir() or place.with_suffix(".py").exists() or is_inside):
                gone.append(f"{_relative(path)}: {name}")
    assert not gone, f"these are named, but do not exist: {gone}"


def test_no_modules_import_each_other_even_for_types() -> None:
    """The contracts of import-linter leave out the imports under ``TYPE_CHECKING``."""
    graph = grimp.build_graph(*SOURCES, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    graphlib.TopologicalSorter(imports).prepare()  # raises an error that names the cycle


def test_a_feature_assigns_to_no_member_of_the_core() -> None:
    """A second feature would silently replace the first: use a list or an `ExtensionPoint`."""
    modules = ROOT.glob("cluster/features/*/*.py")
    setups = [path for path in modules if path.stem in {"feature", "node_setup"}]
    assigned = [
        f"{_relative(path)}: {ast.unparse(target)}"
        for path in setups
        for statement in ast.walk(tree_of(path))
        if isinstance(statement, ast.Assign)
        for target in statement.targets
        if ast.unparse(target).startswith(("node.", "manager."))
    ]
    assert not assigned


def test_no_module_has_a_meaningless_name() -> None:
    bad = [_relative(path) for path in _modules() if path.stem in FORBIDDEN_NAMES]
    assert not bad, f"name these after what they hold: {bad}"


def test_no_module_is_kept_for_earlier_releases() -> None:
    assert [_relative(path) for path in _modules() if path.name.startswith("legacy_")] == []


def test_one_module_loads_the_c_library() -> None:
    loading = re.compile(r"""CDLL\((None|"libc)|pythonapi|ctypes\.cdll""")
    modules = [_relative(path) for path in _modules() if loading.search(path.read_text())]
    assert modules == ["cluster/system/libc.py"]

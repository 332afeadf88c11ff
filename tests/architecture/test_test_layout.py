"""The contracts for the imports of tests and tools, which are no packages for import-linter."""

import ast
import re
from pathlib import Path

from tools.checks.check_command import python_programs
from tools.checks.engine_parts import PARTS
from tools.lab.host import ROOT

IMPORT = re.compile(
    r"^ *(?:lazy )?(from tests[\w.]* import (?:\([^)]*\)|[\w, *]+)|import tests\b[\w., ]*)",
    re.MULTILINE,
)


def imported_from_tests(path: Path) -> list[str]:
    """Return the full names of all that a file imports from `tests`."""
    statements = "\n".join(IMPORT.findall(path.read_text()))  # to parse all tests takes seconds
    names = []
    for node in ast.parse(statements).body:
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [f"{node.module}.{alias.name}" for alias in node.names]
    return [name for name in names if name.partition(".")[0] == "tests"]


def test_tools_and_scripts_import_nothing_from_the_tests() -> None:
    files = [*ROOT.glob("tools/**/*.py"), *(ROOT / name for name in python_programs())]
    wrong = [f"{path}: {name}" for path in files for name in imported_from_tests(path)]
    assert not wrong, "move these to tools/support or tools/workloads"


def test_no_file_imports_from_a_test_module() -> None:
    files = ROOT.glob("tests/**/*.py")
    imports = [(path, name) for path in files for name in imported_from_tests(path)]
    assert imports
    wrong = [f"{path}: {name}" for path, name in imports if ".test_" in name]
    assert not wrong, "move these to a module beside the test"


def test_each_directory_of_end_to_end_tests_is_the_part_of_its_name() -> None:
    directories = {path.parent for path in ROOT.glob("tests/e2e/**/test_*.py")}
    of_parts = {ROOT / "tests/e2e" / part.name for part in PARTS if not part.places}
    assert directories == of_parts

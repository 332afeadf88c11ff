"""The matrix of networks in docs/testing.md names tests that exist, and all of its own."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def defined_in(path: Path) -> set[str]:
    return set(re.findall(r"^(?:async )?def (test_\w+)", path.read_text(), re.MULTILINE))


def test_the_matrix_names_the_tests_that_there_are() -> None:
    page = (ROOT / "docs/testing.md").read_text()
    section = page.partition("\n## The matrix of networks\n")[2].partition("\n## ")[0]
    named = set(re.findall(r"`(test_\w+)`", section))
    directories = (ROOT / "tests/e2e", ROOT / "tests/integration")
    defined = {
        name for one in directories for path in one.rglob("*.py") for name in defined_in(path)
    }
    assert named - defined == set()
    assert defined_in(ROOT / "tests/integration/network/test_matrix.py") - named == set()

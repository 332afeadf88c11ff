"""Every command in a document is typed by a test, or listed with a reason."""

import re

import pytest

from tests.e2e.manual.manual_commands import TYPED
from tests.support.typed_commands import DOCUMENTS, NOT_TYPED, ROOT, commands


@pytest.mark.parametrize("document", DOCUMENTS)
def test_every_command_is_typed_or_listed(document: str) -> None:
    typed = {one.command for one in TYPED if one.document == document}
    printed = commands(document)
    known = {one.command for one in TYPED} | set(NOT_TYPED)
    assert [one for one in printed if one not in known] == []
    assert typed - set(printed) == set(), "the document has them no more"


def test_every_listed_command_is_in_a_document() -> None:
    printed = {command for document in DOCUMENTS for command in commands(document)}
    assert set(NOT_TYPED) - printed == set()


def test_the_files_that_the_reasons_name_exist() -> None:
    named = set(re.findall(r"tests/[\w/]+\.py", " ".join(NOT_TYPED.values())))
    assert named
    assert {path for path in named if not (ROOT / path).exists()} == set()

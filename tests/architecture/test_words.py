"""Help, messages, the dashboard and the manual use the words of docs/glossary.md.

`RETIRED` has the words that the project once used for its features, and `ALLOWED` the places where
one of them has another meaning or is part of an interface that must not change.
"""

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import pytest

from tests.architecture.source_messages import ROOT, messages, source_files
from tests.support.command_reference import command_reference

RETIRED = {
    r"(the|stack) entry": "reverse proxy, stack proxy",
    r"copies|(newest|recent|whole) copy": "backups",
    r"rounds?": "backup run",
    r"elsewhere": "off-site",
    r"generations?": "snapshot",
    r"proofs?|prov(e|es|ed|en|ing)|prove_at": "restore test, verify",
    r"recover_after": "failover_after",
    r"volume (recover|restore)": "stack backup restore",
    r"the page": "the dashboard",
    r"folders?": "directory",
    r"mend(s|ed|ing)?": "fix",
    r"wish(es|ed)?": "desired state",
    r"strangers?": "unauthenticated client",
}
"""Patterns of whole words, and what to write instead."""


class Allowed(NamedTuple):
    """A pattern that may appear in the files whose paths match `places`, and why."""

    text: str
    places: str
    reason: str


ALLOWED = (
    Allowed(r"old[\s-]copies", "", "what moves of a volume leave behind"),
    Allowed(r"round[\s-](trip|robin)", "", "terms of networking"),
    Allowed(r"reload the page", "", "what a browser shows"),
    Allowed(r"the page cache", "docs/decisions/", "the kernel's"),
    Allowed(r'"copies"|stackyard[.-]copies|/copies', "", "names of a label and of paths"),
    Allowed(r"\| `[A-Z]+ /[^|]*\|[^|]*", "docs/reference/api.md", "routes keep theirs"),
    Allowed(
        r"\Avolume recover\Z", "cluster/features/", "an action in stored entries of the audit log"
    ),
    Allowed(r"(?s:.+)", "stack/cli/former_names.py", "the former names of commands"),
    Allowed(r"the entry", "docs/design/raft.md|cluster/raft/", "an entry of the Raft log"),
    Allowed(r"the entry", "compose_examples/guestbook/", "an entry of the guestbook"),
    Allowed(
        r"generations?",
        "docs/(design/raft|decisions/0027)|cluster/(agent|ca|daemon|raft|replication)/",
        "a generation of the managers",
    ),
    Allowed(r"VolumeHome.generation", "docs/design/", "a stored member"),
    Allowed(r"rounds?", "docs/(benchmarks|testing).md", "a repetition of a benchmark or test"),
    Allowed(r"(?s:\n#+ (Former names|Second spellings)\n.*?(?=\n#|\Z))", "", "names them once"),
)


def retired_words(place: str, text: str) -> list[str]:
    """Return each use of a retired word in a text, with its context and the word to use."""
    for allowed in ALLOWED:
        if re.match(allowed.places, place):
            text = re.sub(allowed.text, "_", text, flags=re.IGNORECASE)
    text = " ".join(text.split())
    return [
        f"{place}: {text[max(0, found.start() - 40) : found.end() + 30]!r}: write {instead!r}"
        for pattern, instead in RETIRED.items()
        for found in re.finditer(rf"\b({pattern})\b", text, re.IGNORECASE)
    ]


def help_texts() -> Iterator[tuple[str, str]]:
    """Yield the help of all commands of the three programs."""
    yield "help", command_reference()


def dashboard_texts() -> Iterator[tuple[str, str]]:
    """Yield the dashboard's source without its comments and the members that it reads."""
    comments = r"(?s:/\*.*?\*/)|(?<!:)//.*"
    members = r"""(?<=[\w)\]?])\.\w+|(?<![">])\b(Proof|Copies|Elsewhere)\b"""
    for path in source_files("cluster/api/dashboard/*.js", "cluster/api/dashboard/views/*.js"):
        yield path, re.sub(f"{comments}|{members}", " ", (ROOT / path).read_text())


def manual() -> Iterator[tuple[str, str]]:
    """Yield the pages without the targets of links."""
    patterns = ("README.md", "docs/**/*.md", "docs/**/*.yml", "compose_examples/**/*.md")
    for path in source_files(*patterns):
        yield path, re.sub(r"\]\([^)\s]+\)|\[", "", (ROOT / path).read_text())


def _assert_none_retired(texts: Iterable[tuple[str, str]]) -> None:
    texts = list(texts)
    assert texts
    found = [use for place, text in texts for use in retired_words(place, text)]
    assert not found, "\n".join(["", *found])


def test_help_has_no_retired_word() -> None:
    _assert_none_retired(help_texts())


def test_messages_have_no_retired_word() -> None:
    _assert_none_retired(messages())


def test_the_dashboard_has_no_retired_word() -> None:
    _assert_none_retired(dashboard_texts())


def test_the_manual_has_no_retired_word() -> None:
    _assert_none_retired(manual())


@pytest.mark.parametrize(
    "text",
    [
        "The entry runs on h1",
        "start the\nentry first",
        "x-stack: {copies: 1}",
        "stack volume rm --copies",
        "the newest generation of a volume",
        "## Former names\n\nnone\n\n## Next\n\nrun `stack volume prove`",
    ],
)
def test_a_retired_word_is_found(text: str) -> None:
    assert len(retired_words("docs/reference/backups.md", text)) == 1


@pytest.mark.parametrize("text", ["the provider recommends", "two round trips", "a log entry"])
def test_other_uses_of_the_same_letters_pass(text: str) -> None:
    assert retired_words("docs/reference/backups.md", text) == []

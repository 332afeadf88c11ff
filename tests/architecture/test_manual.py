"""Users find their facts in the pages for users, and need no design page for them."""

import re
from pathlib import Path

from tests.architecture.source_messages import messages
from tests.support.command_reference import command_reference

ROOT = Path(__file__).parents[2]

FOR_DEVELOPERS = {"architecture.md", "benchmarks.md", "contributing.md", "style.md", "testing.md"}

HOW_IT_WORKS = {
    "reference/audit.md": {"design/audit.md"},
    "reference/backups.md": {"design/volumes.md"},
    "reference/compose.md": {"design/extensions.md"},
    "reference/reverse-proxy.md": {"design/reverse-proxy.md"},
    "reference/certificates.md": {"design/certificates.md"},
    "reference/networking.md": {"design/data-plane.md"},
    "reference/previews.md": {"design/previews.md"},
    "reference/security.md": {"design/trust.md"},
    "reference/tokens.md": {"design/tokens.md"},
}
"""The design pages to which a page may send the curious, after it has given the facts itself."""


def test_pages_for_users_link_to_design_pages_only_for_how_it_works() -> None:
    docs = ROOT / "docs"
    pages = [
        ROOT / "README.md",
        *docs.glob("*.md"),
        *docs.glob("guide/*.md"),
        *docs.glob("reference/*.md"),
    ]
    links = [
        (page.relative_to(ROOT).as_posix().removeprefix("docs/"), target)
        for page in pages
        if page.name not in FOR_DEVELOPERS
        for target in re.findall(r"\]\([./\w]*?((?:design|decisions)/[\w-]+\.md)", page.read_text())
    ]
    assert links
    others = [(page, target) for page, target in links if target not in HOW_IT_WORKS.get(page, ())]
    assert not others, "move the facts into a page for users, and link to that"


def test_help_and_messages_name_no_design_page() -> None:
    texts = [("help", command_reference()), *messages()]
    assert not [place for place, text in texts if re.search("docs/(design|decisions)", text)]

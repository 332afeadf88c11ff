"""MkDocs builds a small manual with the project's settings; `scripts/check` builds the real one."""

import json
import re
import shutil
from pathlib import Path

import pytest
from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort

ROOT = Path(__file__).parents[3]

PAGES = {
    "CHANGELOG.md": "# Changelog\n\n## 0.1: `up` & down\n\n[Deploy](docs/deploy.md), [a file](a.yml)",
    "a.yml": "services: {}",
    "password.txt": "No page links to this.",
    "docs/README.md": "# Manual\n\n## Use\n\n[Deploy](deploy.md), [inside](architecture.md)",
    "docs/deploy.md": (
        "# Deploying\n\n[News](../CHANGELOG.md#01-up--down), `[code](../password.txt)`\n\n"
        "| command |\n|---|\n| `tar \\| stack` |\n"
    ),
    "docs/architecture.md": "# Architecture\n\n[Raft](design/raft.md)",
    "docs/design/raft.md": "# Raft",
    "docs/decisions/0001-a.md": "# 1. A record",
}


def built(repository: Path, changes: dict[str, str]) -> Path:
    for name, text in (PAGES | changes).items():
        (repository / name).parent.mkdir(parents=True, exist_ok=True)
        (repository / name).write_text(text)
    (repository / "tools").mkdir()
    for name in ("mkdocs.yml", "tools/manual_site.py"):
        shutil.copy(ROOT / name, repository / name)
    config = load_config(str(repository / "mkdocs.yml"))
    build(config)
    return Path(config.site_dir)


def test_the_site_has_the_linked_files_and_a_search_and_needs_no_other_host(tmp_path: Path) -> None:
    site = built(tmp_path, {})
    page = (site / "deploy/index.html").read_text()
    assert 'href="../repository/CHANGELOG/#01-up--down"' in page
    assert 'href="../design/raft/"' in page
    assert "<code>[code](../password.txt)</code>" in page
    assert "<code>tar | stack</code>" in page
    assert {path.name for path in (site / "repository").iterdir()} == {"CHANGELOG", "a.yml"}
    assert not re.findall(r'<(?:script|link|img)[^>]*="(?:https?:)?//[^>]*', page)
    index = json.loads((site / "search/search_index.json").read_text())
    titles = {entry["title"] for entry in index["docs"]}
    assert {"Deploying", "Changelog", "Raft"} <= titles
    assert "1. A record" not in titles


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("docs/omitted.md", "# Not in the index"),
        ("docs/deploy.md", "[gone](gone.md)"),
        ("docs/deploy.md", "[gone](../GONE.md)"),
        ("docs/deploy.md", "[gone](architecture.md#gone)"),
        ("docs/deploy.md", "[gone](../CHANGELOG.md#gone)"),
        ("docs/deploy.md", "[absolute](/architecture.md)"),
    ],
)
def test_a_broken_link_or_an_omitted_page_fails_the_build(
    tmp_path: Path, name: str, text: str
) -> None:
    with pytest.raises(Abort, match="1 warnings in strict mode"):
        built(tmp_path, {name: text})

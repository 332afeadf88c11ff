"""The hooks with which MkDocs makes a site of docs/, whose pages are written for GitHub.

MkDocs calls the functions whose names begin with `on_`; mkdocs.yml has the other settings.

The pages must stay readable on GitHub, as the project has no web server of its own. Sphinx would
need lists of pages that GitHub shows as code. MkDocs ships a theme and a search, so the site needs
no further package and loads nothing from other hosts.
"""

import json
import os
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

OUTSIDE = "repository"
"""The directory of the site for linked files that are not in docs/, such as the changelog."""

NOT_SEARCHED = "decisions/"
"""Records describe what was not chosen too, which a user who searches would take for a fact."""

STYLE = """\
.wy-table-responsive table td, .wy-table-responsive table th { white-space: normal; }
.rst-content table code { white-space: normal; }
.wy-nav-content { max-width: 60em; }
"""
"""The theme does not wrap the text in tables, and ours hold whole sentences."""

AFTER_THE_SEARCH_PLUGIN = -100

CODE_OR_LINK = re.compile(
    r"^ *```(?s:.*?)^ *```|`[^`\n]*`|\]\((?P<path>[^)\s:#]+)(?P<anchor>#[^)\s]*)?\)", re.MULTILINE
)
"""Matches the target of a relative link, and code, in which nothing is a link."""


def on_config(config: MkDocsConfig) -> None:
    config.nav = navigation(Path(config.docs_dir))
    config.mdx_configs.setdefault("toc", {})["slugify"] = anchor_on_github
    config.extra_css = ["manual.css"]


def navigation(docs: Path) -> list[object]:
    """Return a section for each of the index, and one for the pages that the architecture links."""
    sections: list[object] = [{"Contents": "README.md"}]
    listed = {"README.md"}
    introduction, *parts = re.split(r"^## ", (docs / "README.md").read_text(), flags=re.MULTILINE)
    texts = {"": introduction} | dict(part.split("\n", 1) for part in parts)
    texts["How it works"] = (docs / "architecture.md").read_text()
    for title, text in texts.items():
        paths = (site_path(docs / path, docs) for path in linked_paths(text))
        pages = [path for path in dict.fromkeys(paths) if path.endswith(".md")]
        pages = [page for page in pages if page not in listed and not is_record(page)]
        listed.update(pages)
        sections += [{title: pages}] if title else pages
    return sections


def is_record(page: str) -> bool:
    return page.startswith("decisions/") and page != "decisions/README.md"


def anchor_on_github(heading: str, _separator: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the style sheet, and the files of the repository to which a chain of links leads."""
    docs = Path(config.docs_dir)
    unread = [Path(file.abs_src_path) for file in files.documentation_pages()]
    while unread:
        page = unread.pop()
        for path in linked_paths(page.read_text()):
            target = Path(os.path.normpath(page.parent / path))
            place = site_path(target, docs)
            is_in_repository = target.is_file() and target.is_relative_to(docs.parent)
            if is_in_repository and place not in files.src_uris:
                files.append(File.generated(config, place, abs_src_path=str(target)))
                if target.suffix == ".md":
                    unread.append(target)
    files.append(File.generated(config, "manual.css", content=STYLE))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Point the links at the places that their files have in the site."""
    docs = Path(config.docs_dir)
    directory = Path(page.file.abs_src_path).parent

    def moved(found: re.Match[str]) -> str:
        if found["path"] is None or found["path"].startswith("/"):
            return found[0]
        place = site_path(directory / found["path"], docs)
        relative = posixpath.relpath(place, posixpath.dirname(page.file.src_uri) or ".")
        return f"]({relative}{found['anchor'] or ''})"

    return CODE_OR_LINK.sub(moved, markdown)


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Drop the backslash that protects a bar in a table's code, as GitHub does."""
    return re.sub(r"<td>.*</td>", lambda cell: cell[0].replace(r"\|", "|"), html)


@event_priority(AFTER_THE_SEARCH_PLUGIN)
def on_post_build(config: MkDocsConfig) -> None:
    path = Path(config.site_dir) / "search/search_index.json"
    index = json.loads(path.read_text())
    index["docs"] = [one for one in index["docs"] if not one["location"].startswith(NOT_SEARCHED)]
    path.write_text(json.dumps(index))


def linked_paths(markdown: str) -> Iterator[str]:
    return (found["path"] for found in CODE_OR_LINK.finditer(markdown) if found["path"])


def site_path(file: Path, docs: Path) -> str:
    """Return the place in the site of a file of the repository."""
    file = Path(os.path.normpath(file))
    if file.is_relative_to(docs):
        return file.relative_to(docs).as_posix()
    return f"{OUTSIDE}/{os.path.relpath(file, docs.parent)}"

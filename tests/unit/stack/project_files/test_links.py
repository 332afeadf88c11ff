"""What containers have left in a directory gives no deployment files that it should not get."""

import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from stack.compose.loader import load
from stack.compose.path_choices import PathChoices
from stack.compose.source import Source, SourceFile
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.digest_cache import DigestCache
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Node, facts_of
from stack.project_files.file_system import OwnFileSystem
from stack.project_files.layout import Layout
from stack.project_files.mounting import mounted

LINK = "ln -s ../password uploads/link"


class OnNode(NoCluster):
    def own_node(self, _path: str, /) -> Node:
        return Node("n1", "h1")


@pytest.fixture
def site(tmp_path: Path) -> Path:
    run(tmp_path, "mkdir -p site/uploads site/conf cdn; cd site; echo LOGO >uploads/logo")
    run(tmp_path / "site", "git init -q; git add .; echo HUSH >password")
    return tmp_path / "site"


def run(directory: Path, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True)


def laid_out(
    directory: Path,
    mount: str,
    *,
    taken: str = "uploads",
    is_preview: bool = False,
    overwrite: tuple[str, ...] = (),
) -> Layout:
    """Decide on a node where another stack has `taken` a path of the project over."""
    file = SourceFile("<stdin>", f"services: {{web: {{image: i, volumes: [{mount}]}}}}".encode())
    compose = load(Source((file,), str(directory), {}, str(directory)), "new").compose
    record = {"Path": taken, "Kind": "volume", "Directory": f"{directory}/{taken}", "NodeID": "n1"}
    table = {"site": [record]} if taken else {}
    facts = facts_of("new", [], {"Volumes": [], "ProjectPaths": table})
    compose = replace(compose, preview_lifetime_s=60 if is_preview else 0)
    disk = ProjectDisk(str(directory), "")
    choices = PathChoices(overwrite=overwrite)
    layout = Layout(compose, str(directory), disk, OnNode(), facts, choices)
    decide(layout)
    return layout


def sent(layout: Layout) -> bytes:
    return b"".join(one.content or b"" for one in mounted(layout).secrets.values())


@pytest.mark.parametrize(
    ("script", "mount"),
    [
        (LINK, "./uploads:/u:ro"),
        ("ln -sf $PWD/password uploads/logo", "./uploads:/u:ro"),
        (f"{LINK}; cd uploads; git init -q; git add .", "./uploads:/u:ro"),
        (f"{LINK}; ln -s ../uploads/link conf/a; git add conf", "./conf:/c:ro"),
        (f"{LINK}; ln -s ../uploads conf/a; git add conf", "./conf:/c:ro"),
        (LINK, "{type: bind, source: ./uploads, target: /u, x-stack: {host_path: false}}"),
    ],
)
def test_a_link_does_not_leave_a_written_directory(site: Path, script: str, mount: str) -> None:
    run(site, script)
    layout = laid_out(site, mount)
    assert b"HUSH" not in sent(layout)
    assert "a container may have made" in str(layout.notes)


@pytest.mark.parametrize(
    "mount",
    [
        "./uploads/link:/u:ro",
        "./uploads/link:/u",
        "./uploads/up/password:/u:ro",
        "./uploads/up:/u",
        "{type: bind, source: ./uploads/up, target: /u, x-stack: {host_path: true}}",
    ],
)
def test_a_mount_through_such_a_link_is_refused(site: Path, mount: str) -> None:
    run(site, f"{LINK}; ln -s .. uploads/up")
    [note] = laid_out(site, mount).notes
    assert note.level == "error"
    assert "a container may have made" in note.text


def test_a_link_of_another_project_is_not_followed_if_the_cluster_says_nothing(site: Path) -> None:
    run(site, LINK)
    files = sent(laid_out(site.parent / "cdn", "../site/uploads:/u:ro", taken=""))
    assert b"LOGO" in files
    assert b"HUSH" not in files


def test_overwrite_does_not_follow_a_link_in_place_of_a_tracked_file(site: Path) -> None:
    run(site, "ln -sf ../password uploads/logo; touch uploads/photo")
    assert b"HUSH" not in sent(
        laid_out(site, "./uploads:/u", taken="", overwrite=("uploads/logo",))
    )


def test_a_link_that_git_has_is_followed(site: Path) -> None:
    run(site, f"{LINK}; git add uploads")
    assert b"HUSH" in sent(laid_out(site, "./uploads:/u:ro"))


@pytest.mark.parametrize("place", ["uploads/link", "uploads/up/password"])
def test_a_link_that_appears_after_the_listing_is_not_opened(site: Path, place: str) -> None:
    run(site, f"{LINK}; ln -s .. uploads/up")
    with pytest.raises(OSError, match=place):
        OwnFileSystem(DigestCache()).content(str(site / place))


@pytest.mark.parametrize(
    "mount",
    [
        "./uploads:/u:ro",
        ".:/app:ro",
        "./conf:/c:ro",
        "./uploads/logo:/l:ro, ./uploads/photo:/p:ro",
        "{type: bind, source: ./uploads, target: /u, x-stack: {host_path: false}}",
    ],
)
def test_a_preview_gets_only_committed_files_of_a_taken_directory(site: Path, mount: str) -> None:
    run(site, "ln -s ../uploads conf/a; touch uploads/edited; git add conf uploads")
    run(site, "echo DATA >uploads/photo; echo DATA >uploads/edited")
    layout = laid_out(site, mount, is_preview=True)
    assert b"LOGO" in sent(layout)
    assert b"DATA" not in sent(layout)
    assert "only its committed files" in str(layout.notes)


def test_the_files_of_a_desktop_are_no_data_to_take_over(site: Path) -> None:
    run(site, "touch conf/.DS_Store")
    [(_, held)] = laid_out(site, "./conf:/c").volumes()
    assert held.taken is None

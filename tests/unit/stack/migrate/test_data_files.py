"""A migration's deployment takes a single file with data over, and delivers nothing to it."""

from pathlib import Path

import pytest

from stack.compose.loader import load
from stack.compose.path_choices import PathChoices
from stack.compose.source import Source, SourceFile
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Facts, Node
from stack.project_files.layout import Layout

COMPOSE = b"services: {web: {image: web, volumes: ['./state.json:/state.json']}}"


class OnNode(NoCluster):
    def own_node(self, _path: str, /) -> Node:
        return Node("id", "h1")


@pytest.mark.parametrize("is_data", [True, False])
def test_a_text_file_is_the_projects_unless_it_is_named_as_data(
    tmp_path: Path, *, is_data: bool
) -> None:
    file = tmp_path / "state.json"
    file.write_text("[1]")
    loaded = load(Source((SourceFile("compose.yaml", COMPOSE),), str(tmp_path), {}), "shop")
    choices = PathChoices(data_files=(str(file),) if is_data else ())
    disk = ProjectDisk(str(tmp_path), "")
    layout = Layout(loaded.compose, str(tmp_path), disk, OnNode(), Facts(), choices)
    decide(layout)
    [(_, volume)] = layout.volumes()
    assert (volume.taken is not None) == is_data
    assert bool(layout.deliveries) != is_data

"""Lets this machine's shell and disk be those of a server, beside a deployment on the same files."""

import subprocess
from collections.abc import Mapping
from pathlib import Path

from stack.compose.loader import load
from stack.compose.path_choices import PathChoices
from stack.compose.source import Source
from stack.features.migrate.containers import PROJECT_LABEL, Container
from stack.features.migrate.facts import Facts
from stack.features.migrate.plan import data_files
from stack.features.migrate.server_files import read_server_files
from stack.features.migrate.survey import with_paths
from stack.hosts.destination import THIS_HOST
from stack.hosts.host import Host
from stack.project_files import facts as cluster_facts
from stack.project_files.cluster import NoCluster
from stack.project_files.decision import decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.layout import Layout

HOST = Host(THIS_HOST, Path("/nonexistent"), lambda *_: None)


class OnNode(NoCluster):
    def own_node(self, _path: str, /) -> cluster_facts.Node:
        return cluster_facts.Node("id", HOST.name)


def shell(directory: Path, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)


def files_of(directory: Path, labels: Mapping[str, str]) -> Source:
    """Read the files that Compose's labels name, which are given without their prefix."""
    given = {"working_dir": str(directory), **labels}
    return read_server_files(HOST, {f"{PROJECT_LABEL}.{key}": given[key] for key in given}, ())


def surveyed(file: Path) -> Facts:
    """The facts of a project whose services all run, in containers that are newer than its files."""
    compose = load(files_of(file.parent, {"config_files": str(file)}), "shop").compose
    containers = tuple(
        Container(id=one.name, name=one.name, service=one.name, created_at="9999")
        for one in compose.services
    )
    facts = Facts(compose=compose, directory=str(file.parent), containers=containers)
    return with_paths(HOST, facts, str(file))


def deployed(facts: Facts, file: Path) -> Layout:
    """What the migration's deployment decides, on the files themselves."""
    disk = ProjectDisk(facts.directory, str(file))
    choices = PathChoices(data_files=data_files(facts))
    layout = Layout(facts.compose, facts.directory, disk, OnNode(), cluster_facts.Facts(), choices)
    decide(layout)
    return layout

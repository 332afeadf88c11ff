"""The lock file and the list of packages match the dependencies of the project."""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]


def locked() -> dict[str, str]:
    """Versions by name, each of which must have hashes."""
    found = {}
    for entry in re.split(r"\n(?=\S)", (ROOT / "requirements.lock").read_text().strip()):
        pinned = re.match(r"([\w.-]+)==([\w.!+-]+)", entry)
        assert pinned, entry
        assert "--hash=sha256:" in entry, f"{pinned[1]} has no hash"
        found[pinned[1]] = pinned[2]
    return found


def test_every_dependency_is_locked_in_a_suitable_version() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    versions = locked()
    for text in project["dependencies"]:
        wanted = Requirement(text)
        version = versions.get(canonicalize_name(wanted.name))
        assert version, f"{text}: run scripts/lock"
        assert wanted.specifier.contains(version), f"{text}: {version} is locked: run scripts/lock"


def test_the_list_of_packages_equals_the_lock_file() -> None:
    components = json.loads((ROOT / "sbom.json").read_text())["components"]
    libraries = json.loads((ROOT / "cluster/api/dashboard/vendor/versions.json").read_text())
    versions = {name: library["version"] for name, library in libraries.items()}
    assert {one["name"]: one["version"] for one in components} == locked() | versions

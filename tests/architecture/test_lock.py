"""The lock file and the list of packages match the dependencies of the project."""

import json
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
LINUX = {"sys_platform": "linux", "platform_machine": "x86_64", "python_version": "3.15"}
INTEL_MAC = {**LINUX, "sys_platform": "darwin"}
ARM_MAC = {**INTEL_MAC, "platform_machine": "arm64"}


def locked() -> list[Requirement]:
    """The pinned packages, each of which must have hashes."""
    found = []
    for entry in re.split(r"\n(?=\S)", (ROOT / "requirements.lock").read_text().strip()):
        assert "--hash=sha256:" in entry, f"{entry} has no hash"
        found.append(Requirement(entry.partition("\\")[0]))
    return found


def version_of(pinned: Requirement) -> str:
    return str(pinned.specifier).removeprefix("==")


def applies(wanted: Requirement, system: dict[str, str]) -> bool:
    return not wanted.marker or wanted.marker.evaluate({**system, "python_full_version": "3.15.0"})


def versions_on(system: dict[str, str]) -> dict[str, str]:
    return {one.name: version_of(one) for one in locked() if applies(one, system)}


@pytest.mark.parametrize("system", [LINUX, INTEL_MAC, ARM_MAC])
def test_every_dependency_is_locked_in_a_suitable_version(system: dict[str, str]) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    versions = versions_on(system)
    for text in project["dependencies"]:
        wanted = Requirement(text)
        if not applies(wanted, system):
            continue
        version = versions.get(canonicalize_name(wanted.name))
        assert version, f"{text}: run scripts/lock"
        assert wanted.specifier.contains(version), f"{text}: {version} is locked: run scripts/lock"


def test_only_intel_macs_get_the_last_cryptography_that_has_a_wheel_for_them() -> None:
    intel, arm, linux = (versions_on(one)["cryptography"] for one in (INTEL_MAC, ARM_MAC, LINUX))
    assert intel.startswith("48.")
    assert arm == linux != intel


def test_the_list_of_packages_equals_the_lock_file() -> None:
    components = json.loads((ROOT / "sbom.json").read_text())["components"]
    libraries = json.loads((ROOT / "cluster/api/dashboard/vendor/versions.json").read_text())
    versions = {name: library["version"] for name, library in libraries.items()}
    listed = [(one["name"], one["version"]) for one in components]
    assert sorted(listed) == sorted((versions_on(LINUX) | versions).items())

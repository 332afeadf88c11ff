"""`scripts/fetch-test-tools` against a Debian on disk, whose newest engine has another number."""

import runpy
import shutil
from pathlib import Path
from typing import Any

import pytest

from tools.checks.engine_parts import PARTS
from tools.checks.parts_command import releases_of
from tools.lab.host import ROOT, run

pytestmark = pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")

VERSIONS = {"sid": "1:31.0.2+dfsg1-1", "trixie": "26.1.5-9", "bookworm": "20.10.24-1"}
PROGRAMS = {"docker.io": "usr/sbin/dockerd", "containerd": "usr/bin/containerd"}
WITHOUT_SIGNATURES = """
Acquire::AllowInsecureRepositories "true";
APT::Get::AllowUnauthenticated "true";
"""

Script = dict[str, Any]


def build_package(directory: Path, name: str, version: str) -> None:
    """Build a package whose program prints its version."""
    tree = directory / name
    program = tree / PROGRAMS[name]
    program.parent.mkdir(parents=True)
    program.write_text(f"#!/bin/sh\necho {version}\n")
    program.chmod(0o755)
    (tree / "DEBIAN").mkdir()
    (tree / "DEBIAN").chmod(0o755)
    control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nDescription: A stand-in\n"
    (tree / "DEBIAN/control").write_text(control)
    run("dpkg-deb", "--build", "-Znone", str(tree))


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Script:
    """The script's global names, with a mirror that has `VERSIONS`."""
    names: Script = runpy.run_path(str(ROOT / "scripts/fetch-test-tools"))["fetch"].__globals__
    architecture = run("dpkg", "--print-architecture").stdout.strip()
    for suite, version in VERSIONS.items():
        place = f"dists/{suite}/main/binary-{architecture}"
        for package in PROGRAMS:
            build_package(tmp_path / place, package, version)
        names["write_package_index"](tmp_path / place)
        index = tmp_path / place / "Packages"
        index.write_text(index.read_text().replace("Filename: .", f"Filename: {place}"))
    # The machine's own settings may have hooks that run after each update.
    (tmp_path / "no-settings").mkdir()
    settings = tmp_path / "apt.conf"
    settings.write_text(f'{WITHOUT_SIGNATURES}Dir::Etc::parts "{tmp_path}/no-settings";\n')
    monkeypatch.setenv("APT_CONFIG", str(settings))
    keys = tmp_path / "keys.gpg"
    keys.touch()
    names.update(DEBIAN=f"file:{tmp_path}", DEBIAN_KEYS=keys, TOOLS=tmp_path / "tools")
    return names


def fetched_version(script: Script, name: str) -> str:
    script["fetch"](name)
    return run(str(script["TOOLS"] / name / "usr/sbin/dockerd")).stdout.strip()


def test_the_engines_of_the_tests_are_fetched_whatever_the_newest_number(script: Script) -> None:
    of_parts = {f"docker-{release}" for release in releases_of(PARTS)}
    by_default = set(filter(script["ENGINE"].fullmatch, script["FETCHERS"]))
    versions = {fetched_version(script, name) for name in of_parts | by_default}
    assert versions == {VERSIONS["sid"], VERSIONS["bookworm"]}


def test_a_number_gives_that_release_or_names_those_that_debian_has(script: Script) -> None:
    assert fetched_version(script, "docker-31") == VERSIONS["sid"]
    with pytest.raises(script["FetchError"], match=r"no docker\.io 28; there are: 31\.0\.2"):
        script["fetch"]("docker-28")
    assert not (script["TOOLS"] / "docker-28").exists()

"""Hosts of a lab run the release of Docker that they were given."""

import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tools.lab.docker_release import VARIABLE, release_directory, releases, search_path
from tools.lab.engine import image_archive
from tools.lab.host import DOCKER_CLIENT, ROOT, LabError, run
from tools.lab.lab import Lab
from tools.lab.programs import missing_tool

CONTAINERD = ["driver-type", "io.containerd.snapshotter.v1"]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    try:
        search_path("newest")
    except LabError as error:
        missing_tool(str(error))
    with Lab("engines-test", subnet="10.78.1.0/24", engine="newest,machine") as lab:
        lab.up(2)
        yield lab


def version(lab: Lab, host: int) -> str:
    return str(lab.engine(host, "GET", "/version")["Version"])


def has_newest_engine(lab: Lab, host: int) -> bool:
    fetched = run(str(release_directory("newest") / "usr/sbin/dockerd"), "--version").stdout
    return f"version {version(lab, host)}," in fetched


def has_containerd_store(lab: Lab, host: int) -> bool:
    return CONTAINERD in lab.engine(host, "GET", "/info")["DriverStatus"]


def runs(lab: Lab, host: int, image: str) -> bool:
    made = lab.engine(host, "POST", "/containers/create", {"Image": image})
    lab.engine(host, "POST", f"/containers/{made['Id']}/start")
    state = lab.engine(host, "GET", f"/containers/{made['Id']}/json")["State"]
    lab.engine(host, "DELETE", f"/containers/{made['Id']}?force=1")
    return bool(state["Running"])


@pytest.mark.variant(of="test_each_host_has_its_own_name_engine_and_processes")
def test_hosts_of_one_lab_can_have_different_engines_and_equal_images(lab: Lab) -> None:
    assert has_newest_engine(lab, 1)
    assert has_containerd_store(lab, 1)
    assert [row["DOCKER"] for row in lab.status()] == ["newest", "machine"]
    for host in (1, 2):
        assert runs(lab, host, "stackyard/test:1")


@pytest.mark.variant(of="test_each_host_has_its_own_name_engine_and_processes")
def test_tests_and_hosts_have_the_fetched_client(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    assert shutil.which("docker") == str(DOCKER_CLIENT)
    monkeypatch.setenv("PATH", os.defpath)  # as for scripts/lab
    assert lab.enter(2, "sh", "-c", "command -v docker").stdout.strip() == str(DOCKER_CLIENT)


@pytest.mark.variant(of="test_each_host_has_its_own_name_engine_and_processes")
def test_images_are_loaded_again_only_if_another_image_has_their_name(lab: Lab) -> None:
    archive = image_archive("hello")

    def ids() -> dict[str, str]:
        listed = lab.engine(1, "GET", "/images/json")
        return {tag: image["Id"] for image in listed for tag in image["RepoTags"] or ()}

    loaded = ids()
    before = lab.engine(1, "GET", "/images/stackyard/test:1/json")["Metadata"]["LastTagTime"]
    lab.load_images(1, archive)
    after = lab.engine(1, "GET", "/images/stackyard/test:1/json")["Metadata"]["LastTagTime"]
    assert after == before
    lab.engine(1, "POST", "/images/stackyard/hello:1/tag?repo=stackyard/test&tag=1")
    assert ids() != loaded
    lab.load_images(1, archive)
    assert ids() == loaded


def test_a_release_is_a_number_or_that_of_the_machine() -> None:
    assert releases("machine, 28,20.10") == ("machine", "28", "20.10")
    with pytest.raises(LabError, match="engine: 'new' is no release; want a number as 28, or mach"):
        releases("28,new")


def test_the_variable_sets_the_default_and_is_named_if_it_is_invalid() -> None:
    done = subprocess.run(
        [ROOT / "scripts/lab", "--name", "engines-none", "status"],
        env={**os.environ, VARIABLE: "28,"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.startswith(f"lab: {VARIABLE}: '' is no release")

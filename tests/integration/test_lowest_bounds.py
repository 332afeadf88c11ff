"""The lowest releases that pyproject.toml allows pass the tests nearest to each dependency."""

import os
import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from tools.lab.host import ROOT
from tools.lab.programs import missing_tool

TESTS = {
    "grpcio": "cluster/rpc/test_server.py::test_a_closed_channel_ends_its_streams",
    "cryptography": "cluster/ca/test_authority.py",
    "certifi": "stack/engine/test_tls_context.py",
    "aiohttp": "cluster/api/test_versions.py cluster/api/test_forwarding.py",
    "pyyaml": "stack/compose/test_yaml_reader.py",
    "click": "stack/cli/test_commands.py stack/cli/test_suggestions.py",
    "docker": "cluster/engine/test_engine.py",
    "jsonschema": "stack/check/test_specification.py",
    "cronsim": "cluster/model/services/test_cron.py",
    "h11": "stack/engine/test_http_connection.py cluster/runtime/test_http_peer.py",
    "acme": "cluster/features/proxy/test_acme.py",
    "josepy": "cluster/features/proxy/test_acme.py",
    "requests": "cluster/features/proxy/test_acme.py",
    "prometheus-client": "cluster/metrics/test_page.py",
    "tzdata": "cluster/model/services/test_cron.py",
    "tabulate": "stack/cli/output/test_tables.py",
    "msgspec": "stack/engine/test_registry_logins.py cluster/store/test_codec.py",
    "packaging": "stack/hosts/test_building.py",
    "pip": "stack/hosts/test_building.py",
}
"""Below tests/unit. They include those that fail with releases which were once allowed."""


def lowest_bounds() -> dict[str, Version]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return {
        wanted.name: Version(next(one.version for one in wanted.specifier if one.operator == ">="))
        for wanted in map(Requirement, project["dependencies"])
        if wanted.marker is None or wanted.marker.evaluate()
    }


@pytest.mark.variant(of="test_the_archive_runs_in_any_directory_whatever_python_the_user_has")
def test_the_lowest_allowed_releases_work(tmp_path: Path) -> None:
    bounds = lowest_bounds()
    environment = {**os.environ, "PYTHONPATH": str(tmp_path / "packages")}

    def python(*words: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, *words]
        return subprocess.run(
            command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
        )

    pins = [f"{name}=={bound}" for name, bound in bounds.items() if Version(version(name)) != bound]
    if pins:
        options = ("--no-deps", "--no-cache-dir", "--only-binary", ":all:")
        options += ("--target", environment["PYTHONPATH"])
        fetched = python("-m", "pip", "install", *options, *pins)
        if fetched.returncode and "(from versions: none)" in fetched.stderr:
            missing_tool("the package index cannot be reached")
        assert fetched.returncode == 0, fetched.stderr
    show = "import importlib.metadata as m, sys; print(*map(m.version, sys.argv[1:]))"
    assert [*map(Version, python("-c", show, *bounds).stdout.split())] == [*bounds.values()]
    tests = [f"tests/unit/{one}" for name in bounds for one in TESTS[name].split()]
    limit = ("--timeout=120", "--timeout-method=thread")  # a faulty release may hang for good
    done = python("-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", *limit, *tests)
    assert done.returncode == 0, done.stdout + done.stderr

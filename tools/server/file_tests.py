"""The steps that run the unit tests of volumes and backups on the server's kernel.

The tests run on the Python of `scripts/fetch-python`, with the locked libraries.
`real_files` selects them.
"""

import importlib.metadata
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from stack.hosts.building.target import PYTHON, SITE_PACKAGES
from tools.lab.host import ROOT, run
from tools.lab.real_server import PATIENCE_S
from tools.lab.server_disk import Extras
from tools.server.site import Site, expect

_TEST_TOOLS: Final = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "dnslib")
_PROGRAMS: Final = ("git", "rsync", "xfsprogs")
_SOURCES: Final = ("cluster", "stack", "tests", "tools", "pyproject.toml")
# Debian 13 keeps /tmp in memory, but volumes are on a disk.
_PYTEST: Final = (
    "cd /checkout; TMPDIR=/var/tmp /opt/python/bin/python3 -m pytest"
    f" -p tools.server.real_files -m 'not slow' --timeout {PATIENCE_S} -rfEs --tb short --durations 5"
    " tests/unit/cluster/features/volumes tests/unit/cluster/features/backups"
)


def boot_with_tests(site: Site) -> None:
    """Boot a server that has this checkout, its libraries, and their byte code."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        files = Path(directory)
        (files / "checkout").mkdir()
        run("cp", "-r", *(str(ROOT / name) for name in _SOURCES), str(files / "checkout"))
        run(str(ROOT / "scripts/fetch-python"), str(files / "opt/python"))
        _install_libraries(files / "opt" / SITE_PACKAGES)
        compiling = f"{_PYTEST} --collect-only -qq"
        site.server.create(Extras(packages=_PROGRAMS, files=files, script=compiling))
    site.server.boot()


def unit_tests(site: Site) -> None:
    """Run the tests, and show their progress."""
    command = site.server.argv_in("sh", "-ec", _PYTEST)
    done = subprocess.run(command, stdin=subprocess.DEVNULL, check=False)
    expect("the exit code of pytest", done.returncode, 0)


def _install_libraries(target: Path) -> None:
    pip = (sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", f"--target={target}")
    wheels = (f"--python-version={PYTHON}", "--only-binary=:all:")
    run(*pip, *wheels, "--no-deps", f"--requirement={ROOT}/requirements.lock")
    run(*pip, *wheels, *(f"{name}=={importlib.metadata.version(name)}" for name in _TEST_TOOLS))

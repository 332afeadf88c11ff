"""Builds the packages of a release for tests, once for each state of the source."""

import fcntl
import hashlib
import platform
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

from stack.hosts.building.conda_downloads import download
from stack.hosts.building.interpreter import pinned
from stack.hosts.building.libraries import wheels
from stack.version import source_version

ROOT = Path(__file__).resolve().parents[2]
_BUILT = ROOT / ".lab/packages/for-tests"

LAST_RELEASE = "68a7414a"
"""The commit from whose package `.ci/run` and `scripts/soak upgrade` upgrade."""

WHOLE_PACKAGE = r"""
import importlib, inspect, pkgutil, re, cluster, stack
OF_THE_SYSTEM = r"(?<![\w.`/-])(errno|fcntl|mmap|os|resource|select|signal|socket|termios|time)\.(\w+)"
for package in (cluster, stack):
    for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        if found.name != "stack.__main__":
            module = importlib.import_module(found.name)
            for library, name in re.findall(OF_THE_SYSTEM, inspect.getsource(module)):
                if inspect.ismodule(getattr(module, library, None)):
                    getattr(getattr(module, library), name)
"""
"""A program that fails if a Python lacks what a module imports, or uses of the system's calls."""


def release_archive(source: str | Path = ROOT) -> Path:
    """Return the archive for this machine of a checkout, or of a commit of this history."""
    return _built("*.tar.gz", source)


def release_deb(source: str | Path = ROOT) -> Path:
    """Return the same as a package for Debian."""
    return _built("*.deb", source)


def install_client(directory: Path) -> Path:
    """Install the wheel of this checkout into a new environment, and return its `stack`.

    The libraries are those of `.venv`. `directory`/stackyard becomes a cache with all downloads, as
    after an earlier command, since no registry can be reached from the lab.
    """
    venv.create(directory / "client", symlinks=True)
    python = directory / "client/bin/python"
    (own,) = directory.glob("client/lib/*/site-packages")
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
    pip = [sys.executable, "-m", "pip", f"--python={python}", "install", "--quiet", "--no-index"]
    subprocess.run([*pip, "--no-deps", "--no-compile", *directory.glob("*.whl")], check=True)
    (own / "libraries.pth").write_text(sysconfig.get_path("purelib"))

    for pin in pinned(platform.machine()).values():
        download(pin.url, pin.digest, _BUILT.parent)
    wheels(platform.machine(), (ROOT / "requirements.lock").read_text(), _BUILT.parent)
    (directory / "stackyard").symlink_to(_BUILT.parent)
    return python.with_name("stack")


def _built(pattern: str, source: str | Path) -> Path:
    place = _BUILT / hashlib.sha256(str(source).encode()).hexdigest()[:16]
    place.mkdir(parents=True, exist_ok=True)
    with (_BUILT / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        directory = place / _state_of(source)
        if not (directory / "SHA256SUMS").exists():  # which is written last
            shutil.rmtree(place)
            command = [ROOT / "scripts/package", "--quick", "both", "--source", source]
            command += ["--output", directory]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stderr
    (package,) = directory.glob(pattern)
    return package


def _state_of(source: str | Path) -> str:
    files = [ROOT / "scripts/package"]
    files += [*(ROOT / "packaging").rglob("*"), *(ROOT / "stack/hosts/building").iterdir()]
    digest = hashlib.sha256()
    if (tree := Path(source)).is_dir():
        digest.update(source_version().encode())
        files += [tree / "requirements.lock", tree / "pyproject.toml"]
        files += [*tree.glob("stack/**/*"), *tree.glob("cluster/**/*")]
    for path in sorted(files):
        if path.is_file() and path.suffix != ".pyc":
            digest.update(bytes(path) + path.read_bytes())
    return digest.hexdigest()[:16]

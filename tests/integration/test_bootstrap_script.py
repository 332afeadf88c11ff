"""`scripts/bootstrap` notices a busybox that needs libraries, and runs only once at a time."""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tools.lab.host import ROOT, environment, run

# Before it installs, the script writes /usr/sbin/policy-rc.d, so that directory gets a layer.
ISOLATED = """
mount -t tmpfs tmpfs /run
mkdir /run/upper /run/work
mount -t overlay test -o lowerdir=/usr/sbin,upperdir=/run/upper,workdir=/run/work /usr/sbin
exec "$0"
"""


@pytest.fixture
def busybox(tmp_path: Path) -> Path:
    """A program of that name which is linked dynamically."""
    return Path(shutil.copy("/bin/true", tmp_path / "busybox"))


def bootstrap(programs: Path, *, installation: str) -> subprocess.CompletedProcess[str]:
    """Run the script with `programs` first in PATH, and an apt-get that leaves the machine alone.

    `installation` is the shell command that stands for installing busybox-static.
    """
    write_apt(programs, installation)
    return run_script(programs)


def write_apt(programs: Path, installation: str) -> None:
    apt = programs / "apt-get"
    apt.write_text(f'#!/bin/sh\ncase "$*" in *install*busybox-static*) {installation} ;; esac\n')
    apt.chmod(0o755)


def run_script(programs: Path) -> subprocess.CompletedProcess[str]:
    variables = environment()
    variables["PATH"] = f"{programs}{os.pathsep}{variables['PATH']}"
    command = ("unshare", "--mount", "--net", "sh", "-ec", ISOLATED)
    return run(*command, str(ROOT / "scripts/bootstrap"), check=False, env=variables)


def test_a_dynamic_busybox_is_replaced_once(busybox: Path) -> None:
    installation = f"cp {shutil.which('busybox')} {busybox}"
    first = bootstrap(busybox.parent, installation=installation)
    assert first.returncode == 0, first.stderr
    assert "installing: busybox-static" in first.stderr
    second = bootstrap(busybox.parent, installation=installation)
    assert second.returncode == 0, second.stderr
    assert "busybox" not in second.stderr


def test_a_dynamic_busybox_that_hides_the_static_one_is_named_with_a_remedy(busybox: Path) -> None:
    done = bootstrap(busybox.parent, installation="true")
    assert done.returncode == 1
    assert f"{busybox} is not static: remove it" in done.stderr.splitlines()[-1]


def test_a_second_run_waits_until_the_first_has_installed(busybox: Path) -> None:
    installation = f"sleep 1; cp {shutil.which('busybox')} {busybox}"
    write_apt(busybox.parent, installation)
    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(run_script, [busybox.parent] * 2))
    assert [done.returncode for done in runs] == [0, 0], runs
    assert sum("installing: busybox-static" in done.stderr for done in runs) == 1


def test_the_fetched_python_is_the_projects_and_trusts_this_machines_authorities(
    tmp_path: Path,
) -> None:
    run(str(ROOT / "scripts/fetch-python"), str(tmp_path / "python"))
    program = (
        "import compression.zstd, ensurepip, sqlite3, ssl, sysconfig;"
        "print(sysconfig.get_python_version(), ssl.get_default_verify_paths().openssl_capath)"
    )
    said = run(str(tmp_path / "python/bin/python3"), "-c", program).stdout
    assert said.split() == [(ROOT / ".python-version").read_text().strip(), "/etc/ssl/certs"]

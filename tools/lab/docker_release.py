"""Finds releases of Docker for the engines that tests start: the machine's, and others of Debian.

A release is written as its number, "28" or "20.10", or "machine" for whatever is installed here.
"newest" is the release of Debian unstable. Tests ask for that and not for its number, which Debian
stops offering when the next one arrives. `scripts/fetch-test-tools` fetches what is not installed.
"""

import functools
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tools.lab.host import ROOT, Host, LabError, environment, run
from tools.lab.seccomp import short_profile

VARIABLE = "STACKYARD_LAB_ENGINE"
MACHINE = "machine"
NEWEST = "newest"
CONTAINERD_STORE_SINCE = 28
"""From this release on images are kept in containerd's store, as a fresh Docker 29 does by itself."""


def releases(text: str | None = None) -> tuple[str, ...]:
    """The releases that a list such as "28,20.10" names; hosts take them in turn.

    Args:
        text: the list; default is the variable STACKYARD_LAB_ENGINE, else the machine's own engine.

    Raises:
        LabError: a part is not a release.
    """
    place = "engine" if text is not None else VARIABLE
    given = (os.environ.get(VARIABLE) or MACHINE) if text is None else text
    names = tuple(name.strip() for name in given.split(","))
    for name in names:
        _check(name, place)
    return names


def search_path(release: str) -> str:
    """The PATH with which `dockerd` is that release; it is fetched if it is not here.

    Raises:
        LabError: it cannot be had.
    """
    _check(release, "engine")
    path = environment()["PATH"]
    if is_of_machine(release):
        return path
    directory = release_directory(release)
    return f"{directory}/usr/sbin:{directory}/usr/bin:{path}"


def release_directory(release: str) -> Path:
    """The unpacked packages of a release that is not the machine's; they are fetched if necessary.

    Raises:
        LabError: they cannot be had.
    """
    return _fetched(f"docker-{release}")


def fetch_client() -> None:
    """Fetch the `docker` command for a lab, which also works with the machine's if that fails."""
    try:
        _fetched("docker-client")
    except LabError as error:
        print(f"lab: using this machine's docker command: {error}", file=sys.stderr)


def is_of_machine(release: str) -> bool:
    """Whether the machine's own engine is of a release."""
    return release == MACHINE or f"{_installed()}.".startswith(f"{release}.")


def engine_command(host: Host, release: str, registries: str, options: Sequence[str]) -> str:
    """The shell command that becomes a host's Docker Engine.

    Args:
        host: it runs there.
        release: of the engine.
        registries: the network in which registries need no certificate.
        options: more options of dockerd.
    """
    command = [
        *("dockerd", "--data-root", f"{host.directory}/data", "--exec-root", "/run/docker"),
        *("--pidfile", "/run/docker.pid", "-H", f"unix://{host.engine_socket}"),
        *("-H", "unix:///run/docker.sock", "--exec-opt", "native.cgroupdriver=cgroupfs"),
        *("--cgroup-parent", f"/{host.label}/containers", "--insecure-registry", registries),
        # From 29.10 on, an engine with such a list no longer adds loopback by itself.
        *("--insecure-registry", "127.0.0.0/8"),
        *(*store_options(release, host.directory / "data"), *options),
    ]
    if profile := short_profile(host.directory):
        command += ["--seccomp-profile", str(profile)]
    # A process ID of before may belong to another process by now; dockerd would refuse to start.
    stale = "/run/docker.pid /run/docker/containerd/containerd.pid"
    return f"rm -f {stale}; exec {shlex.join(command)}"


def store_options(release: str, data: Path) -> Sequence[str]:
    """Options of dockerd that choose where it keeps images.

    Args:
        release: of the engine.
        data: its data directory. Where older engines have left images there, their store stays in
            use, as after an upgrade.
    """
    if release == MACHINE:
        return ()
    if release != NEWEST and int(release.partition(".")[0]) < CONTAINERD_STORE_SINCE:
        return ()
    layers = set((data / "overlay2").glob("*")) - {data / "overlay2/l"}
    return () if layers else ("--feature", "containerd-snapshotter=true")


def _check(name: str, place: str) -> None:
    if name not in (MACHINE, NEWEST) and not re.fullmatch(r"\d+(\.\d+)*", name):
        wanted = f"a number as 28, or {MACHINE}, or {NEWEST}"
        raise LabError(f"{place}: {name!r} is no release; want {wanted}")


def _fetched(name: str) -> Path:
    directory = ROOT / ".lab/tools" / name
    if not directory.exists():
        command = [sys.executable, str(ROOT / "scripts/fetch-test-tools"), name]
        done = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
        if done.returncode:
            raise LabError(done.stderr.strip().splitlines()[-1])
    return directory


@functools.cache
def _installed() -> str:
    """The version of the machine's own engine, as 20.10.24."""
    found = re.search(r"version (\d+(\.\d+)*)", run("dockerd", "--version").stdout)
    return found[1] if found else ""

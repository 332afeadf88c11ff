"""Images for the engines of new hosts, as files that are there before the engine starts.

Loading takes an engine one to three seconds of CPU time, and a run of all tests brings up some 40
hosts. `scripts/test` has one engine of each release load the images, and keeps what it wrote; other
hosts get hard links to that.
"""

import shutil
import subprocess
from pathlib import Path

from tools.lab.docker_release import MACHINE, is_of_machine
from tools.lab.host import ROOT, Host

STORES = ROOT / ".lab/images/stores"
_CONTAINERD = "containerd/daemon/io.containerd"
_RECORD = "images.json"  # see `load_images`
_OWN_STORE = ("image", "overlay2")
_CONTAINERD_STORE = (
    f"{_CONTAINERD}.content.v1.content",
    f"{_CONTAINERD}.metadata.v1.bolt",
    f"{_CONTAINERD}.snapshotter.v1.overlayfs",
)


def keep_images(host: Host, release: str) -> None:
    """Take the images of a host's engine, which has ended, for hosts to come."""
    store = _store(release)
    data = host.directory / "data"
    shutil.rmtree(store, ignore_errors=True)
    for name in _OWN_STORE if (data / "overlay2").exists() else _CONTAINERD_STORE:
        (store / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).rename(store / name)
    (host.directory / _RECORD).rename(store / _RECORD)


def give_images(host: Host, release: str) -> None:
    """Give a new host what was kept of its release, if there is any."""
    store = _store(release)
    data = host.directory / "data"
    if not (store / _RECORD).exists():
        return
    for name in (*_OWN_STORE, *_CONTAINERD_STORE):
        if not (store / name).exists():
            continue
        place = (data / name).parent
        place.mkdir(parents=True, exist_ok=True)
        done = subprocess.run(
            ["cp", "-al", store / name, place], stderr=subprocess.DEVNULL, check=False
        )
        if done.returncode:  # another file system
            shutil.rmtree(data)
            return
    # Engines write to their databases; all else they replace or leave as it is.
    for database in data.glob(f"{_CONTAINERD}*/*.db"):
        copy = database.with_suffix(".copy")
        copy.write_bytes(database.read_bytes())
        copy.replace(database)
    shutil.copy(store / _RECORD, host.directory)


def _store(release: str) -> Path:
    return STORES / (MACHINE if is_of_machine(release) else release)

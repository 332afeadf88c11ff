"""A small image for tests that copy images, as a large one takes seconds of CPU time."""

import io
import json
import os
import shutil
import tarfile
import tempfile
from pathlib import Path
from urllib.parse import urlencode

from tools.lab.engine import call
from tools.lab.host import LabError
from tools.lab.lab import Lab

SMALL = "stackyard/small:1"
_IDLE = ["/bin/sh", "-c", "trap 'exit 0' TERM INT; sleep 100000 & wait"]
_PROGRAMS = ("cat", "echo", "ls", "md5sum", "seq", "sh", "sleep", "tail", "true", "wc")


def busybox_archive() -> bytes:
    """The files of an image with busybox: equal bytes each time.

    Raises:
        LabError: this machine has no busybox.
    """
    busybox = shutil.which("busybox")
    if busybox is None:
        raise LabError("needs busybox-static: run scripts/bootstrap")
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.add(os.path.realpath(busybox), "bin/busybox")
        for name in _PROGRAMS:
            link = tarfile.TarInfo(f"bin/{name}")
            link.type = tarfile.SYMTYPE
            link.linkname = "busybox"
            tar.addfile(link)
        directory = tarfile.TarInfo("tmp")
        directory.type = tarfile.DIRTYPE
        directory.mode = 0o1777
        tar.addfile(directory)
    return archive.getvalue()


def import_small(lab: Lab, *hosts: int) -> None:
    """Give the engines of hosts the image `SMALL`, whose containers wait until they are stopped."""
    name, _, tag = SMALL.partition(":")
    change = f"CMD {json.dumps(_IDLE)}"
    query = urlencode({"fromSrc": "-", "repo": name, "tag": tag, "changes": change})
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "small.tar"
        file.write_bytes(busybox_archive())
        for host in hosts:
            with file.open("rb") as content:
                call(lab.host(host).engine_socket, "POST", f"/images/create?{query}", content)

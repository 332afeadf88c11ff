"""An image of lego for the hosts of a lab, in the release that the product pins."""

import io
import re
import tarfile
from collections.abc import Iterable
from pathlib import Path

from stack.engine_api.dns_challenge import LEGO_IMAGE
from tools.lab.host import run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.support.small_image import busybox_archive


def import_lego(lab: Lab, hosts: Iterable[int], file: Path) -> None:
    """Give hosts an image that is laid out like the official one; `file` takes its archive."""
    release = LEGO_IMAGE.partition(":v")[2]
    program = tool(f"lego-{release}") / "usr/bin/lego"
    archive = io.BytesIO(busybox_archive())
    with tarfile.open(fileobj=archive, mode="a", dereference=True) as tar:
        tar.add(program, "lego")
        for library in re.findall(r"/\S+", run("ldd", str(program)).stdout):
            tar.add(library)
    file.write_bytes(archive.getvalue())
    for host in hosts:
        lab.enter(host, "docker", "import", str(file), LEGO_IMAGE)

"""The image on which the tests build others."""

import io
import os
import tarfile
from pathlib import Path

from tools.lab.cluster import Cluster
from tools.support.small_image import busybox_archive

BASE = "stackyard/base:1"


def import_base(cluster: Cluster, host: int, directory: Path) -> None:
    """Give one engine `BASE`: small, and with a layer that the cluster has never seen."""
    file, noise = directory / "base.tar", tarfile.TarInfo("noise")
    file.write_bytes(busybox_archive())
    noise.size = 500_000
    with tarfile.open(file, "a") as tar:
        tar.addfile(noise, io.BytesIO(os.urandom(noise.size)))
    idle = """CMD ["sh", "-c", "trap 'exit 0' TERM; sleep 100000 & wait"]"""
    cluster.lab.enter(host, "docker", "import", "--change", idle, str(file), BASE)

"""The real restic, with data and destinations for it."""

import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from stack.engine_api.volume_markers import RECORD_ATTRIBUTE
from tests.support.restic_keys import create_repository
from tools.lab.cluster import wait_for
from tools.lab.programs import tool
from tools.support.certificates import TestAuthority
from tools.support.free_port import free_port

PASSWORD = "a password of some length"


@pytest.fixture(autouse=True)
def restic_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    """Debian's, unless this machine has one."""
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{tool('restic')}/usr/bin")


@pytest.fixture
def data(tmp_path: Path) -> Path:
    directory = tmp_path / "data"
    (directory / "below").mkdir(parents=True)
    (directory / "below/large").write_bytes(os.urandom(3_000_000))
    (directory / "canary").write_text("the canary sings")
    (directory / "hard").hardlink_to(directory / "canary")
    (directory / "link").symlink_to("/etc/hostname")
    os.chown(directory, 70, 70)
    directory.chmod(0o750)
    os.setxattr(directory, RECORD_ATTRIBUTE, b"\0the record of a fill")
    return directory


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", disk], check=True)
    yield disk
    subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.fixture
def bucket(
    request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[tuple[Destination, subprocess.Popen[bytes]]]:
    """A bucket behind HTTPS with a private authority, and its server.

    The parameter is the address in its certificate.
    """
    address = getattr(request, "param", "127.0.0.1")
    tls, port = TestAuthority().fill(tmp_path / "tls", address=address), free_port()
    create_repository(tmp_path / "s3/bucket", PASSWORD)
    command = [
        f"{tool('rclone')}/bin/rclone", "serve", "s3", f"--addr=127.0.0.1:{port}",
        "--auth-key=the-id,the-key", f"--cert={tls}/cert.pem", f"--key={tls}/key.pem",
        "--config=/dev/null", f"{tmp_path}/s3",
    ]  # fmt: skip
    given = {"AWS_ACCESS_KEY_ID": "the-id", "AWS_SECRET_ACCESS_KEY": "the-key"}
    given["CA_CERT"] = (tls / "ca.pem").read_text()

    def listens() -> bool:
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", port))

    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            wait_for("the bucket", listens)
            url = f"s3:https://127.0.0.1:{port}/bucket"
            yield Destination(url=url, password=PASSWORD, credentials=given), server
        finally:
            server.kill()


def snapshot(second: int, line: int = 1) -> OffsiteSnapshot:
    return OffsiteSnapshot(at=Timestamp((1_700_000_000 + second) * SECOND_NS), line=Timestamp(line))

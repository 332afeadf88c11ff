"""Makes the files of volumes for tests, and compares them with their contents."""

import hashlib
import os
import struct
from pathlib import Path

from cluster.features.volumes.node import files as volume_files

MIB = 1024 * 1024


def digest(root: Path) -> tuple[str, dict[str, str]]:
    """Everything that a copy keeps."""
    files = [one for one in root.rglob("*") if not one.is_symlink() and one.is_file()]
    contents = {str(f.relative_to(root)): hashlib.sha1(f.read_bytes()).hexdigest() for f in files}
    return volume_files.digest(root), contents


def access_list(user: int) -> bytes:
    """An ACL with one more user, as the kernel stores it."""
    entries = (
        (1, 7, 2**32 - 1),
        (2, 7, user),
        (4, 5, 2**32 - 1),
        (16, 7, 2**32 - 1),
        (32, 1, 2**32 - 1),
    )
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)


def fill(root: Path) -> None:
    """Make files of all kinds."""
    (root / "d/deep").mkdir(parents=True)
    (root / "d/file").write_text("text")
    os.link(root / "d/file", root / "linked")
    (root / "symbolic").symlink_to("d/file")
    (root / "broken").symlink_to("nowhere")
    os.mkfifo(root / "pipe")
    os.mknod(root / "null", 0o20666, os.makedev(1, 3))
    (root / "new\nline").touch()
    (root / "ümlaut").write_text("x")
    with (root / "sparse").open("wb") as file:
        file.seek(8 * MIB)
        file.write(b"end")
    os.setxattr(root / "d/file", "user.note", b"a\0b")
    os.setxattr(root / "d", "user.note", b"d")
    os.setxattr(root / "linked", "system.posix_acl_access", access_list(77))
    os.chown(root / "d/file", 123, 456)
    (root / "d/file").chmod(0o4751)
    (root / "d/deep").chmod(0o1777)
    os.utime(root / "d/file", ns=(1, 1_500_000_000_123_456_789))
    os.chown(root, 5, 6)
    root.chmod(0o750)
    os.utime(root / "d", ns=(1, 1_400_000_000_000_000_001))

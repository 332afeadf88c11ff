"""Finds the files that contain a text, for tests of secrets that must be on no disk."""

import os
import subprocess
from pathlib import Path


def files_with(directory: Path, *needles: bytes) -> list[Path]:
    """The regular files below a directory that contain one of the needles, which are single lines.

    Links are not followed: those of images lead to the files of this machine. Files that go away
    during the search are left out.
    """
    assert directory.is_dir(), directory
    done = subprocess.run(
        ["grep", "-rlsFZ", "--devices=skip", "--file=-", directory],
        input=b"\n".join(needles),
        stdout=subprocess.PIPE,
        env={**os.environ, "LC_ALL": "C"},
        check=False,
    )
    return [Path(os.fsdecode(name)) for name in done.stdout.split(b"\0") if name]

"""Builds the archive of a release for tests, once for each state of the source."""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
from pathlib import Path

from stack.version import source_version

ROOT = Path(__file__).resolve().parents[2]
_BUILT = ROOT / ".lab/packages/for-tests"


def release_archive(source: str | Path = ROOT) -> Path:
    """Return the archive for this machine of a checkout, or of a commit of this history."""
    place = _BUILT / hashlib.sha256(str(source).encode()).hexdigest()[:16]
    place.mkdir(parents=True, exist_ok=True)
    with (_BUILT / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        folder = place / _state_of(source)
        if not (folder / "SHA256SUMS").exists():  # which is written last
            shutil.rmtree(place)
            command = [ROOT / "scripts/package", "--quick", "--source", source, "--output", folder]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stderr
    (archive,) = folder.glob("*.tar.gz")
    return archive


def _state_of(source: str | Path) -> str:
    files = [ROOT / "scripts/package", *(ROOT / "packaging").rglob("*")]
    digest = hashlib.sha256()
    if (tree := Path(source)).is_dir():
        digest.update(source_version(tree).encode())
        files += [tree / "requirements.lock", *tree.glob("stack/**/*"), *tree.glob("cluster/**/*")]
    for path in sorted(files):
        if path.is_file() and path.suffix != ".pyc":
            digest.update(bytes(path) + path.read_bytes())
    return digest.hexdigest()[:16]

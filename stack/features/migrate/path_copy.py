"""Copies the volume of a project's path back to that path on the server, for `returned_data`.

The path becomes equal to the volume. Files that this replaces or removes are kept beside the path.
"""

import os
import posixpath
import re
import stat
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from stack.engine_api.volume_markers import OUTDATED_FILES, OUTDATED_NOTE, RECORD_FILE
from stack.errors import StackError

_RSYNC: Final = ("rsync", "-aHAXS", "--numeric-ids", "--checksum", "--backup")

_NOT_DELIVERED: Final = (".git", "__pycache__")
"""A volume may lack these although no container has removed them."""


def copy_back(top: Path, local: str, *, is_file: bool, without: Iterable[str]) -> Path | None:
    """Copy the files in a volume's directory `top` to a path, except the paths `without` below it.

    What the path had before keeps its owner and mode, with which Compose has worked.

    Returns:
        The directory with the replaced files, if there are any.

    Raises:
        StackError: the copy is incomplete.
    """
    target = Path(local).resolve()
    target.parent.mkdir(parents=True, exist_ok=True)
    kept = Path(tempfile.mkdtemp(prefix=f"{target.name}.replaced-", dir=target.parent))
    before = {path: path.lstat() for path in (target, *target.rglob("*")) if path.exists()}
    command = [*_RSYNC, f"--backup-dir={kept}"]
    if is_file:
        command += [str(top / posixpath.basename(local)), str(target)]
    else:
        command += [f"--exclude={pattern_for(path.removeprefix(local))}" for path in without]
        command.append(f"--exclude=/{RECORD_FILE}")
        for name in _NOT_DELIVERED:
            command += [f"--filter=protect {name}", f"--filter=protect {name}/**"]
        command += ["--delete", f"{top}/", f"{target}/"]
    run_copy(command, local)
    for path, status in before.items():
        _restore_access(path, status)
    run_copy(["sync", "--file-system", str(target)], local)
    if any(kept.iterdir()):
        around = target.parent.stat()
        os.chown(kept, around.st_uid, around.st_gid)  # or the owner's builds could not read it
        return kept
    kept.rmdir()
    return None


def unmark(local: str) -> None:
    """Undo what the node did to a directory when the data left it, so that it is as it was then.

    `copy_back` then copies only what has changed, and finds the owners and modes of that time.
    """
    directory = Path(local)
    outdated = directory / OUTDATED_FILES
    if outdated.is_dir() and not outdated.is_symlink():
        for entry in list(outdated.iterdir()):
            if not os.path.lexists(directory / entry.name):
                entry.rename(directory / entry.name)
        if not any(outdated.iterdir()):
            outdated.rmdir()
    if (directory / OUTDATED_NOTE).is_file():
        (directory / OUTDATED_NOTE).unlink()


def pattern_for(path: str) -> str:
    """Return the pattern of rsync that matches only this path.

    A backslash escapes only in a pattern that has a wildcard character, and else stands for itself.
    """
    if not re.search(r"[*?[]", path):
        return path
    return re.sub(r"[*?[\\]", r"\\\g<0>", path)


def run_copy(command: list[str], local: str) -> None:
    """Run a program of a copy. It inherits the project's lock, so a later run waits for it."""
    done = subprocess.run(command, capture_output=True, text=True, close_fds=False, check=False)
    if done.returncode:
        reason = done.stderr.strip().partition("\n")[0]
        raise StackError(f"cannot copy the data back to {local}: {reason}")


def _restore_access(path: Path, before: os.stat_result) -> None:
    """Give a file or directory its former owner and mode, unless a link leads there now."""
    if path.resolve() != path or not path.exists():
        return
    if stat.S_IFMT(path.lstat().st_mode) == stat.S_IFMT(before.st_mode):
        os.chown(path, before.st_uid, before.st_gid)
        path.chmod(stat.S_IMODE(before.st_mode) & ~stat.S_ISUID)

"""Warns of mounted scripts that have the line ends of Windows.

The kernel takes the carriage return for a part of the interpreter's name, and then reports "no such
file or directory" although the script exists. `decision` and `deliveries` pass the files of a path.
"""

import posixpath

from stack.engine_api.project_files import Entry, shown_path
from stack.project_files.content import Content
from stack.project_files.layout import Layout, some
from stack.project_files.uses import Use

_REMEDY = "save it with LF line ends; with git, add `* text=auto eol=lf` to .gitattributes"


def say_broken_scripts(layout: Layout, use: Use, content: Content) -> None:
    """Add a warning if scripts in a mounted path cannot run.

    A large directory may hold scripts that nothing runs. So a deployment prints the warning only
    for a script that is mounted by itself, or that the service's command names.
    """
    broken = [entry for entry in content.entries if _is_broken_script(entry)]
    if not broken:
        return
    words = " ".join((*use.service.entrypoint, *use.service.command))
    used = [one for one in broken if not one.path or posixpath.basename(one.path) in words]
    paths = [shown_path(posixpath.join(one.top, one.path).rstrip("/")) for one in used or broken]
    text = f"{some(paths)}: a script with CRLF line ends does not run"
    layout.say("warning", use, text, _REMEDY, harmless=True, in_deploy=bool(used))


def _is_broken_script(entry: Entry) -> bool:
    """Other interpreters than shells accept such a script if it is their argument."""
    if entry.kind != "file" or not entry.content.startswith(b"#!"):
        return False
    first_line = entry.content.partition(b"\n")[0]
    return first_line.endswith(b"\r" if entry.is_executable else b"sh\r")

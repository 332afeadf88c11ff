"""Composes the files that `host_files` installs: units, drop-ins, links and shell completion."""

import os
import re
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cluster.daemon.install.host_files import HostFile
from cluster.daemon.settings.options import Settings, command_arguments
from cluster.errors import FailedPrecondition

PROGRAMS: Final = ("stack", "stackd", "stack-netd")
UNITS: Final = Path("/etc/systemd/system")
COMPLETIONS: Final = {
    "stack.bash": Path("/usr/local/share/bash-completion/completions/stack"),
    "_stack": Path("/usr/local/share/zsh/site-functions/_stack"),
    "stack.fish": Path("/etc/fish/completions/stack.fish"),
}
"""Where the shells look for files of the administrator."""

DROP_INS: Final = {
    "docker.conf": UNITS / "docker.service.d/10-stackyard.conf",
    "needrestart.conf": Path("/etc/needrestart/conf.d/stackyard.conf"),
    "system-slice.conf": UNITS / "system.slice.d/10-stackyard.conf",
}
"""Settings for other programs. needrestart gets its file in any case, as it may come later."""

_FILES: Final = Path(__file__).parent / "files"
_HEAD: Final = (
    "# Written by 'stackd install'. Options: 'stackd install --OPTION'; other settings: 'systemctl"
    " edit {}'."
)
_NETWORK_OPTIONS: Final = {
    "--engine": "--engine",
    "--network-socket": "--socket",
    "--log-level": "--log-level",
}
"""Options of stackd that concern stack-netd too, and their names there."""


def program_directory() -> Path:
    """Return the directory of the programs of this package, such as that of a virtual environment.

    Raises:
        FailedPrecondition: there is none.
    """
    started = Path(sys.argv[0]).resolve().parent  # pipx and uv link to it
    for directory in (started, Path(sysconfig.get_path("scripts"))):
        if all((directory / name).is_file() for name in PROGRAMS):
            return directory
    raise FailedPrecondition(
        f"no {', '.join(PROGRAMS)} in {started}: install the package first, with pip, pipx or uv"
    )


def unit_files(programs: Path, settings: Settings) -> list[HostFile]:
    """Return the units of both daemons; `settings` are the options of `stackd`."""
    return [
        _unit("stack-netd", programs, command_arguments(network_settings(settings))),
        _unit("stackd", programs, command_arguments(settings)),
    ]


def drop_in_files() -> list[HostFile]:
    """Return the settings that make reboots and updates harmless, and protect memory."""
    return [HostFile(path=path, text=_text_of(name)) for name, path in DROP_INS.items()]


def network_settings(settings: Settings) -> Settings:
    """Return the options of stack-netd that fit those of stackd."""
    found = {
        name: settings[option] for option, name in _NETWORK_OPTIONS.items() if option in settings
    }
    if "--state-dir" in settings:
        found["--state-dir"] = tuple(f"{path}/netd" for path in settings["--state-dir"])
    return found


def user_files(programs: Path) -> list[HostFile]:
    """Return links to the programs in a directory of the PATH, and files for completion."""
    directory = link_directory(os.environ.get("PATH", ""))
    links = [HostFile(path=directory / name, target=programs / name) for name in PROGRAMS]
    links.append(HostFile(path=directory / "stackyard", target=programs / "stack"))
    completions = [HostFile(path=path, text=_text_of(name)) for name, path in COMPLETIONS.items()]
    return links + completions


def link_directory(search_path: str) -> Path:
    """Return where links belong: /usr/local/bin, unless sudo does not search it, as on Fedora."""
    searched = search_path.split(":")
    if "/usr/local/bin" not in searched and "/usr/bin" in searched:
        return Path("/usr/bin")
    return Path("/usr/local/bin")


def _unit(name: str, programs: Path, arguments: Sequence[str]) -> HostFile:
    command = " ".join(quoted(word) for word in (str(programs / name), *arguments))
    _, _, text = _text_of(f"{name}.service").partition("\n")
    text = re.sub(r"(?m)^ExecStart=.*$", lambda _: f"ExecStart={command}", text)
    return HostFile(path=UNITS / f"{name}.service", text=f"{_HEAD.format(name)}\n{text}")


def _text_of(name: str) -> str:
    return (_FILES / name).read_text(encoding="utf-8")


def quoted(word: str) -> str:
    """Quote a word of a command for systemd, which replaces specifiers and variables."""
    word = word.replace("%", "%%").replace("$", "$$")
    if re.fullmatch(r"[\w%$@:=,./+-]+", word):
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'

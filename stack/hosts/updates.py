"""Installs the system's updates on a host for `stack.hosts.reboot`, with steps of ``steps.sh``."""

from typing import Final

from stack.engine_api.wording import counted
from stack.hosts.host import ConnectionLost, Host, HostError
from stack.hosts.steps import apt_step, step

_UNCHANGED_ENGINE: Final = "keep"


class Updates:
    """The updates of one host. Each method can be repeated, and raises `HostError` if apt fails."""

    def __init__(self, host: Host, *, allows_new_engine: bool, patience_s: float) -> None:
        """Wait `patience_s` for other programs that use apt."""
        self._host = host
        self._engine = "any" if allows_new_engine else "hold"
        self._patience_s = patience_s

    def download(self) -> None:
        """Download all updates, and say which packages will not get theirs."""
        self._host.say("downloading packages")
        listed = self._apt("download_updates", self._engine)
        self._host.say(f"{counted(len(_named('update', listed)), 'package')} to update")
        if held := _named("held", listed):
            self._host.say(f"held back without --new-engine: {', '.join(held)}")
        if kept := _named("kept", listed):
            self._host.say(f"kept back by apt, so not updated: {', '.join(kept)}")

    def install_beside_containers(self) -> bool:
        """Install all updates but those of the Docker Engine, and return whether it has any."""
        self._host.say("installing packages")
        self._apt("install_updates", _UNCHANGED_ENGINE)
        return bool(_named("update", self._apt("list_updates", self._engine)))

    def install_engine(self) -> None:
        """Install the remaining updates, which may restart all containers."""
        self._host.say("updating the Docker Engine")
        self._apt("install_updates", self._engine)

    def tidy_up(self) -> None:
        """Remove old kernels and apt's downloads. A failure is only reported."""
        try:
            removed = _named("removed", self._apt("remove_leftovers"))
        except HostError as error:
            self._host.say(f"warning: old kernels and downloads stay: {error}")
            return
        if removed:
            self._host.say(f"removed old kernels: {', '.join(removed)}")

    def _apt(self, name: str, *values: str) -> str:
        try:
            return apt_step(self._host, name, *values, patience_s=self._patience_s)
        except ConnectionLost:
            raise
        except HostError:
            for line in step(self._host, "explain_apt_failure").splitlines():
                self._host.say(line)
            raise


def _named(word: str, output: str) -> list[str]:
    """Return the rest of each line of a step's output that begins with a word."""
    lines = (line.partition(" ") for line in output.splitlines())
    return [rest for first, _, rest in lines if first == word]

"""Reads and replaces the installation on the host of a node, for `stack.hosts.upgrade`.

It relies on what ``stackd install`` has recorded, so it does not matter how the package got there.
"""

import json
import shlex
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from stack.engine.endpoint import STACKD_SOCKET
from stack.engine_api.user_chain import CONSENT_VARIABLE
from stack.hosts.host import Host, HostError

_RECORD: Final = """
[ -d /run/systemd/system ] && [ -e /etc/stackyard/install.json ] && [ -e "$1" ] ||
    fail "'stackd install' has not set up systemd services: upgrade or reboot this host by hand"
sed -n 's/^ExecStart=//p' "$1"; cat /etc/stackyard/install.json
"""
_UNIT: Final = "/etc/systemd/system/stackd.service"
_INSTALL_TIMEOUT_S: Final = 600
"""``stackd install`` waits for both services, which may have a large state to load."""

# The script goes on if the connection breaks, as it may have restarted only one of the services.
_INSTALL: Final = """
trap '' HUP PIPE
[ -z "$2" ] || export "$2=yes"
said=$(flock /etc/stackyard "$1/bin/stackd" install 2>&1) || fail "$(echo "$said" |
    sed '/^wrote /d; /^warning: /d; $!{/^  /d}; s/^stackd: //; s/^error: //' | tr -s '\\n ' ' ')"
"""
_ASK: Final = """
export DOCKER_HOST="unix://$2"
[ -z "$3" ] || STACK_UNLOCK_KEY=$3 timeout 60 "$1/stack" cluster unlock >/dev/null 2>&1 || true
timeout 20 "$1/stack" node ls --quiet >/dev/null
"""
_RUNS: Final = """
for name in stack-netd stackd; do
    systemctl is-active --quiet $name || fail "$name does not run"
    systemctl show --property=InvocationID $name
done
"""
# A traceback can end with lines that have no words.
_LAST_LOG_LINE: Final = """
journalctl -q -t stackd -t stack-netd -n 10 -o cat --no-pager | grep '[[:alpha:]]' | tail -n 1 |
    cut -c -300
"""
# The readlink of uutils stops at the first link that it cannot read, such as a kernel thread's.
_REMOVE_OTHERS: Final = """
running=$(for link in /proc/[0-9]*/exe; do readlink "$link" || true; done)
for directory in /opt/stackyard-*; do
    case " $* " in *" $directory "*) continue ;; esac
    [ -e "$directory/release.json" ] && [ -e "$directory/CONTENTS" ] || continue
    echo "$running" | grep -qF "$directory/" || rm -rf "$directory"
done
"""


class Installed(NamedTuple):
    """What a host had before its upgrade: the directory of the programs, and the API's socket."""

    host: Host
    programs: str
    socket: str

    def replace_by(self, directory: str, *, accepts_rules: bool) -> None:
        """Restart both services from the package in `directory`, with the options that they had.

        With `accepts_rules`, the owner's rules in DOCKER-USER may begin to count.

        Raises:
            HostError: the host does not suit that release, or it does not start.
        """
        consent = CONSENT_VARIABLE if accepts_rules else ""
        self.host.run(_INSTALL, directory, consent, timeout_s=_INSTALL_TIMEOUT_S)

    def ask_manager(self, unlock_key: str) -> None:
        """Read the cluster's state through this manager, which is unlocked if there is a key.

        The leader's list of nodes is not enough: it may be several heartbeats old.

        Raises:
            HostError: it does not answer.
        """
        self.host.run(_ASK, self.programs, self.socket, unlock_key)

    def processes(self) -> str:
        """Return a text that changes whenever one of the services starts again.

        Raises:
            HostError: one does not run.
        """
        return self.host.run(_RUNS)

    def last_log_line(self) -> str:
        """Return what the services have logged last, "" if that cannot be read."""
        try:
            return self.host.run(_LAST_LOG_LINE).strip()
        except HostError:
            return ""

    def remove_older_packages(self, directory: str) -> None:
        """Remove unpacked packages, except `directory`, the previous package and those in use."""
        before = str(PurePosixPath(self.programs).parent)
        if before != directory:  # else an earlier run has upgraded it: the previous is unknown
            self.host.run(_REMOVE_OTHERS, directory, before)


def installed_on(host: Host, node_id: str) -> Installed:
    """Read the installation of a host; changes nothing.

    Raises:
        HostError: there is no installation, or the host is not the node `node_id`. That is
            checked because nodes report their own addresses.
    """
    command, _, record = host.run(_RECORD, _UNIT).partition("\n")
    try:
        programs = str(PurePosixPath(shlex.split(command)[0]).parent)
        options = json.loads(record).get("options", {})
        [socket] = options.get("--socket", [STACKD_SOCKET])
        [state] = options.get("--state-dir", ["/var/lib/stackyard"])
        membership = host.run('cat "$1/membership.json" 2>/dev/null || echo {}', str(state))
        found_id = json.loads(membership).get("node_id")
    except ValueError, LookupError, AttributeError, TypeError:
        raise HostError("the record of 'stackd install' is damaged: run it there") from None
    if found_id != node_id:
        raise HostError(f"this host is not node {node_id}")
    return Installed(host, programs, str(socket))

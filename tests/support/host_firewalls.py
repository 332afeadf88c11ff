"""Runs the real ufw and firewalld inside a host of a lab, from unpacked packages.

Their files lie over /usr for one command at a time, and their settings go into the host's own /etc.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator

from tools.lab.cluster import wait_for
from tools.lab.lab import Lab
from tools.lab.programs import tool

# $1 is the directory of the packages. Debian's Python has the modules that they bring.
WITH_PACKAGES = """
mount -t overlay packages -o "lowerdir=$1/usr:/usr" /usr
if [ -d "$1/lib" ]; then mount -t overlay packages -o "lowerdir=$1/lib:/usr/lib" /usr/lib; fi
shift; PATH=/usr/sbin:/usr/bin PYTHONDONTWRITEBYTECODE=1 exec "$@"
"""

BUS = """<busconfig><type>system</type><fork/><pidfile>/run/dbus/pid</pidfile>
<listen>unix:path=/run/dbus/system_bus_socket</listen>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/>
</policy></busconfig>"""

Shell = Callable[[str], str]


@contextlib.contextmanager
def ufw(lab: Lab, host: int, *allowed: str) -> Iterator[Shell]:
    """Have ufw enabled with its defaults and some open ports; yields what runs its commands."""
    shell = _shell("ufw", lab, host)
    shell("cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw")
    shell("chmod 640 /etc/ufw/*.rules; sed -i /^LOGLEVEL/s/=.*/=off/ /etc/ufw/ufw.conf")
    saved = {name: shell(f"{name}-save -t filter") for name in ("iptables", "ip6tables")}
    try:
        shell("".join(f"ufw allow {port}; " for port in allowed) + "ufw --force enable")
        yield shell
    finally:  # "ufw disable" would leave its chains, and open FORWARD
        for name, rules in saved.items():
            shell(f"{name}-restore <<'END'\n{rules}\nEND")
        restart_engine(lab, host)  # the saved rules lack those of networks that it has made since


@contextlib.contextmanager
def firewalld(lab: Lab, host: int, *allowed: str) -> Iterator[Shell]:
    """As `ufw`, with firewalld and a message bus for it.

    It removes the engine's rules when it starts and ends; `restart_engine` brings them back.
    """
    shell = _shell("firewalld", lab, host)
    quiet = "</dev/null >/run/firewalld.log 2>&1"
    shell(
        f"rm -f /etc/firewalld/zones/*; mkdir -p /run/dbus; cat >/run/bus.conf <<'END'\n{BUS}\nEND"
    )
    shell(f"dbus-daemon --config-file /run/bus.conf {quiet}")
    shell(f"setsid firewalld --nofork --log-target console {quiet} & echo $! >/run/firewall.pid")
    try:
        wait_for("firewalld to run", lambda: shell("firewall-cmd --state"))
        ports = " ".join(f"--add-port {port}" for port in allowed)
        shell(f"firewall-cmd --permanent {ports}; firewall-cmd --reload")
        yield shell
    finally:
        shell("kill $(cat /run/firewall.pid)")
        wait_for("its rules to go", lambda: "firewalld" not in shell("nft list tables"))
        shell("kill $(cat /run/dbus/pid)")
        wait_for("the bus to end", lambda: "pid" not in shell("ls /run/dbus"))
        restart_engine(lab, host)


def restart_engine(lab: Lab, host: int) -> None:
    """Stop a host's engine and start it again."""
    lab.kill_engine(host, signal.SIGTERM)
    lab.start_engine(host)


def _shell(name: str, lab: Lab, host: int) -> Shell:
    directory = tool(name)
    entering = ("unshare", "--mount", "sh", "-ec", WITH_PACKAGES, "sh", str(directory), "sh", "-ec")
    lab.enter(host, "cp", "-r", f"{directory}/etc/.", "/etc")
    return lambda script: lab.enter(host, *entering, script).stdout

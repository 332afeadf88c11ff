"""The steps that boot the hosts, install Stackyard on them, and remove it from the real server."""

from typing import Final

from tools.lab.real_server import PATIENCE_S
from tools.lab.server_disk import Extras
from tools.server.site import PEER, Site, expect
from tools.support.packages import release_archive

_SETTINGS: Final = {
    "stat -fc %T /sys/fs/cgroup": "cgroup2fs",
    "cat /sys/module/apparmor/parameters/enabled": "Y",
    "cd /proc/sys/fs; cat protected_fifos protected_*links protected_regular": "1 1 1 2",
    "systemctl is-active systemd-udevd systemd-networkd systemd-resolved": "active active active",
}
_DOCKER_AND_UFW: Final = Extras(
    packages=("docker.io", "docker-cli", "nftables", "rsync", "restic", "ufw")
)
_HOLD_APT_LOCK: Final = """
systemd-run -q --unit updates --service-type notify -p NotifyAccess=all python3 -c '
import fcntl, os, signal
lock = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
os.system("systemd-notify --ready")
signal.pause()'
"""
_SLOW_HEARTBEAT: Final = (
    "docker -H unix:///run/stackyard/stackd.sock swarm update --dispatcher-heartbeat 20s"
)
"""While it starts containers, an emulated server can be silent for longer than the default allows."""
_STATE: Final = r"""
{ nft list tables; iptables-save; ip6tables-save; } 2>/dev/null | sed '/^#/d; s/ \[.*//; s/^/rule /'
ip -o link | awk '{ print "link", $2 }'
ip netns | sed 's/^/namespace /'
{ ip -4 route; ip rule; sysctl net.ipv4.ip_forward; } | sed 's/^/routing /'
dpkg-query -W -f 'package ${Package} ${Status}\n'
docker network ls --format 'network {{.Name}}' 2>/dev/null || true
ps -eo comm= | grep -E 'stack|docker|containerd|wireguard' | sed 's/^/process /'
{
    find /opt /usr/local /etc/sudoers.d /etc/systemd/system /etc/sysctl.d
    find /etc /run /var/lib /var/tmp /tmp /root /home -maxdepth 4 -iname '*stack*'
} | sed 's/^/file /'
"""


def boot_bare(site: Site) -> None:
    """Boot a server that has no Docker Engine."""
    _boot(site, Extras())


def boot_with_docker(site: Site) -> None:
    """Boot a server that has Docker, and whose ufw admits only SSH and the shop."""
    _boot(site, _DOCKER_AND_UFW)
    site.server.run("ufw allow 22/tcp; ufw allow 8081:8082/tcp; ufw --force enable")


def stock_settings(site: Site) -> None:
    """Check that the server has the settings which the lab's other hosts lack."""
    print(site.server.run("uname -srv"), end="")
    for command, wanted in _SETTINGS.items():
        expect(command, site.server.run(command).split(), wanted.split())


def join(site: Site) -> None:
    """Add the server as a worker, while another program has the lock of apt."""

    def end_updates(line: str) -> None:
        if "waiting for another program" in line:
            site.server.run("systemctl stop updates")

    _record_state(site)
    site.type(f"{_node_add()} root@h1")
    site.hosts.run(PEER, _SLOW_HEARTBEAT)
    site.server.run(_HOLD_APT_LOCK)
    try:
        site.type(f"{_node_add()} cloud@h2", on_line=end_updates)
    finally:
        site.server.run("systemctl stop updates", check=False)
    print(site.server.run("dockerd --version; command -v restic"), end="")


def create_cluster(site: Site) -> None:
    """Make a cluster whose only manager is the server."""
    _record_state(site)
    site.type(f"{_node_add()} root@h2 root@h1")
    site.server.run(_SLOW_HEARTBEAT)
    expect("the server's role", site.query("stack node inspect h2")[0]["Spec"]["Role"], "manager")


def uninstall(site: Site) -> None:
    """Uninstall both nodes; the server must be as it was before the installation."""
    site.type(f"stack node uninstall --yes --volumes delete --timeout {PATIENCE_S} h1 h2")
    before = set((site.hosts.home / "server-state").read_text().splitlines())
    after = set(site.server.run(_STATE).splitlines())
    expect("left behind, and missing", (sorted(after - before), sorted(before - after)), ([], []))


def _boot(site: Site, extras: Extras) -> None:
    site.server.create(extras)
    site.directory.mkdir(exist_ok=True)
    site.hosts.up(PEER)
    site.hosts.start_engine(PEER, "20.10")
    site.server.boot()


def _record_state(site: Site) -> None:
    (site.hosts.home / "server-state").write_text(site.server.run(_STATE))


def _node_add() -> str:
    # Unlike the package that the client builds, that of a release comes with its byte code.
    return f"stack node add --timeout {PATIENCE_S} --package {release_archive()}"

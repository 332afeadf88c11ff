"""The updates of `stack node reboot`, with the real apt and dpkg in private namespaces."""

import platform
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.hosts.destination import THIS_HOST
from stack.hosts.host import Host, HostError
from stack.hosts.updates import Updates
from tools.lab.updates import publishing

EMPTY_SYSTEM = """
for top in /etc/apt /var/lib/dpkg /var/lib/apt /var/cache/apt /var/log /run /root; do
    mount -t tmpfs tmpfs $top
done
mkdir -p /etc/apt/apt.conf.d /etc/apt/preferences.d /var/lib/dpkg/info /var/lib/dpkg/updates
mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial /var/log/apt
touch /var/lib/dpkg/status
echo 'APT::Sandbox::User "root";' >/etc/apt/apt.conf.d/lab
echo ready; read -r _
"""


class Server:
    """A host that has no packages at first; `said` has the lines for the user."""

    def __init__(self, directory: Path, pid: int) -> None:
        self.said: list[str] = []
        self.host = Host(THIS_HOST, directory, lambda _, text: self.said.append(text))
        self.host._sudo = f"nsenter --target={pid} --mount --net"
        self.updates = Updates(self.host, allows_new_engine=False, patience_s=1)

    def install(self, name: str, version: str = "1") -> None:
        self.offer(name, version)
        self.host.run(f"dpkg --install /root/updates/{name}_{version}.deb")

    def offer(self, name: str, version: str, script: str = "") -> None:
        self.host.run(publishing(name, version, script))

    def packages(self) -> set[str]:
        return set(self.host.run("dpkg-query -W -f '${Package}=${Version} '").split())


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    command = ["unshare", "--mount", "--net", "sh", "-ec", EMPTY_SYSTEM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        yield Server(tmp_path, holder.pid)


def test_the_engine_is_updated_last_and_what_is_not_updated_is_named(server: Server) -> None:
    for name in ("tool", "pinned", "docker-ce"):
        server.install(name)
        server.offer(name, "1.1")
    server.offer("docker-ce", "2")
    server.host.run("apt-mark hold pinned")
    server.updates.download()
    assert server.said[1:] == [
        "2 packages to update",
        "held back without --new-engine: docker-ce 2",
        "kept back by apt, so not updated: pinned",
    ]
    assert server.updates.install_beside_containers()
    assert server.packages() == {"tool=1.1", "pinned=1", "docker-ce=1"}
    server.updates.install_engine()
    assert server.packages() == {"tool=1.1", "pinned=1", "docker-ce=1.1"}
    assert not server.updates.install_beside_containers()


def test_a_failing_package_gives_its_reason_in_each_run(server: Server) -> None:
    server.install("grub-pc")
    server.offer("grub-pc", "2", "echo /dev/vda does not exist >&2; exit 1")
    for _ in range(2):  # the second run finds the package unconfigured
        server.said.clear()
        server.updates.download()
        with pytest.raises(HostError, match="grub-pc package post-installation script"):
            server.updates.install_beside_containers()
        assert "apt: /dev/vda does not exist" in server.said
        log = server.said[-1].split()[-1]
        assert "Setting up grub-pc" in server.host.run(f"cat {log}")


def test_only_unneeded_kernels_and_the_downloads_are_removed(server: Server) -> None:
    old = "linux-image-1.0.0-1-amd64"
    kept = {f"linux-image-{platform.release().lower()}", "linux-image-99.0.0-1-amd64", "library"}
    for name in (old, *kept):
        server.install(name, "2" if "99" in name else "1")
        server.host.run(f"apt-mark auto {name}")
    server.install("linux-image-1.0.0-2-amd64")  # the owner has asked for this one
    server.host.run("""echo 'APT::NeverAutoRemove { "-99"; };' >/etc/apt/apt.conf.d/newest""")
    server.host.run("touch /var/cache/apt/archives/old.deb")
    before = server.packages()
    server.updates.tidy_up()
    assert server.said == [f"removed old kernels: {old}"]
    assert before - server.packages() == {f"{old}=1"}
    assert server.host.run("find /var/cache/apt -name '*.deb'") == ""

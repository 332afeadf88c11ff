"""Hosts of a lab as a provider hands them over: systemd, sshd and apt, but no Docker Engine.

Each sees this machine's files below a layer of its own, as in `systemd_host`, and installs from a
directory of Debian's packages. With `system="debian-13"` they see a fresh installation of that release
instead, which has no Python either. A laptop on the same switch logs in to h1, h2, … as `root`, as `admin`
(sudo with `PASSWORD`), as `cloud` (sudo without one) and as `guest` (no right to sudo).
`Lab.link`, `Lab.poweroff` and `Lab.down` work on them; `SshHosts.boot` gives the power back.
A host that reboots starts again by itself, and each start has a boot ID of its own.
"""

import fcntl
import hashlib
import json
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Collection, Mapping
from pathlib import Path

from tools.lab.docker_release import fetch_client, is_of_machine, release_directory
from tools.lab.host import (
    NETNS,
    ROOT,
    Host,
    LabError,
    environment,
    in_parallel,
    inner_pid,
    members,
    remember,
    run,
    running,
    tail,
)
from tools.lab.lab import START_LIMIT_S, Lab
from tools.lab.systemd_host import BOOT, MASKED, control_groups, joining

PASSWORD = "correct horse's $taple"
REPOSITORY = ROOT / ".lab/tools/apt-repository"
SYSTEMS = ("debian-13",)
"""What hosts can run in place of this machine's system; `scripts/fetch-test-tools` installs them."""
_LAPTOP = 99
_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# Runs before systemd. The machine's own services, sources of packages and keys are taken out.
_PREPARE = r"""
export DEBIAN_FRONTEND=noninteractive {path}
hostname {name}
mount -t tmpfs tmpfs /var/log
cat /proc/sys/kernel/random/uuid >/run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id
echo 0 >/proc/sys/net/ipv4/ip_forward
[ ! -e /etc/lab-host ] || exit 0
rm -f /root/.bashrc /root/.profile  # each command through ssh would run the machine's
rm -f /etc/hosts /etc/resolv.conf /etc/hostname /etc/machine-id /usr/sbin/policy-rc.d
echo {name} >/etc/hostname
echo "127.0.0.1 localhost {name}" >/etc/hosts
echo "nameserver {name_server}" >/etc/resolv.conf
systemd-machine-id-setup
rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/* /etc/ssh/ssh_host_*
echo "deb [trusted=yes] file:{repository} ./" >/etc/apt/sources.list
echo 'APT::Sandbox::User "root";' >/etc/apt/apt.conf.d/lab
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/lab
rm -f /var/lib/man-db/auto-update /etc/apt/apt.conf.d/*packagekit /etc/apt/apt.conf.d/*appstream
if command -v nft; then cp "$(command -v nft)" /lab-nft; fi
if {is_bare}; then
    dpkg --purge --force-depends docker.io containerd runc tini nftables rsync wireguard-go restic
    groupdel docker || true
fi
rm -rf /etc/systemd/system/*.wants /etc/docker /opt/containerd /var/lib/containerd
command -v sudo || dpkg --install {repository}/sudo_*.deb
for user in admin cloud guest; do useradd -m -s /bin/bash -p '*' $user; done
usermod -p '*' root
printf '%s:%s\n' admin {password} guest {password} | chpasswd -c SHA512
printf 'admin ALL=(ALL) ALL\ncloud ALL=(ALL) NOPASSWD: ALL\n' >/etc/sudoers.d/lab
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
echo {key} >/etc/ssh/lab_keys
echo 'Authorized use only' >/etc/issue.net
printf '%s\n' 'AuthorizedKeysFile /etc/ssh/lab_keys' 'StrictModes no' 'Banner /etc/issue.net' \
    'PasswordAuthentication no' 'KbdInteractiveAuthentication no' >/etc/ssh/sshd_config
systemctl enable ssh.service
touch /etc/lab-host
"""

# Runs a host, and then the command $0 if the host has rebooted. The kernel reports the reboot of a
# namespace as the end of its process 1 by SIGHUP.
_FIRMWARE = '"$@"; [ $? != 129 ] || eval "$0"'

# Puts another release of Docker in place of the machine's, with the containerd image store. That
# store cannot lie on a host's root, which is an overlay itself.
_OTHER_ENGINE = r"""
ln -sf {release}/usr/sbin/* /usr/sbin/
ln -sf {release}/usr/bin/containerd* /usr/bin/
mkdir -p /etc/docker /etc/containerd
echo '{{"features": {{"containerd-snapshotter": true}}}}' >/etc/docker/daemon.json
printf '%s\n' 'version = 2' 'root = "/var/lib/docker/image-store"' \
    'disabled_plugins = ["io.containerd.grpc.v1.cri"]' >/etc/containerd/config.toml
"""

_STATE = r"""
/lab-nft -s list ruleset | sed 's/^/rule /'
ip -o link | awk '{ sub(/@.*/, "", $2); print "link", $2 }'
ip netns | sed 's/^/namespace /'
{ ip route show table all; ip rule; } | sed 's/^/route /'
sysctl net 2>/dev/null | grep -v nf_conntrack_count | sed 's/^/sysctl /'
dpkg-query -W -f 'package ${Package} ${Status}\n'
findmnt -rno TARGET | sed 's/^/mount /'
systemctl list-units --plain --no-legend --state=running,listening,failed | awk '{ print "unit", $1 }'
find /run /var/lib/docker -mindepth 1 -maxdepth 1 ! -name adduser ! -name sudo ! -name '*.lock' | sed 's/^/file /'
"""
_OF_THE_SYSTEM = re.compile(
    r"var/(cache|lib/(apt|dpkg|systemd|sudo))(/.*)?|etc/(ld\.so\.cache|g?shadow-|group-)"
    r"|home/\w+/\.sudo_as_admin_successful"
)
"""What apt, dpkg, systemd and sudo keep for themselves."""


class SshHosts:
    """The hosts of a lab that have nothing but sshd, and the laptop."""

    def __init__(self, lab: Lab, *, with_engine: Collection[int] = (), system: str = "") -> None:
        """Take hold of them; they may be up already.

        The hosts in `with_engine` keep this machine's Docker Engine, not started, and its other
        programs. That saves removing and installing them where a test is not about that.
        Hosts with one of the `SYSTEMS` have no engine, and `state` does not work for them.
        """
        self.lab = lab
        self._with_engine = with_engine
        self._system = system
        self.laptop = lab.host(_LAPTOP)
        self.home = self.laptop.directory
        """Of the laptop's user: `.ssh/config` and `.ssh/known_hosts` are there."""

    def up(self, count: int) -> None:
        """Bring the laptop and hosts h1..h`count` up, and wait for their sshd."""
        run(str(ROOT / "scripts/fetch-test-tools"), self._system or REPOSITORY.name, timeout_s=1800)
        fetch_client()
        self.home.mkdir(parents=True, exist_ok=True)
        (self.lab.state / "lab.json").write_text(json.dumps({"subnet": str(self.lab.subnet)}))
        self.lab.switch.up()
        if not (NETNS / self.laptop.label).exists():
            self.lab.switch.plug_in(self.laptop)
            self._set_up_laptop()
        in_parallel(self.boot, [self.lab.host(index) for index in range(1, count + 1)])

    def has(self, which: int | str) -> bool:
        """Whether a host of the lab is one of these."""
        return (self.lab.host(which).directory / "upper").exists()

    def boot(self, host: Host) -> None:
        """Give a host power and cable; its files are as they were."""
        if running(host, "init"):
            return
        for name in ("root", "upper", "work", "docker"):
            (host.directory / name).mkdir(parents=True, exist_ok=True)
        self.lab.switch.plug_in(host)
        files = REPOSITORY.with_name(self._system).resolve() if self._system else Path("/")
        prepare = _PREPARE.format(
            path=_PATH,
            name=host.name,
            is_bare="false" if host.index in self._with_engine else "true",
            name_server=self.lab.switch.name_server,
            repository="/apt-repository" if self._system else REPOSITORY.resolve(),
            password=shlex.quote(PASSWORD),
            key=shlex.quote((self.home / ".ssh/key.pub").read_text().strip()),
        )
        spaces = "--mount --pid --uts --ipc --fork --kill-child --propagation=private"
        again = [sys.executable, "-m", "tools.lab.ssh_hosts"]
        again += [str(self.lab.state), host.name, self._system]
        with host.log("init").open("w") as log:
            subprocess.run(
                ["setsid", "--fork", "sh", "-c", _FIRMWARE, shlex.join(again),
                 "nsenter", f"--net={NETNS / host.label}",
                 "unshare", *spaces.split(), "sh", "-c", joining(control_groups(host.label)), "sh",
                 BOOT, "sh", str(host.directory), MASKED.replace(" ssh.service", ""), prepare,
                 str(files)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment(), check=True,
                cwd=ROOT,
            )  # fmt: skip
        deadline = time.monotonic() + START_LIMIT_S
        while time.monotonic() < deadline:
            for pid in members(host):
                if inner_pid(pid) == 1 and Path(f"/proc/{pid}/root/run/sshd.pid").exists():
                    remember(host, "init", pid)
                    return
            time.sleep(0.1)
        raise LabError(f"{host.name} did not boot: {tail(host.log('init'))}")

    def finish_reboot(self, which: int | str) -> None:
        """Start a host that has shut down for a reboot, unless the lab was taken down meanwhile."""
        host = self.lab.host(which)
        with (self.lab.state / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # as `Lab.down` does
            self.lab.poweroff(which)
            if self.has(which):
                self.boot(host)

    def argv_in(self, which: int | str, *command: str) -> list[str]:
        """The command line that runs something on a host as root, also without its cable."""
        pid = running(self.lab.host(which), "init")
        if not pid:
            raise LabError(f"{self.lab.host(which).name} is not powered on")
        return ["nsenter", f"--target={pid}", "--all", "env", "-i", "HOME=/root", _PATH, *command]

    def run(self, which: int | str, script: str, *, check: bool = True) -> str:
        """Run a script of sh on a host, and return its output."""
        return run(*self.argv_in(which, "sh", "-ec", script), check=check, timeout_s=600).stdout

    def install(self, which: int | str, *packages: str) -> None:
        """Install packages of the repository on a host: docker.io, ufw, firewalld, …."""
        apt = "DEBIAN_FRONTEND=noninteractive apt-get -qq"
        self.run(which, f"{apt} update; {apt} install --no-install-recommends {' '.join(packages)}")

    def start_engine(self, which: int | str, release: str) -> None:
        """Enable the Docker Engine of a host in `with_engine` for the first time, in a release."""
        if not is_of_machine(release):
            self.run(which, _OTHER_ENGINE.format(release=release_directory(release).resolve()))
        self.run(which, "systemctl -q enable --now docker")

    def path_in(self, which: int | str, path: str) -> Path:
        """Where the machine finds a file of a host; its stackd's socket too."""
        return Path(f"/proc/{running(self.lab.host(which), 'init')}/root{path}")

    def state(self, which: int | str) -> set[str]:
        """A line for each file that a host has written, and each rule, link, sysctl and so on."""
        lines = set(self.run(which, _STATE).splitlines())
        layer = self.lab.host(which).directory / "upper"
        for path in layer.rglob("*"):
            name = path.relative_to(layer)
            if path.is_char_device() or _OF_THE_SYSTEM.fullmatch(str(name)):  # a deleted file
                continue
            if (content := _content(path)) != _content("/" / name):
                lines.add(f"file /{name} {content}")
        return lines

    def argv_on_laptop(self, *command: str) -> list[str]:
        """The command line that runs something on the laptop, which has no engine and no stackd."""
        script = 'mount -t tmpfs tmpfs /run; PATH=$HOME/bin:$PATH; exec "$@"'
        return [
            *("nsenter", f"--net={NETNS / self.laptop.label}", "unshare", "--mount"),
            *("env", f"HOME={self.home}", "sh", "-ec", script, "sh", *command),
        ]

    def on_laptop(
        self, *command: str, variables: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on the laptop, and catch what it prints."""
        env = {**environment(), **(variables or {})}
        return run(*self.argv_on_laptop(*command), check=False, timeout_s=900, env=env)

    def _set_up_laptop(self) -> None:
        directory = self.home / ".ssh"
        directory.mkdir(mode=0o700)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(directory / "key"))
        names = [f"Host h{n}\n  HostName {self.lab.host(n).address}" for n in range(1, 10)]
        lines = (
            f"IdentityFile {directory / 'key'}",
            "IdentitiesOnly yes",
            "IdentityAgent none",
            f"UserKnownHostsFile {directory / 'known_hosts'}",
            "KexAlgorithms curve25519-sha256",  # the default takes ten times as long
            # Processors have instructions for the first cipher. Emulated servers offer the second.
            "Ciphers aes128-gcm@openssh.com,chacha20-poly1305@openssh.com",
            *names,
        )
        (directory / "config").write_text("\n".join([*lines, ""]))
        (self.home / "bin").mkdir()
        client = self.home / "bin/ssh"  # ssh takes the home from /etc/passwd
        client.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F "{directory / "config"}" "$@"\n')
        client.chmod(0o755)


def _content(path: Path) -> str:
    if path.is_symlink():
        return f"-> {path.readlink()}"
    if path.is_file():
        return hashlib.sha256(path.read_bytes()).hexdigest()[:12]
    return "directory" if path.exists() else "missing"


if __name__ == "__main__":  # for `_FIRMWARE`
    state, name, system = sys.argv[1:]
    SshHosts(Lab(state=Path(state)), system=system).finish_reboot(name)

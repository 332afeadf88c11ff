"""A host whose process 1 is systemd, with a real Docker Engine as its service.

It has namespaces and control groups of its own, and sees this machine's files below a layer that
takes its changes. The lab's hosts have no systemd, as most tests need none.
"""

import hashlib
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path
from types import TracebackType
from typing import Self

from tools.lab.host import CGROUPS, DOCKER_CLIENT, ROOT, LabError, environment

SYSTEMD = Path("/lib/systemd/systemd")
START_TIMEOUT_S = 120

MASKED = """
apparmor.service console-getty.service cron.service e2scrub_reap.service networking.service ssh.service
systemd-binfmt.service systemd-logind.service systemd-modules-load.service systemd-networkd.service
systemd-pstore.service systemd-random-seed.service systemd-remount-fs.service systemd-resolved.service
systemd-sysctl.service systemd-sysusers.service systemd-timesyncd.service
systemd-tmpfiles-setup-dev.service systemd-tmpfiles-setup.service systemd-udev-trigger.service
systemd-udevd.service systemd-udevd-control.socket systemd-udevd-kernel.socket
dev-hugepages.mount dev-mqueue.mount proc-sys-fs-binfmt_misc.automount sys-fs-fuse-connections.mount
sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount tmp.mount
"""
"""Units that would change the machine's kernel, or find nothing here to do."""

OWN_NETWORK = """
hostname host1
ip link set lo up
ip link add eth0 type veth peer name eth9
ip address add 10.0.0.1/24 dev eth0
ip link set eth9 up
ip link set eth0 up
"""

# An overlay of / leaves out other mounts, which in a container are the checkout and the temporary
# directories. So each of those gets a layer too. The client is that of the tests, on any machine.
_OF_THIS_MACHINE = f"""
for place in /tmp /var/tmp {shlex.quote(str(ROOT))}; do
    [ "$(findmnt -fno TARGET --target "$place")" != / ] || continue
    layer=$1/work/layers$place
    mkdir -p "$layer/upper" "$layer/work" "$root$place"
    chmod --reference="$place" "$layer/upper"
    mount -t overlay overlay -o "lowerdir=$place,upperdir=$layer/upper,workdir=$layer/work" "$root$place"
done
client={shlex.quote(str(DOCKER_CLIENT))}
if [ -e "$client" ]; then ln -sf "$client" "$root/usr/local/bin/docker"; fi
"""

# $1 directory, $2 units to mask, $3 a script that runs on the host before systemd,
# $4 the system whose files the host has; by default this machine's.
# Control groups are either one hierarchy or one for each controller. Debian 13's systemd accepts
# the latter only when it is told to.
BOOT = rf"""
set -eu
root=$1/root
mkdir -p "$1/work/root"
mount -t overlay overlay -o "lowerdir=${{4:-/}},upperdir=$1/upper,workdir=$1/work/root" "$root"
if [ "${{4:-/}}" = / ]; then {_OF_THIS_MACHINE} fi
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
groups=$root/sys/fs/cgroup
old_groups=
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mount -t cgroup2 cgroup "$groups"
else
    old_groups=SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
    mount -t tmpfs -o mode=755 tmpfs "$groups"
    for place in /sys/fs/cgroup/*/cgroup.procs; do
        name=$(basename "$(dirname "$place")")
        options=$name
        if [ "$name" = unified ]; then continue; fi
        if [ "$name" = systemd ]; then options=none,name=systemd; fi
        mkdir "$groups/$name"
        mount -t cgroup -o "$options" cgroup "$groups/$name"
    done
fi
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for name in null zero full random urandom tty kmsg; do
    touch "$root/dev/$name"
    mount --bind "/dev/$name" "$root/dev/$name"
done
mkdir "$root/dev/pts" "$root/dev/shm" "$root/dev/net"
touch "$root/dev/net/tun"
mount --bind /dev/net/tun "$root/dev/net/tun"
mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mkdir -p "$root/var/lib/docker"
mount --bind "$1/docker" "$root/var/lib/docker"
if [ -e "$1/disk.img" ]; then  # of tools.lab.disk
    mkdir -p "$root$1/disk" "$root/var/lib/stackyard"
    mount -o loop "$1/disk.img" "$root$1/disk"
    mount --bind "$root$1/disk/data" "$root/var/lib/docker"
    mount --bind "$root$1/disk/stackd" "$root/var/lib/stackyard"
fi
for unit in $2; do ln -sf /dev/null "$root/etc/systemd/system/$unit"; done
: >"$root/etc/fstab"
mkdir "$root/run/old"
cd "$root"
pivot_root . run/old
umount -l /run/old
sh -ec "$3"
exec env -i container=lxc PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --system --unit=multi-user.target --log-target=null --show-status=0 $old_groups
"""


class SystemdHost:
    """The host, from its start to its end."""

    def __init__(self, directory: Path) -> None:
        """Keep its files in `directory`, which is on a disk."""
        self._directory = directory
        digest = hashlib.sha256(os.fsencode(directory.resolve())).hexdigest()[:8]
        self._groups = control_groups(f"sy-{digest}-systemd")
        self._pid = 0

    def __enter__(self) -> Self:
        """Start systemd, and wait until the engine answers."""
        for name in ("root", "upper", "work", "docker"):
            (self._directory / name).mkdir()
        spaces = "--mount --pid --uts --ipc --net --fork --kill-child --propagation=private"
        script = joining(self._groups)
        with (self._directory / "log").open("w") as log:
            self._starter = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL",  # it ends with the tests, even if they are killed
                 "unshare", *spaces.split(), "sh", "-c", script, "sh",
                 f"set -e{OWN_NETWORK}{BOOT}", "sh", str(self._directory), MASKED, ""],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment(),
            )  # fmt: skip
        deadline = time.monotonic() + START_TIMEOUT_S
        while self.run("docker", "version", check=False).returncode:
            if time.monotonic() > deadline or self._starter.poll() is not None:
                said = (self._directory / "log").read_text()
                self.__exit__(None, None, None)
                raise RuntimeError(f"systemd or the Docker Engine did not start: {said}")
            time.sleep(0.2)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """End all of its processes, and remove its files."""
        self._starter.kill()  # with --kill-child, and the end of process 1 ends all others
        self._starter.wait()
        deadline = time.monotonic() + 30
        for group in self._groups:
            while group.exists() and time.monotonic() < deadline:
                for directory, _, _ in os.walk(group, topdown=False):
                    try:
                        Path(directory).rmdir()
                    except OSError:  # busy until the kernel is done with its last process
                        time.sleep(0.01)
        for name in ("root", "upper", "work", "docker"):
            shutil.rmtree(self._directory / name, ignore_errors=True)

    def run(self, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command on the host, as root with the variables that sudo leaves."""
        done = subprocess.run(
            ["nsenter", f"--target={self._process_1()}", "--all", "env", "-i", "HOME=/root",
             "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", *command],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=200,
        )  # fmt: skip
        if check and done.returncode:
            raise LabError(f"{' '.join(command)}: {done.stdout}{done.stderr}")
        return done

    def _process_1(self) -> int:
        children = Path(f"/proc/{self._starter.pid}/task/{self._starter.pid}/children")
        return int((children.read_text().split() or ["0"])[0])


def control_groups(name: str) -> list[Path]:
    """The control groups of a host, one in each hierarchy."""
    return [
        top / name
        for top in (CGROUPS, *CGROUPS.glob("*"))
        if (top / "cgroup.procs").exists() and (top == CGROUPS or not _is_unified())
    ]


def joining(groups: list[Path]) -> str:
    """Make control groups; return the script that joins them, and runs its arguments in sh."""
    for group in groups:
        group.mkdir(exist_ok=True)
        for name in ("cpuset.cpus", "cpuset.mems"):  # empty at first in a hierarchy of its own
            if (group / name).exists() and not _is_unified():
                (group / name).write_text((group.parent / name).read_text())
    # Process 1 joins the groups by itself: the one that starts it has to stay outside, as a group
    # with processes of its own can hand no controllers down.
    joins = "".join(f"echo 0 >{group}/cgroup.procs; " for group in groups)
    return f'set -e; {joins}exec unshare --cgroup sh -c "$@"'


def _is_unified() -> bool:
    return (CGROUPS / "cgroup.controllers").exists()

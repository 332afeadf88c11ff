"""Makes the disk of a server of `real_server`, from the Debian 13 of `scripts/fetch-test-tools`.

The server is set up on this machine's processor, as the emulated one is many times slower.
"""

import shlex
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tools.lab.host import ROOT, Host, LabError, run
from tools.lab.switch import SUBNET6, Switch

SYSTEM: Final = ROOT / ".lab/tools/debian-13-server"


@dataclass(frozen=True, kw_only=True)
class Extras:
    """What a server has at its first boot, beyond what a provider installs."""

    packages: Sequence[str] = ()
    """These must be in the system's /apt-repository."""
    files: Path | None = None
    """A directory that is laid over the root directory."""
    script: str = ""
    """It runs in the server's files, without systemd and without a network."""


_SET_UP: Final = r"""
export DEBIAN_FRONTEND=noninteractive PATH=/usr/sbin:/usr/bin HOME=/root
echo {host.name} >/etc/hostname
echo "127.0.0.1 localhost {host.name}" >/etc/hosts
echo "/dev/vda / ext4 defaults 0 1" >/etc/fstab
systemd-id128 new >/etc/machine-id
rm -f /var/lib/dbus/machine-id /etc/ssh/ssh_host_*
printf '%s\n' [Match] 'Name=en*' [Network] Address={address4} Address={address6} \
    Gateway={switch} DNS={switch} >/etc/systemd/network/lab.network
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
useradd -m -s /bin/bash -p '*' cloud
echo 'cloud ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/lab
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
echo {key} >/etc/ssh/lab_keys
echo 'AuthorizedKeysFile /etc/ssh/lab_keys' >/etc/ssh/sshd_config.d/lab.conf
echo 'Ciphers chacha20-poly1305@openssh.com' >>/etc/ssh/sshd_config.d/lab.conf
systemctl -q enable systemd-networkd systemd-resolved
systemctl -q mask getty.target timers.target e2scrub_reap.service
apt-get -qq update
apt-get -qq install --no-install-recommends {packages}
{script}
rm /usr/sbin/policy-rc.d
ldconfig
journalctl --update-catalog
/usr/lib/systemd/systemd-update-done
"""

# $1 a scratch directory, $2 the layers, $3 the script that sets the server up, $4 the disk.
_BUILD: Final = r"""
cd "$1"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$2,upperdir=upper,workdir=work" root
unshare --mount --net --uts --ipc --pid --fork --root=root --mount-proc env -i sh -ec "$3"
mkfs.ext4 -q -F -E lazy_itable_init=0 -d root disk 20G
mv disk "$4"
"""


def disk_file(host: Host) -> Path:
    """Return where the disk of a server is; other kinds of hosts have no such file."""
    return host.directory / "server.img"


def make_server_disk(host: Host, switch: Switch, public_key: str, extras: Extras) -> None:
    """Write a server's disk, on which `root` and `cloud` can log in with a key."""
    set_up = _SET_UP.format(
        host=host,
        address4=f"{host.address4}/{switch.subnet.prefixlen}",
        address6=f"{host.address6}/{SUBNET6.prefixlen}",
        switch=switch.name_server,
        key=shlex.quote(public_key),
        packages=shlex.join(extras.packages),
        script=extras.script,
    )
    layers = ":".join(str(layer.resolve()) for layer in (extras.files, SYSTEM) if layer)
    scratch = host.directory / "unfinished"
    scratch.mkdir(parents=True)
    try:
        arguments = (str(scratch), layers, set_up, str(disk_file(host)))
        done = run("unshare", "--mount", "sh", "-ec", _BUILD, "sh", *arguments, check=False)
    finally:
        shutil.rmtree(scratch)
    if done.returncode:
        raise LabError(f"the disk of {host.name} cannot be made: {done.stdout}{done.stderr}")

"""A host of the lab that boots Debian 13's own kernel, in qemu's software emulation.

It has systemd, udev, systemd-networkd, systemd-resolved, AppArmor and cgroup v2 as the distribution
sets them up. Its only cable is a tap device on the lab's switch. The laptop of `ssh_hosts` logs in as
`root`, or as `cloud` with sudo. `Lab.link` and `Lab.down` work on it, and after `Lab.poweroff` it has
lost what its kernel had not written to the disk.
"""

import platform
import shlex
import subprocess
import time
from typing import Final

from tools.lab.host import NETNS, ROOT, LabError, home_cgroup, remember, run, running, tail
from tools.lab.server_disk import SYSTEM, Extras, disk_file, make_server_disk
from tools.lab.ssh_hosts import SshHosts
from tools.lab.switch import hardware_address

PATIENCE_S: Final = 1800
"""An emulated server on a busy machine boots, or ends a command, within this time."""
_LOGIN_PAUSE_S: Final = 3
_QEMU: Final = ROOT / ".lab/tools/qemu"
_KERNEL_OPTIONS: Final = (
    "root=/dev/vda console=ttyS0 quiet systemd.getty_auto=no systemd.ssh_auto=no"
    " mitigations=off tsc=reliable no_timer_check cryptomgr.notests init_on_alloc=0"  # these save time
    " norandmaps"  # qemu 7 would translate a program again at each start, for its new addresses
)


class RealServer:
    """One such server, which may be up already."""

    def __init__(self, hosts: SshHosts, which: int | str) -> None:
        self._hosts = hosts
        self._switch = hosts.lab.switch
        self.host = hosts.lab.host(which)

    @property
    def exists(self) -> bool:
        """Whether the lab's host of this name is a real server."""
        return disk_file(self.host).exists()

    def create(self, extras: Extras | None = None) -> None:
        """Make the server's disk and the laptop, unless they are there.

        Raises:
            LabError: another kind of host has this name, or the system cannot be fetched.
        """
        if self.exists:
            return
        if self.host.pid_file("init").exists():
            raise LabError(f"{self.host.name} is another kind of host: choose a free number")
        if platform.machine() != "x86_64":
            raise LabError("the disk of a real server can only be made on x86-64")
        run(str(ROOT / "scripts/fetch-test-tools"), _QEMU.name, SYSTEM.name)
        self._hosts.up(0)
        key = (self._hosts.home / ".ssh/key.pub").read_text().strip()
        make_server_disk(self.host, self._switch, key, extras or Extras())

    def boot(self) -> None:
        """Give the server power and cable, and wait until systemd has started all units."""
        if not running(self.host, "qemu"):
            self._switch.plug_in_tap(self.host)
            self._start_qemu()
        self._wait_for_boot(unlike="")

    def reboot(self) -> None:
        """Run `systemctl reboot`, and wait until the server is back."""
        before = self._boot_id()
        self.run("systemctl reboot", check=False)  # the connection may end first
        self._wait_for_boot(unlike=before)

    def argv_in(self, *command: str) -> list[str]:
        """Return the command line that runs something on the server as root; it needs the cable."""
        if not running(self.host, "qemu"):
            raise LabError(f"{self.host.name} is not powered on")
        options = (
            *("BatchMode=yes", "StrictHostKeyChecking=accept-new", "LogLevel=error"),
            *("ConnectTimeout=120", "ServerAliveInterval=10", "ServerAliveCountMax=30"),
            # A login takes seconds, so all commands share one.
            *("ControlMaster=auto", "ControlPersist=yes", f"ControlPath={self.host.directory}/ssh"),
        )
        ssh = ("ssh", *(f"-o{option}" for option in options), f"root@{self.host.address}")
        return self._ending_with_power(*self._hosts.argv_on_laptop(*ssh, shlex.join(command)))

    def run(self, script: str, *, check: bool = True) -> str:
        """Run a script of sh on the server, and return its output."""
        done = run(*self.argv_in("sh", "-ec", script), check=False, timeout_s=PATIENCE_S)
        if check and done.returncode:
            said = f"exit code {done.returncode}: {done.stdout}{done.stderr}"
            raise LabError(f"{self.host.name}: {script}: {said}")
        return done.stdout

    def write(self, path: str, content: bytes) -> None:
        """Write a file on the server."""
        command = self.argv_in("sh", "-c", 'cat >"$0"', path)
        if subprocess.run(command, input=content, check=False, timeout=PATIENCE_S).returncode:
            raise LabError(f"{self.host.name}: {path} cannot be written")

    def _start_qemu(self) -> None:
        host = self.host
        libraries = _QEMU / "usr/lib/x86_64-linux-gnu"
        pid_file = host.directory / "qemu-process"
        home_cgroup(host).mkdir(parents=True, exist_ok=True)
        command = self._ending_with_power(
            *("nsenter", f"--net={NETNS / self._switch.name}", "env"),
            f"LD_LIBRARY_PATH={libraries}:{_QEMU}/lib/x86_64-linux-gnu",
            f"QEMU_MODULE_DIR={libraries}/qemu",
            f"{_QEMU}/usr/bin/qemu-system-x86_64",
            *("-L", f"{_QEMU}/usr/share/qemu", "-L", f"{_QEMU}/usr/share/seabios"),
            # The vector instructions of newer processors are slower to emulate than plain code.
            *("-accel", "tcg", "-cpu", "qemu64", "-m", "2G", "-nodefaults", "-display", "none"),
            *("-kernel", f"{SYSTEM}/vmlinuz", "-initrd", f"{SYSTEM}/initrd.img"),
            *("-append", _KERNEL_OPTIONS, "-device", "virtio-rng-pci"),
            *("-drive", f"file={disk_file(host)},format=raw,if=virtio,cache=unsafe"),
            *("-netdev", f"tap,id=lab,ifname={host.name},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=lab,mac={hardware_address(host)},romfile="),
            *("-serial", f"file:{host.log('console')}", "-pidfile", str(pid_file), "-daemonize"),
        )
        run(*command)
        remember(host, "qemu", int(pid_file.read_text()))

    def _ending_with_power(self, *command: str) -> list[str]:
        joining = 'echo 0 >"$0/cgroup.procs" && exec "$@"'
        return ["sh", "-c", joining, str(home_cgroup(self.host)), *command]

    def _wait_for_boot(self, *, unlike: str) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while self._boot_id() in {"", unlike}:
            if time.monotonic() > deadline:
                raise LabError(f"{self.host.name} did not boot: {tail(self.host.log('console'))}")
            time.sleep(_LOGIN_PAUSE_S)
        self.run("systemctl is-system-running --wait", check=False)

    def _boot_id(self) -> str:
        return self.run("cat /proc/sys/kernel/random/boot_id", check=False)

"""Install as a new user does, and serve a domain with HTTPS from three bare hosts.

    clone-uv, clone-pipx    the client comes from a clone, as in the README
    wheel-uv, wheel-pipx    the client comes from the wheel of a release
    git-uv, git-pipx        the client comes from a git URL

Without a name, all six are tried, each on new hosts, with the code of the last commit. The user
types four commands: the installation, `stack node add`, `stack proxy up` and `stack deploy`. Then
the client of a later commit is installed, and `stack cluster upgrade` must bring its code to all
hosts. Two wheels have the same version, and at a release so do the two commits.

Nothing leaves the lab, so these stand in for the internet: a mirror of PyPI and conda-forge, the
ACME server Pebble, names in /etc/hosts, and images that are imported on the hosts.
"""

import argparse
import contextlib
import functools
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from packaging.utils import parse_wheel_filename

from stack.hosts.building.conda_downloads import CHANNELS, download
from stack.hosts.building.interpreter import pinned
from stack.hosts.building.libraries import download_wheels, requirements_for
from tools.lab.cluster import wait_for
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError, run
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SYSTEMS, SshHosts
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.proxy_lab import IMAGE, caddy_archive, pebble_command

WAYS: Final = ("clone-uv", "clone-pipx", "wheel-uv", "wheel-pipx", "git-uv", "git-pipx")
HOSTS: Final = (1, 2, 3)
DOMAIN: Final = "shop.example.com"
MIRROR_PORT: Final = 8000
MIRROR: Final = f"http://127.0.0.1:{MIRROR_PORT}"
ACME_PORT: Final = 9443
CERTIFICATE_LIFETIME_S: Final = 90 * 86_400
COMMAND_LIMIT_S: Final = 1800
"""Three hosts install a Docker Engine at the same time, on a machine with two cores."""

INSTALL: Final = {"uv": "uv tool install", "pipx": "pipx install"}
INSTALL_AGAIN: Final = {"uv": "uv tool install --reinstall", "pipx": "pipx install --force"}
INDEX_VARIABLE: Final = {"uv": "UV_DEFAULT_INDEX", "pipx": "PIP_INDEX_URL"}
LATER_LINE: Final = "# of the later commit"
SHOP: Final = f"""
services:
  web:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo open >/index.html; exec busybox httpd -f -p 80"]
    deploy: {{replicas: 3}}
    x-stack: {{http: {DOMAIN}}}
"""


def main() -> int:
    """Try the named ways; the exit code says whether all have passed."""
    parser = argparse.ArgumentParser(
        "scripts/soak install",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("ways", nargs="*", metavar="WAY")
    parser.add_argument(
        "--system", choices=SYSTEMS, default="", help="of the hosts, instead of this machine's"
    )
    parser.add_argument("--no-upgrade", action="store_true", help="end after the four commands")
    wanted = parser.parse_args()
    if unknown := set(wanted.ways) - set(WAYS):
        parser.error(f"no such way: {', '.join(sorted(unknown))}")
    code = 0
    with tempfile.TemporaryDirectory(prefix="sy-install-", dir="/var/tmp") as directory:
        fill_mirror(Path(directory, "mirror"))
        for way in wanted.ways or WAYS:
            started_s = time.monotonic()
            try:
                with Lab("install", subnet="10.67.0.0/24") as lab:
                    lab.down()  # what a run that was killed has left
                    user = NewUser(SshHosts(lab, system=wanted.system), Path(directory), way)
                    user.try_all(upgrades=not wanted.no_upgrade)
                said = "passed"
            except (LabError, AssertionError, subprocess.TimeoutExpired) as error:
                code = 1
                said = f"FAILED: {error}"
            print(f"{way} ({time.monotonic() - started_s:.0f} s) {said}", flush=True)
    return code


def fill_mirror(mirror: Path) -> None:
    """Download what the laptop will ask for; the listings of the directories are the index."""
    wheels = mirror / "wheels"
    pip = (sys.executable, "-m", "pip", "download", "--quiet", f"--dest={wheels}")
    lock = ROOT / "requirements.lock"
    run(*pip, "--no-deps", f"--requirement={lock}")
    run(*pip, "hatchling", "uv", "pipx")
    machine = platform.machine()
    download_wheels(machine, requirements_for(machine, lock.read_text()), wheels)
    for wheel in wheels.iterdir():
        project = mirror / "simple" / parse_wheel_filename(wheel.name)[0]
        project.mkdir(parents=True, exist_ok=True)
        (project / wheel.name).hardlink_to(wheel)
    for pin in pinned(machine).values():
        file = mirror / pin.url.removeprefix(f"{CHANNELS}/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(download(pin.url, pin.digest, ROOT / ".lab/packages"))


class NewUser:
    """A user whose laptop has Python, ssh, git and one installer, but no cache."""

    def __init__(self, hosts: SshHosts, directory: Path, way: str) -> None:
        """Use the mirror in `directory`, and keep all other files there too."""
        self._hosts = hosts
        self._mirror = directory / "mirror"
        self._directory = directory / way
        self._repository = self._directory / "repository"
        self._source, _, self._installer = way.partition("-")

    def try_all(self, *, upgrades: bool) -> None:
        """Type the commands, and check what they have done.

        Raises:
            LabError: a command has failed, or the hosts are not as they should be.
        """
        hosts = self._hosts
        self._get_installer()
        client = self._publish_first()
        hosts.up(len(HOSTS))
        (hosts.home / "docker-compose.yml").write_text(SHOP)
        mirror = (sys.executable, "-m", "http.server", "-b", "127.0.0.1", str(MIRROR_PORT))
        with self._serving(MIRROR_PORT, *mirror, "-d", str(self._mirror)):
            self._install(INSTALL[self._installer], client)
            self._type("stack node add root@h1 root@h2 root@h3")
        self._check_versions()
        self._serve_domain()
        if upgrades:
            with self._serving(MIRROR_PORT, *mirror, "-d", str(self._mirror)):
                self._install(INSTALL_AGAIN[self._installer], self._publish_later())
            self._upgrade()  # without the mirror, as the downloads were kept

    def _install(self, command: str, client: str) -> None:
        if self._source == "clone":
            command = f"cd {self._repository} && {command}"
        self._type(f"{command} {client}")

    def _get_installer(self) -> None:
        environment = self._directory / "installer"
        run(sys.executable, "-m", "venv", "--without-pip", str(environment))
        pip = (sys.executable, "-m", "pip", f"--python={environment}/bin/python", "install")
        run(*pip, "--no-index", f"--find-links={self._mirror}/wheels", self._installer)
        (self._directory / "bin").mkdir()
        python = Path(sys.executable).resolve()  # uv cannot download one in the lab
        (self._directory / "bin" / python.name).symlink_to(python)
        (self._directory / "bin" / self._installer).symlink_to(
            environment / "bin" / self._installer
        )

    def _publish_first(self) -> str:
        run("git", "clone", "--quiet", "--depth=1", f"file://{ROOT}", str(self._repository))
        # pip asks for a partial clone, which never ends with a shallow repository.
        shutil.rmtree(self._repository / ".git")
        self._git("init", "--quiet", "--initial-branch=main")
        self._git("config", "uploadpack.allowFilter", "true")  # as at a code host
        self._git("add", "--all", "--force")
        if self._source == "wheel":
            version = self._repository / "stack/version.py"
            version.write_text(re.sub(r'(?m)^(VERSION = .*)\.dev"', r'\1"', version.read_text()))
        return self._publish("first")

    def _publish_later(self) -> str:
        with (self._repository / "stack/version.py").open("a") as file:
            file.write(f"{LATER_LINE}\n")
        return self._publish("later")

    def _publish(self, name: str) -> str:
        """Commit the repository's files, and return what the user gives to the installer."""
        self._git("commit", "--quiet", "--all", f"--message={name}")
        if self._source == "clone":
            return "."
        if self._source == "git":
            return f"git+file://{self._repository}"
        wheels = self._directory / name
        build = (sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(wheels))
        run("env", f"--chdir={self._repository}", *build)
        return str(next(wheels.glob("*.whl")))

    def _git(self, *arguments: str) -> None:
        author = ("-c", "user.name=Soak", "-c", "user.email=soak@example.com")
        run("git", "-C", str(self._repository), *author, *arguments)

    def _serve_domain(self) -> None:
        hosts = self._hosts
        address = hosts.laptop.address
        record = f"{hosts.lab.host(1).address} {DOMAIN}"
        for host in HOSTS:
            hosts.run(host, f"echo {record} >>/etc/hosts")
            for name, archive in ((SMALL, busybox_archive()), (IMAGE, caddy_archive())):
                hosts.path_in(host, "/root/image.tar").write_bytes(archive)
                hosts.run(host, f"docker import /root/image.tar {name}")
        names = self._directory / "hosts"
        names.write_text(f"{record}\n")
        ports = (ACME_PORT, ACME_PORT + 1, 80, 443)
        pebble = pebble_command(self._directory, address, ports, CERTIFICATE_LIFETIME_S)
        with_names = ("sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', str(names))
        own = self._directory / "server.crt"
        root = self._directory / "root.crt"
        with self._serving(ACME_PORT + 1, *with_names, *pebble):
            authority = f"--ca https://{address}:{ACME_PORT}/dir --ca-root {own}"
            self._type(f"stack proxy up {authority} --image {IMAGE} --resolve-image never")
            self._type("stack deploy -c docker-compose.yml --resolve-image never shop")
            self._output(f"curl -sf --cacert {own} -o {root} https://{address}:{ports[1]}/roots/0")
            self._visit()

    def _visit(self) -> None:
        def is_served(host: int) -> bool:
            record = f"{DOMAIN}:443:{self._hosts.lab.host(host).address}"
            curl = f"curl -sSm5 --cacert {self._directory}/root.crt --resolve {record}"
            return self._output(f"{curl} https://{DOMAIN}") == "open\n"

        for host in HOSTS:
            wait_for(f"HTTPS on h{host}", functools.partial(is_served, host))
        print(f"https://{DOMAIN} answers on all hosts, with a certificate of Pebble", flush=True)

    def _upgrade(self) -> None:
        self._type("stack cluster upgrade --yes --no-backup")
        self._check_versions()
        running = "$(dirname $(readlink /proc/$(systemctl show -P MainPID stackd)/exe))"
        for host in HOSTS:
            source = self._hosts.run(host, f"cat {running}/../lib/*/site-packages/stack/version.py")
            if LATER_LINE not in source:
                raise LabError(f"h{host} does not run the code of the later commit")
        if "Step" in self._type("stack cluster upgrade --yes --no-backup"):
            raise LabError("the second upgrade has restarted nodes")
        self._visit()

    def _check_versions(self) -> None:
        own = self._output("stack --version").split()[-1]
        of_nodes = self._output("stack node ls --format {{.StackdVersion}}").split()
        if of_nodes != [own] * len(HOSTS):
            raise LabError(f"the client has version {own}, and the nodes {of_nodes}")

    @contextlib.contextmanager
    def _serving(self, port: int, *command: str) -> Iterator[None]:
        """Run a server on the laptop within the block."""
        hosts = self._hosts
        quiet = subprocess.DEVNULL
        with subprocess.Popen(hosts.argv_on_laptop(*command), stdout=quiet, stderr=quiet) as server:
            try:
                wait_for(f"port {port}", lambda: f":{port} " in self._output("ss -ltn"))
                yield
            finally:
                server.kill()

    def _type(self, line: str) -> str:
        print(f"$ {line}", flush=True)
        said = self._output(f"{line} 2>&1")
        print(said, end="", flush=True)
        return said

    def _output(self, line: str) -> str:
        """Run a line of sh on the laptop, without this machine's settings of pip and Python."""
        home = self._hosts.home
        variables = {
            "PATH": f"{home}/.local/bin:{self._directory}/bin:/usr/bin:/bin:/usr/sbin",
            "LANG": "C.UTF-8",
            "PIP_CONFIG_FILE": "/dev/null",
            INDEX_VARIABLE[self._installer]: f"{MIRROR}/simple",
            "CONDA_CHANNEL_ALIAS": MIRROR,
        }
        command = self._hosts.argv_on_laptop("sh", "-c", f"cd {shlex.quote(str(home))}; {line}")
        done = run(*command, check=False, timeout_s=COMMAND_LIMIT_S, env=variables)
        if done.returncode:
            raise LabError(f"'{line}' exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout


if __name__ == "__main__":
    sys.exit(until_signal(main))

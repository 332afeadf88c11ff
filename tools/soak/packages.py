"""Try the packages that scripts/package has built, on what this machine can make of other systems.

    same-bytes   builds the last commit twice, in other directories and surroundings, and compares
    pip          installs the wheel on Python 3.15 from wheels only; needs micromamba
    bullseye, bookworm, trixie, forky, sid
                 installs the .deb on that release of Debian, which has no Python, and deploys a stack
                 on that release's Docker Engine; needs root and systemd
    emulated     runs the archive of the other architecture, without an engine; needs root

Without a name, all but bookworm and sid are tried.
"""

import argparse
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from tools.lab.host import ROOT, LabError
from tools.lab.systemd_host import SystemdHost
from tools.support.packages import WHOLE_PACKAGE

DEBIAN = "http://deb.debian.org/debian"
DEBIAN_NAMES = {"x86_64": "amd64", "aarch64": "arm64"}
PYTHONS = ("3.15",)
EXAMPLE = ROOT / "compose_examples/hello/docker-compose.yml"

STACK = """
services:
  web:
    image: busybox:soak
    command: [/busybox, httpd, -f, -p, "80", -h, /run/secrets]
    secrets: [word]
    ports: ["8080:80"]
    deploy: {replicas: 2}
secrets:
  word: {file: word}
"""

# $1 the root of the other system, which gets the kernel's directories of the host
NODE = r"""
set -eu
mount --bind "$1" "$1"
cd "$1"
for directory in proc sys dev; do mount --rbind /$directory $directory; done
mkdir -p var/lib/docker mnt
for directory in run var/lib/docker; do mount -t tmpfs tmpfs $directory; done
pivot_root . mnt
cd /soak
umount -l /mnt
mount --make-rshared /
patiently() { timeout 120 sh -c "until $1; do sleep 0.5; done" >/dev/null 2>&1 || { tail ./*.log; $1; } >&2; }
if command -v python3 >&2; then exit 1; fi
dockerd >dockerd.log 2>&1 &
patiently "docker version"
stackd install >&2
stack-netd >netd.log 2>&1 &
stackd >stackd.log 2>&1 &
patiently "stack version"
tar -c busybox | docker import - busybox:soak >&2
stack cluster init --no-encrypt --advertise-addr 10.0.0.1 >&2
timeout 100 stack deploy --resolve-image never -c stack.yml soak >&2 || { tail ./*.log >&2; exit 1; }
patiently "./busybox wget -q -O answer http://10.0.0.1:8080/word"
cmp word answer
echo "$(getconf GNU_LIBC_VERSION), $(nft --version), $(dockerd --version)"
"""


def main() -> int:
    """Run the soak tests; the exit code says whether all have passed."""
    parser = argparse.ArgumentParser(
        "scripts/soak packages",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("tests", nargs="*", metavar="TEST")
    parser.add_argument("--packages", type=Path, default=ROOT / "dist", metavar="DIRECTORY")
    wanted = parser.parse_args()
    if unknown := set(wanted.tests) - set(TESTS):
        parser.error(f"no such test: {', '.join(sorted(unknown))}")
    code = 0
    for name in wanted.tests or [name for name in TESTS if name not in ("bookworm", "sid")]:
        started = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="sy-pt-", dir="/var/tmp") as directory:
            try:
                said = f"passed: {TESTS[name](wanted.packages.resolve(), Path(directory))}"
            except (LabError, OSError, subprocess.TimeoutExpired) as error:
                code = 1
                said = f"FAILED: {error}"
        print(f"{name} ({time.monotonic() - started:.0f} s) {said}", flush=True)
    return code


def same_bytes(_: Path, directory: Path) -> str:
    sums = []
    for name, surroundings in (("a", "umask 022"), ("b/other directory", "umask 077; export TZ=JST-9 LC_ALL=C")):  # fmt: skip
        script = f'{surroundings}; git clone -q "$1" "$2" && "$2/scripts/package"'
        run("sh", "-c", script, "sh", ROOT, directory / name)
        run("sha256sum", "--check", "SHA256SUMS", cwd=directory / name / "dist")
        sums.append(set((directory / name / "dist/SHA256SUMS").read_text().splitlines()))
    if differing := sums[0] - sums[1]:
        raise LabError(f"these differ: {sorted(line.split()[1] for line in differing)}")
    return f"{len(sums[0])} files are the same"


def pip(packages: Path, directory: Path) -> str:
    versions = []
    for version in PYTHONS:
        programs = directory / version / "bin"
        create = ("micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge")
        run(*create, "-p", programs.parent, f"python={version}", "pip")
        run(programs / "pip", "install", "--only-binary", ":all:", built(packages, "*.whl"))
        run(programs / "python", "-I", "-c", WHOLE_PACKAGE)
        run(programs / "stack", "config", "-c", EXAMPLE)
        versions.append(run(programs / "python", "--version").strip())
        shutil.rmtree(programs.parent)
    return ", ".join(versions)


def debian(suite: str, packages: Path, directory: Path) -> str:
    package = built(packages, f"*_{DEBIAN_NAMES[platform.machine()]}.deb")
    root = directory / suite
    script = "sid"  # serves all releases, also those that are newer than debootstrap
    debootstrap(suite, root, DEBIAN, script)
    (root / "soak").mkdir()
    shutil.copy(package, root / "soak/stackyard.deb")
    shutil.copy(shutil.which("busybox") or "busybox", root / "soak/busybox")
    (root / "soak/stack.yml").write_text(STACK)
    (root / "soak/word").write_text(suite)
    (root / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (root / "usr/sbin/policy-rc.d").chmod(0o755)
    # A machine whose mirror is a snapshot accepts lists of packages that have expired.
    validity = run("apt-config", "dump", "Acquire::Check-Valid-Until")
    (root / "etc/apt/apt.conf.d/validity").write_text(validity)
    client = "" if suite in ("bullseye", "bookworm") else "docker-cli"
    install = (
        "mount -t proc proc /proc && apt-get update && DEBIAN_FRONTEND=noninteractive apt-get"
        f" install -y --no-install-recommends /soak/stackyard.deb docker.io {client}"
    )
    run("unshare", "--mount", "--pid", "--fork", "chroot", root, "sh", "-c", install)
    run("chroot", root, "sh", "-c", 'test -z "$(dpkg --verify stackyard)"')
    (directory / "host").mkdir()
    with SystemdHost(directory / "host") as host:  # for its namespaces and control groups
        host.run("systemctl", "stop", "docker.socket", "docker", "containerd")
        host.run("sh", "-c", "ip link delete docker0; nft flush ruleset")
        done = host.run("unshare", "--mount", "sh", "-c", NODE, "sh", str(root), check=False)
    if done.returncode:
        raise LabError(done.stderr)
    return done.stdout.strip()


def emulated(packages: Path, directory: Path) -> str:
    (other,) = set(DEBIAN_NAMES) - {platform.machine()}
    archive = built(packages, f"*-linux-{other}.tar.gz")
    root = directory / "root"
    # only unpacked: to install it would register the emulator with this machine's kernel
    run("apt-get", "download", "qemu-user-static", cwd=directory)
    run("dpkg-deb", "--extract", built(directory, "*.deb"), directory / "qemu")
    debootstrap("--foreign", f"--arch={DEBIAN_NAMES[other]}", "bullseye", root, DEBIAN)
    run("dpkg-deb", "--extract", built(root, "var/cache/apt/archives/libstdc++6_*"), root)
    shutil.copy(directory / f"qemu/usr/bin/qemu-{other}-static", root / "qemu")
    shutil.copy(EXAMPLE, root)
    run("tar", "-xf", archive, "-C", root, "--strip-components=1", "--one-top-level=package")
    python = ("chroot", root, "/qemu", "/package/python/libexec/stack", "-I", "-B")
    run(*python, "-c", WHOLE_PACKAGE)
    run(*python, "/package/bin/stack", "config", "-c", f"/{EXAMPLE.name}", "hello")
    return f"{run(*python, '/package/bin/stackd', '--version').strip()} on {other}, Debian 11"


def debootstrap(*arguments: str | Path) -> None:
    """Install a minimal Debian into a directory, with a debootstrap that is only unpacked."""
    run(ROOT / "scripts/fetch-test-tools", "debootstrap")
    files = ROOT / ".lab/tools/debootstrap/usr"
    program = ("env", f"DEBOOTSTRAP_DIR={files}/share/debootstrap", f"{files}/sbin/debootstrap")
    run("unshare", "--mount", *program, "--variant=minbase", *arguments)


def built(directory: Path, pattern: str) -> Path:
    found = list(directory.glob(pattern))
    if len(found) != 1:
        raise LabError(
            f"{directory} has {len(found)} of {pattern}: empty it and run scripts/package"
        )
    return found[0]


def run(*command: str | Path, cwd: Path | None = None) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"{' '.join(map(str, command))}: {(done.stdout + done.stderr)[-2000:]}")
    return done.stdout


TESTS = {
    "same-bytes": same_bytes,
    "pip": pip,
    **{one: partial(debian, one) for one in ("bullseye", "bookworm", "trixie", "forky", "sid")},
    "emulated": emulated,
}

if __name__ == "__main__":
    sys.exit(main())

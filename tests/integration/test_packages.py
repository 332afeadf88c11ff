"""The archive and the .deb of scripts/package; the latter on a host with systemd and an engine."""

import json
import platform
import runpy
import subprocess
import tempfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from cluster.store.formats import NEWEST_FORMAT
from stack.hosts.building.interpreter import INTERPRETER_LOCK
from stack.hosts.building.own_code import running_code
from stack.version import package_version
from tools.lab.host import ROOT
from tools.lab.systemd_host import SYSTEMD, SystemdHost
from tools.support.packages import LAST_RELEASE, WHOLE_PACKAGE, release_archive, release_deb

pytestmark = pytest.mark.timeout(1800)  # the first one builds the packages

needs_systemd = pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed")

FILES = (
    "find /etc /usr/local/bin /usr/local/share /usr/bin /usr/lib/stackyard /var/lib/stackyard"
    " -xdev 2>/dev/null | sort"
)
STATE = "/var/lib/stackyard"


def run(*command: str | Path, **options) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def unpacked() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="sy-a directory-", dir="/var/tmp") as directory:
        Path(directory).chmod(0o755)
        run("tar", "-xf", release_archive(), "-C", directory)
        yield Path(directory) / f"stackyard-{package_version()}"


def test_the_archive_runs_in_any_directory_whatever_python_the_user_has(
    unpacked: Path, tmp_path: Path
) -> None:
    (tmp_path / "click.py").write_text("raise SystemExit('of the user')")
    mine = {"PATH": "/usr/bin:/bin", "PYTHONPATH": str(tmp_path), "PYTHONHOME": "/nowhere"}
    for name in ("stack", "stackd"):
        (tmp_path / name).symlink_to(unpacked / "bin" / name)
        assert package_version() in run(f"./{name}", "--version", cwd=tmp_path, env=mine)
    run(unpacked / "python/libexec/stack", "-IB", "-c", WHOLE_PACKAGE)

    run("sha256sum", "--check", "--quiet", "CONTENTS", cwd=unpacked)
    listed = {line[66:] for line in (unpacked / "CONTENTS").read_text().splitlines()}
    found = run("find", ".", "-type", "f", "-printf", "%P\n", cwd=unpacked).splitlines()
    assert set(found) == {*listed, "CONTENTS"}
    release = json.loads((unpacked / "release.json").read_text())
    assert (release["version"], release["format"]) == (package_version(), NEWEST_FORMAT)
    assert (release["architecture"], release["glibc"]) == (platform.machine(), "2.28")
    assert release["code"] == running_code().digest  # which a client in the clone would bring


def test_the_archive_names_no_directory_of_a_build_and_has_its_licences(unpacked: Path) -> None:
    """Whoever could make such a directory on a host would give root its settings and modules."""
    for path in (path for path in unpacked.rglob("*") if path.is_file()):
        content = path.read_bytes()
        assert b"_placehold_placehold" not in content, path
        assert bytes(ROOT / ".lab") not in content, path
    lock = INTERPRETER_LOCK.read_text().splitlines()[1:]
    for name in {line.rpartition("/")[2].rsplit("-", 2)[0] for line in lock}:
        assert list((unpacked / "licenses" / name).iterdir())


def test_the_interpreter_has_the_authorities_and_time_zones_of_the_host(
    unpacked: Path, tmp_path: Path
) -> None:
    new = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=me")
    run("openssl", "req", "-x509", *new, "-keyout", "key", "-out", "me.pem", cwd=tmp_path)
    run("openssl", "rehash", tmp_path)
    script = f"""
import socket, ssl, threading, zoneinfo
server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
server.load_cert_chain("{tmp_path}/me.pem", "{tmp_path}/key")
one, other = socket.socketpair()
threading.Thread(target=server.wrap_socket, args=(other, True), daemon=True).start()
ssl.create_default_context().wrap_socket(one, server_hostname="me")
assert zoneinfo.TZPATH[0] == "/usr/share/zoneinfo", zoneinfo.TZPATH
"""
    python = ("env", "-i", unpacked / "python/libexec/stack", "-IB", "-c", script)
    assert b"CERTIFICATE_VERIFY_FAILED" in subprocess.run(python, capture_output=True, check=False).stderr  # fmt: skip
    trusting = 'mount --bind "$0" /etc/ssl/certs && exec "$@"'
    run("unshare", "--mount", "sh", "-c", trusting, tmp_path, *python)


def test_the_package_accepts_a_root_without_a_key_usage(unpacked: Path, tmp_path: Path) -> None:
    """The package's Python rejects such a root by default, unlike the Python of the tests."""
    new = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
    root = ("-subj", "/CN=root", "-keyout", "root.key", "-out", "root.pem")
    run("openssl", "req", "-x509", *new, *root, cwd=tmp_path)
    leaf = ("-subj", "/CN=server", "-keyout", "key.pem", "-out", "cert.pem")
    signed = ("-CA", "root.pem", "-CAkey", "root.key", "-addext", "subjectAltName=IP:127.0.0.1")
    run("openssl", "req", "-x509", *new, *leaf, *signed, cwd=tmp_path)
    script = (ROOT / "tests/support/private_authority_calls.py").read_text()
    python = (unpacked / "python/libexec/stack", "-IB", "-c", script)
    called = run(*python, cwd=tmp_path, env={"SSL_CERT_FILE": f"{tmp_path}/root.pem"})
    assert called.split() == ["/alert", "/bucket/top/config", "/v2/app/manifests/1"]


def test_dpkg_sorts_versions_as_pip_does() -> None:
    convert = runpy.run_path(str(ROOT / "scripts/package"))["debian_version"]
    versions = "0.1.0 0.1.1.dev9+gb1a 0.1.1.dev10+ga2b 0.1.1a1 0.1.1rc1 0.1.1rc2.dev3+gc 0.1.1rc2 0.1.1"  # fmt: skip
    for earlier, later in pairwise(map(convert, versions.split())):
        run("dpkg", "--compare-versions", earlier, "lt", later)


@pytest.fixture
def host() -> Iterator[SystemdHost]:
    release_deb(), release_deb(LAST_RELEASE)  # the host sees what is there when it starts
    with (
        tempfile.TemporaryDirectory(prefix="sy-sd-", dir="/var/tmp") as directory,
        SystemdHost(Path(directory)) as started,
    ):
        started.run("rm", "-f", "/usr/sbin/policy-rc.d")
        yield started


@needs_systemd
@pytest.mark.variant(of="test_installing_makes_a_node_and_uninstalling_restores_the_host")
def test_the_deb_is_installed_upgraded_removed_and_purged(host: SystemdHost) -> None:
    def dpkg(*arguments: str | Path) -> str:
        return host.run("dpkg", "--force-unsafe-io", "--no-triggers", *map(str, arguments)).stdout

    def is_active() -> set[str]:
        return set(host.run("systemctl", "is-active", "stackd", "stack-netd", check=False).stdout.split())  # fmt: skip

    def node() -> list[str]:
        return host.run("stack", "node", "ls", "--quiet").stdout.split()

    before = host.run("sh", "-c", FILES).stdout
    older = release_deb(LAST_RELEASE)
    assert f"stackd {older.name.split('_')[1]} is running" in dpkg("--install", older)
    host.run("stackd", "install", "--log-level", "debug")
    host.run("stack", "cluster", "init")
    (first,) = node()

    assert f"stackd {package_version()} is running" in dpkg("--install", release_deb())
    assert dpkg("--verify", "stackyard") == ""
    assert host.run("pgrep", "-x", "stackd").stdout
    assert node() == [first]

    said = dpkg("--remove", "stackyard")
    assert "containers of tasks continue to run" in said
    assert "package itself stays" not in said
    assert is_active() == {"inactive"}
    assert host.run("sh", "-c", "command -v stack; ls /usr/lib/stackyard", check=False).stdout == ""
    dpkg("--install", release_deb())
    assert "--log-level debug" in host.run("systemctl", "cat", "stackd").stdout
    assert node() == [first]

    assert "has not left its cluster" in dpkg("--purge", "stackyard")
    host.run(
        "sh", "-c", "printf '#!/bin/sh\\nexit 101\\n' | install /dev/fd/0 /usr/sbin/policy-rc.d"
    )
    assert "no service was started" in dpkg("--install", release_deb())
    assert is_active() == {"inactive"}
    host.run("stackd", "install")
    assert node() == [first]
    host.run("stack", "cluster", "leave", "--force")
    dpkg("--purge", "stackyard")
    assert host.run("sh", "-c", FILES).stdout == before


@needs_systemd
@pytest.mark.variant(of="test_installing_makes_a_node_and_uninstalling_restores_the_host")
def test_the_deb_leaves_the_services_of_an_archive_alone(unpacked: Path, host: SystemdHost) -> None:
    host.run(str(unpacked / "bin/stackd"), "install")
    state = f"systemctl show -P MainPID stackd; cat /etc/stackyard/*; ls {STATE}"
    before = host.run("sh", "-c", state).stdout
    said = host.run("dpkg", "--force-unsafe-io", "--install", str(release_deb())).stdout
    assert "runs another installation" in said
    host.run("dpkg", "--purge", "stackyard")
    assert host.run("sh", "-c", state).stdout == before

"""What the reverse proxy needs in a lab: an image of Caddy, a certificate authority, and domains.

The authority is a second Caddy on the first host. Names are in /etc/hosts of that host, which has
an /etc of its own.
"""

from __future__ import annotations

import gzip
import io
import json
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlencode

from tests.support.small_image import busybox_archive
from tools.lab.cluster import wait_for
from tools.lab.engine import call
from tools.lab.host import Host, environment, in_parallel
from tools.lab.lab import Lab
from tools.lab.programs import tool

IMAGE = "stackyard/caddy:1"
_PROGRAMS = ("base64", "grep", "ln", "mkdir", "mv", "readlink", "rm", "tar", "wget")
_PORT = 9443


def caddy_archive() -> bytes:
    """The files of `IMAGE`: Caddy and busybox, as in the stock image."""
    archive = io.BytesIO(busybox_archive())
    with tarfile.open(fileobj=archive, mode="a") as tar:
        tar.add(tool("caddy") / "bin/caddy", "bin/caddy")
        for program in _PROGRAMS:
            link = tarfile.TarInfo(f"bin/{program}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
    return archive.getvalue()


def import_caddy(lab: Lab) -> None:
    """Give all engines `IMAGE`."""
    name, _, tag = IMAGE.partition(":")
    query = urlencode({"fromSrc": "-", "repo": name, "tag": tag})
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "caddy.tar"
        # An engine with containerd's image store would compress an archive that is not gzip.
        file.write_bytes(gzip.compress(caddy_archive(), compresslevel=0))

        def give(host: Host) -> None:
            with file.open("rb") as content:
                call(host.engine_socket, "POST", f"/images/create?{query}", content)

        in_parallel(give, lab.hosts())


def set_names(lab: Lab, addresses: Mapping[str, str]) -> None:
    """Let these names, and no others of an earlier call, resolve on the first host."""
    lines = "".join(f"{address} {name} # proxy\n" for name, address in addresses.items())
    script = 'old=$(grep -v "# proxy$" /etc/hosts); printf "%s\\n%s" "$old" "$1" >/etc/hosts'
    lab.enter(1, "sh", "-c", script, "sh", lines)


class Authority:
    """An ACME server, which checks names as a public one does; it ends with its host."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        address = lab.host(1).address
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.root = directory / "caddy/pki/authorities/local/root.crt"
        self.options = ("--image", IMAGE, "--resolve-image", "never", "--ca-root", str(self.root))
        self.options += ("--ca", f"https://{address}:{_PORT}/acme/local/directory")
        self._log = directory / "log"
        (directory / "Caddyfile").write_text(
            "{\nadmin off\nskip_install_trust\nauto_https disable_redirects\n}\n"
            f"https://{address}:{_PORT} {{\ntls internal\nacme_server\nlog\n}}\n"
        )
        command = (
            str(tool("caddy") / "bin/caddy"),
            "run",
            "--config",
            str(directory / "Caddyfile"),
        )
        self._pid_file = directory / "pid"
        self._lab = lab
        homes = {"XDG_DATA_HOME": str(directory), "XDG_CONFIG_HOME": str(directory)}
        start = ("sh", "-c", '"$@" & echo $! >"$0"', str(self._pid_file), *command)
        with self._log.open("w") as log:
            argv, env = lab.argv_in(1, *start), {**environment(), **homes}
            subprocess.run(
                argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env, check=True
            )
        wait_for("the authority", lambda: "obtained successfully" in self._log.read_text())

    def stop(self) -> None:
        self._lab.enter(1, "sh", "-c", 'kill -9 "$(cat "$0")"', str(self._pid_file))

    def requests(self, ending: str) -> int:
        """How often it was asked for "new-order" or "new-account"."""
        lines = (json.loads(one) for one in self._log.read_text().splitlines() if '"uri"' in one)
        return sum(one["request"]["uri"].endswith(ending) for one in lines)

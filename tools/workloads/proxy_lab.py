"""What the reverse proxy needs in a lab: an image of Caddy, a certificate authority, and domains.

The authority is Pebble, Let's Encrypt's ACME server for tests, on the first host. Names are in /etc/hosts of that host, which has
an /etc of its own.
"""

import gzip
import io
import json
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import urlencode

from tools.lab.cluster import wait_for
from tools.lab.engine import call
from tools.lab.host import Host, environment, in_parallel, run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.support.small_image import busybox_archive

IMAGE = "stackyard/caddy:1"
_PROGRAMS = ("base64", "grep", "ln", "mkdir", "mv", "readlink", "rm", "tar", "wget")


def caddy_archive() -> bytes:
    """The files of `IMAGE`: Caddy and busybox, as in the stock image."""
    archive = io.BytesIO(busybox_archive())
    with tarfile.open(fileobj=archive, mode="a") as tar:
        tar.add(tool("caddy") / "bin/caddy", "bin/caddy")
        for program in _PROGRAMS:
            link = tarfile.TarInfo(f"bin/{program}")
            link.type = tarfile.SYMTYPE
            link.linkname = "busybox"
            tar.addfile(link)
    return archive.getvalue()


def import_caddy(lab: Lab, hosts: Sequence[int] = ()) -> None:
    """Give `IMAGE` to the engines of some hosts, or else to all."""
    name, _, tag = IMAGE.partition(":")
    query = urlencode({"fromSrc": "-", "repo": name, "tag": tag})
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "caddy.tar"
        # An engine with containerd's image store would compress an archive that is not gzip.
        file.write_bytes(gzip.compress(caddy_archive(), compresslevel=0))

        def give(host: Host) -> None:
            with file.open("rb") as content:
                call(host.engine_socket, "POST", f"/images/create?{query}", content)

        in_parallel(give, [*map(lab.host, hosts)] or lab.hosts())


def set_names(lab: Lab, addresses: Mapping[str, str]) -> None:
    """Let these names, and no others of an earlier call, resolve on the first host."""
    lines = "".join(f"{address} {name} # proxy\n" for name, address in addresses.items())
    script = 'old=$(grep -v "# proxy$" /etc/hosts); printf "%s\\n%s" "$old" "$1" >/etc/hosts'
    lab.enter(1, "sh", "-c", script, "sh", lines)


def pebble_command(
    directory: Path,
    address: str,
    ports: tuple[int, int, int, int],
    lifetime_s: int,
    reuse: int = 0,
    release: str = "pebble",
    account_keys: Mapping[str, str] = {},
) -> list[str]:
    """Configure Pebble; `ports` are those of ACME, its root, and its checks by HTTP and TLS.

    It rejects a fifth of all nonces, and reuses `reuse` percent of the valid authorizations.
    `release` is the name of its tool. With `account_keys`, by their IDs, a new account needs one.
    """
    run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-subj", "/CN=pebble", "-addext", f"subjectAltName=IP:{address}",
        "-keyout", f"{directory}/server.key", "-out", f"{directory}/server.crt",
    )  # fmt: skip
    settings = {
        "listenAddress": f"{address}:{ports[0]}",
        "managementListenAddress": f"{address}:{ports[1]}",
        "httpPort": ports[2],
        "tlsPort": ports[3],
        "certificate": f"{directory}/server.crt",
        "privateKey": f"{directory}/server.key",
        "certificateValidityPeriod": lifetime_s,
        "externalAccountBindingRequired": bool(account_keys),
        "externalAccountMACKeys": dict(account_keys),
    }
    (directory / "pebble.json").write_text(json.dumps({"pebble": settings}))
    program = str(tool(release) / "usr/bin/pebble")
    manners = ("PEBBLE_VA_NOSLEEP=1", f"PEBBLE_AUTHZREUSE={reuse}", "PEBBLE_WFE_NONCEREJECT=20")
    return ["env", *manners, program, "-strict", "-config", f"{directory}/pebble.json"]


def pebble_counts(log: Path) -> Counter[str]:
    """Count what Pebble has logged."""
    patterns = {
        "accounts": "accounts in memory",
        "orders": "orders in the db",
        "certificates": "Issued certificate serial",
        "failed checks": r"authz \S+ set INVALID",
    }
    text = log.read_text()
    return Counter({what: len(re.findall(one, text)) for what, one in patterns.items()})


class Authority:
    """An ACME server, which checks names as a public one does; it ends with its host."""

    def __init__(
        self,
        lab: Lab,
        directory: Path,
        port: int = 9443,
        lifetime_s: int = 90 * 86_400,
        name_server: str = "",
        account_keys: Mapping[str, str] = {},
    ) -> None:
        address = lab.host(1).address
        own = f"{directory}/server.crt"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.root = directory / "root.crt"
        self.options = ("--image", IMAGE, "--resolve-image", "never", "--ca-root", own)
        self.options += ("--ca", f"https://{address}:{port}/dir")
        self._lab = lab
        self._log = directory / "log"
        self._pid_file = directory / "pid"
        ports = (port, port + 1, 80, 443)
        command = pebble_command(directory, address, ports, lifetime_s, account_keys=account_keys)
        if name_server:
            command += ["-dnsserver", name_server]
        argv = lab.argv_in(1, "sh", "-c", '"$@" & echo $! >"$0"', str(self._pid_file), *command)
        with self._log.open("w") as log:
            subprocess.run(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(),
                check=True,
            )
        curl = ("curl", "-sf", "--cacert", own, f"https://{address}:{port + 1}/roots/0")
        self.root.write_text(wait_for("Pebble", lambda: lab.enter(1, *curl, check=False).stdout))

    def stop(self) -> None:
        self._lab.enter(1, "sh", "-c", 'kill -9 "$(cat "$0")"', str(self._pid_file))

    def counts(self) -> Counter[str]:
        """How many accounts, orders, certificates and failed checks it has had."""
        return pebble_counts(self._log)

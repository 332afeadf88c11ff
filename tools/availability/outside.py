"""Stands in for the internet: a name server, a mirror of Debian, and the example's public images.

Both servers are real programs, which listen on the lab's switch. `Lab.down` ends them.
"""

import base64
import secrets
import subprocess
import sys
from pathlib import Path

from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.ssh_hosts import SshHosts

ZONE = "example.test"
DOMAIN = f"www.{ZONE}"
_MIRROR_PORT = 8000

_KNOT = """\
server:
  listen: {address}@53
  rundir: {directory}
database:
  storage: {directory}
key:
  - id: site
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: site
    key: site
    action: update
zone:
  - domain: {zone}
    file: {directory}/zone
    acl: site
"""

# As in the official image, no package starts a daemon, and dpkg does not sync.
_DEBIAN = r"""
mkdir -p /root/added/etc/apt /root/added/usr/sbin
cd /root/added
echo 'deb [trusted=yes] {mirror} ./' >etc/apt/sources.list
printf '#!/bin/sh\nexit 101\n' >usr/sbin/policy-rc.d
mkdir -p etc/dpkg/dpkg.cfg.d
echo force-unsafe-io >etc/dpkg/dpkg.cfg.d/speed
chmod +x usr/sbin/policy-rc.d
tar -c --exclude=./apt-repository --exclude='./var/cache/apt/*' --exclude='./var/lib/apt/lists/*' \
    --exclude='./usr/share/doc/*' --exclude='./usr/share/locale/*' --exclude=./etc/apt/sources.list \
    -C {system} . -C /root/added etc/apt/sources.list usr/sbin/policy-rc.d \
    etc/dpkg/dpkg.cfg.d/speed | docker import - debian:13-slim
"""

# The official image has only a static program. The one of conda-forge needs its libraries.
_GARAGE = r"""
tar -ch -C {directory} garage -C / $(ldd {directory}/garage | grep -o '/[^ ]*' | cut -c2-) |
    docker import --change 'CMD ["/garage", "server"]' - dxflrs/garage:v2.2.0
"""


def start_name_server(lab: Lab, directory: Path, records: str = "") -> dict[str, str]:
    """Start Knot with a zone that has these lines, and return the example's variables for it."""
    knot = tool("knot").resolve()
    address = lab.switch.name_server
    secret = base64.b64encode(secrets.token_bytes(32)).decode()
    directory.mkdir()
    (directory / "zone").write_text(
        f"@ 5 SOA ns admin 1 60 60 600 1\n@ 5 NS ns\nns 5 A {address}\n{records}"
    )
    settings = directory / "knot.conf"
    settings.write_text(
        _KNOT.format(address=address, directory=directory, secret=secret, zone=ZONE)
    )
    libraries = ":".join(map(str, knot.glob("usr/lib/*-linux-gnu")))
    command = (f"{knot}/usr/sbin/knotd", "--config", str(settings))
    _start_on_switch(lab, "env", f"LD_LIBRARY_PATH={libraries}", *command)
    return {
        "DNS_NAME": DOMAIN,
        "DNS_ZONE": ZONE,
        "DNS_SERVER": address,
        "DNS_KEY": f"hmac-sha256:site {secret}",
    }


def offer_debian(hosts: SshHosts, builder: int) -> None:
    """Give a host Debian's image, in which apt installs from a mirror in the lab."""
    system = tool("debian-13-image").resolve()
    address = hosts.lab.switch.name_server
    options = ("--bind", address, "--directory", f"{system}/apt-repository", str(_MIRROR_PORT))
    _start_on_switch(hosts.lab, sys.executable, "-m", "http.server", *options)
    import_debian(hosts, builder)


def import_debian(hosts: SshHosts, builder: int) -> None:
    """Give a further host that image, once `offer_debian` has started the mirror."""
    system = tool("debian-13-image").resolve()
    address = hosts.lab.switch.name_server
    hosts.run(builder, _DEBIAN.format(system=system, mirror=f"http://{address}:{_MIRROR_PORT}"))


def offer_garage(hosts: SshHosts, host: int) -> None:
    """Give a host the image of Garage."""
    hosts.run(host, _GARAGE.format(directory=tool("garage").resolve()))


def _start_on_switch(lab: Lab, *command: str) -> None:
    subprocess.run(
        ["setsid", "--fork", "ip", "netns", "exec", lab.switch.name, *command],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True,
    )  # fmt: skip

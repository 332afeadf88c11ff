"""A VPN between lab hosts that is laid out like Tailscale's, but made with `wireguard-go`.

Each host has a tun device with an MTU of 1280 and a single address of 100.64.0.0/10. The routes to
the others are in a table of their own, and the default route stays on the host's usual link.
"""

import contextlib
from collections.abc import Iterator, Sequence

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from tools.lab.lab import Lab

DEVICE = "tailscale0"
MTU = 1280
PORT = 41641
TABLE = 52

_CONFIGURE = f"""
import socket, sys
with socket.socket(socket.AF_UNIX) as control:
    control.connect("/var/run/wireguard/{DEVICE}.sock")
    control.sendall(sys.argv[1].encode())
    assert control.recv(100).startswith(b"errno=0")
"""


def address(host: int) -> str:
    """A host's address in the VPN; no two are in one small subnet."""
    return f"100.{64 + 20 * host}.{host}.7"


def connect(lab: Lab, hosts: Sequence[int]) -> None:
    """Start the VPN; it ends with the hosts."""
    keys = {host: X25519PrivateKey.generate() for host in hosts}
    for host in hosts:
        settings = [
            "set=1",
            f"private_key={keys[host].private_bytes_raw().hex()}",
            f"listen_port={PORT}",
        ]
        for other in set(hosts) - {host}:
            settings += [
                f"public_key={keys[other].public_key().public_bytes_raw().hex()}",
                f"endpoint={lab.host(other).address4}:{PORT}",
                f"allowed_ip={address(other)}/32",
            ]
        lab.enter(host, "sh", "-c", f"env -i $(command -v wireguard-go) {DEVICE} >/dev/null 2>&1")
        lab.enter(host, "python3", "-c", _CONFIGURE, "\n".join(settings) + "\n\n")
        lab.enter(host, "ip", "link", "set", DEVICE, "mtu", str(MTU), "up")
        lab.enter(host, "ip", "rule", "add", "priority", "5270", "lookup", str(TABLE))
        gateway = lab.switch.name_server  # which forwards nothing
        lab.enter(host, "ip", "route", "replace", "default", "via", gateway)
        _give_address(lab, host)


@contextlib.contextmanager
def not_up_yet(lab: Lab, host: int) -> Iterator[None]:
    """Take address and routes from a host, as after a boot before the VPN has connected."""
    lab.enter(host, "ip", "address", "flush", "dev", DEVICE)  # the routes go with it
    try:
        yield
    finally:
        _give_address(lab, host)


def _give_address(lab: Lab, host: int) -> None:
    lab.enter(host, "ip", "address", "add", f"{address(host)}/32", "dev", DEVICE)
    lab.enter(host, "ip", "route", "replace", "100.64.0.0/10", "dev", DEVICE, "table", str(TABLE))

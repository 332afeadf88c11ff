"""Creates and configures the WireGuard device, in the kernel or with the program `wireguard-go`.

`underlay` decides what it holds. The two take the same settings in different encodings: generic
netlink (linux/wireguard.h), and lines on a unix socket (wireguard.com/xplatform). Either way the
device is made on the host, where its UDP socket stays, and then moved to a namespace.
"""

import errno
import os
import shutil
import socket
import struct
import subprocess
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from cluster.errors import FailedPrecondition, Unavailable
from cluster.model.networks.encryption import (
    GET_WIREGUARD,
    KERNEL,
    KEY_BYTES,
    NO_WIREGUARD,
    USER_SPACE,
)
from cluster.network.encryption.underlay_plan import Peer
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.system.netlink_socket import (
    NESTED,
    NetlinkSocket,
    attribute,
    attributes,
    in_order,
)

DEVICE: Final = "stk-wg"
CONTROL_SOCKET: Final = Path(f"/var/run/wireguard/{DEVICE}.sock")
"""Where `wireguard-go` listens. It ends when this file or its device is removed."""

TIMEOUT_S: Final = 10.0
_POLL_S: Final = 0.05

_NETLINK_GENERIC = 16
_CONTROLLER = 16
_GET_FAMILY = 3
_FAMILY_ID = 1
_FAMILY_NAME = 2
_GET = b"\0\1\0\0"  # command and version
_SET = b"\1\1\0\0"
_IFNAME = 2
_PRIVATE_KEY = 3
_LISTEN_PORT = 6
_PEERS = 8
_PUBLIC_KEY = 1
_FLAGS = 3
_ENDPOINT = 4
_KEEPALIVE = 5
_ALLOWED_IPS = 9
_REMOVE_ME = 1
_PRESHARED_KEY = 2
_RX_BYTES = 7
_IP_FAMILY = 1
_IP_ADDRESS = 2
_IP_PREFIX = 3
_NO_KEY: Final = bytes(KEY_BYTES)


def implementation() -> str:
    """Return which WireGuard runs on this host or would be used, "" if it has none."""
    if _is_program_running():
        return USER_SPACE
    if _kernel_family():
        return KERNEL
    return USER_SPACE if shutil.which(USER_SPACE) else ""


def create_device(host: Netlink, inside: Netlink, mtu: int) -> None:
    """Create the device in a namespace, in place of an earlier one, and bring it up.

    Raises:
        FailedPrecondition: the host has no WireGuard.
        Unavailable: `wireguard-go` did not start.
    """
    remove_device(host, inside)
    if _kernel_family():
        host.add_link(DEVICE, "wireguard")
    else:
        _start_program()
    host.set_mtu(DEVICE, mtu)
    time.sleep(_POLL_S)  # wireguard-go pads packets up to the MTU, which it can read only here
    host.move_link(DEVICE, inside.namespace)
    inside.set_up(DEVICE)
    if _is_program_running():
        ProgramDevice().wait_up()


def remove_device(host: Netlink, inside: Netlink) -> None:
    """Remove the device, if it exists, and wait for its program to end."""
    inside.delete_link(DEVICE)
    host.delete_link(DEVICE)  # of a process that ended before it had moved it
    for _ in _attempts(f"{USER_SPACE} did not end"):
        if not _is_program_running():
            break
    CONTROL_SOCKET.unlink(missing_ok=True)  # a program that was killed leaves it behind


def open_device(namespace: str) -> KernelDevice | ProgramDevice:
    """Return the settings of the device in a namespace."""
    return ProgramDevice() if _is_program_running() else KernelDevice(namespace)


class ProgramDevice:
    """The device of `wireguard-go`; methods raise `OSError` if it refuses."""

    def wait_up(self) -> None:
        """Wait until `wireguard-go` notices that its device is up, which takes up to a second.

        Only then does it report a port that is in use.
        """
        for _ in _attempts(f"{USER_SPACE} did not open a port"):
            if self._values("listen_port"):
                return

    def peers(self) -> dict[bytes, int]:
        """Return the public keys of the peers, each with the bytes that came from it."""
        found = self._request("get=1")
        keys = (bytes.fromhex(value) for name, value in found if name == "public_key")
        counts = (int(value) for name, value in found if name == "rx_bytes")
        return dict(zip(keys, counts, strict=True))

    def expect(self, key: bytes) -> None:
        """Add a peer whose handshakes are counted and fail, as nobody has its preshared key."""
        unknown = os.urandom(KEY_BYTES)
        self._request("set=1", f"public_key={key.hex()}", f"preshared_key={unknown.hex()}")

    def set_own(self, private_key: bytes, port: int) -> None:
        """Set this node's key and port; setting the same values again disturbs no session."""
        self._request("set=1", f"private_key={private_key.hex()}")
        if self._values("listen_port") != [str(port)]:
            self._request("set=1", f"listen_port={port}")

    def set_peers(self, peers: Mapping[bytes, Peer | None]) -> None:
        """Add or change peers in order, and remove those that are None."""
        lines = []
        for key, peer in peers.items():
            lines.append(f"public_key={key.hex()}")
            if peer is None:
                lines.append("remove=true")
                continue
            address = f"[{peer.address}]" if ":" in peer.address else peer.address
            lines += (
                f"preshared_key={_NO_KEY.hex()}",
                f"endpoint={address}:{peer.port}",
                f"allowed_ip={peer.inner_address}/32",
                f"persistent_keepalive_interval={peer.keepalive_s}",
            )
        self._request("set=1", *lines)

    def _values(self, name: str) -> list[str]:
        return [value for key, value in self._request("get=1") if key == name]

    def _request(self, *lines: str) -> list[tuple[str, str]]:
        with _connect() as connection, connection.makefile() as response:
            connection.sendall("".join(f"{line}\n" for line in (*lines, "")).encode())
            found = []
            while line := response.readline().strip():
                key, _, value = line.partition("=")
                found.append((key, value))
        if code := abs(int(dict(found).get("errno", errno.EPIPE))):
            raise OSError(code, os.strerror(code))
        return found


class KernelDevice:
    """The kernel's device, with the methods of `ProgramDevice`."""

    def __init__(self, namespace: str) -> None:
        self._namespace = namespace
        self._name = attribute(_IFNAME, DEVICE.encode() + b"\0")

    def peers(self) -> dict[bytes, int]:
        """Return the public keys of the peers, each with the bytes that came from it."""
        with self._open() as kernel:
            parts = kernel.dump(_kernel_family(), _GET + self._name)
        lists = (attributes(part, len(_GET)).get(_PEERS, b"") for part in parts)
        peers = (attributes(peer) for one in lists for _, peer in in_order(one))
        return {  # a peer that goes on in the next part has only its key there
            peer[_PUBLIC_KEY]: struct.unpack("=Q", peer[_RX_BYTES])[0]
            for peer in peers
            if _RX_BYTES in peer
        }

    def expect(self, key: bytes) -> None:
        """Add a peer whose handshakes are counted and fail."""
        peer = attribute(_PUBLIC_KEY, key) + attribute(_PRESHARED_KEY, os.urandom(KEY_BYTES))
        self._set([_list_of_one(_PEERS, peer)])

    def set_own(self, private_key: bytes, port: int) -> None:
        """Set this node's key and port."""
        self._set([attribute(_PRIVATE_KEY, private_key) + attribute(_LISTEN_PORT, _u16(port))])

    def set_peers(self, peers: Mapping[bytes, Peer | None]) -> None:
        """Change peers with a request for each, as the size of a request is limited."""
        self._set(_list_of_one(_PEERS, _encoded(key, peer)) for key, peer in peers.items())

    def _set(self, requests: Iterable[bytes]) -> None:
        family = _kernel_family()
        with self._open() as kernel:
            for settings in requests:
                kernel.request(family, _SET + self._name + settings)

    def _open(self) -> closing[NetlinkSocket]:
        with namespaces.inside(self._namespace):
            return closing(NetlinkSocket(_NETLINK_GENERIC))


def _encoded(key: bytes, peer: Peer | None) -> bytes:
    if peer is None:
        return attribute(_PUBLIC_KEY, key) + attribute(_FLAGS, struct.pack("=I", _REMOVE_ME))
    family, layout = (
        (socket.AF_INET6, "!H4x16s4x") if ":" in peer.address else (socket.AF_INET, "!H4s8x")
    )
    endpoint = _u16(family) + struct.pack(layout, peer.port, socket.inet_pton(family, peer.address))
    allowed = (
        attribute(_IP_FAMILY, _u16(socket.AF_INET))
        + attribute(_IP_ADDRESS, socket.inet_aton(peer.inner_address))
        + attribute(_IP_PREFIX, bytes([32]))
    )
    return (
        attribute(_PUBLIC_KEY, key)
        + attribute(_PRESHARED_KEY, _NO_KEY)
        + attribute(_ENDPOINT, endpoint)
        + attribute(_KEEPALIVE, _u16(peer.keepalive_s))
        + _list_of_one(_ALLOWED_IPS, allowed)
    )


def _list_of_one(kind: int, member: bytes) -> bytes:
    return attribute(kind | NESTED, attribute(NESTED, member))


def _u16(value: int) -> bytes:
    return struct.pack("=H", value)


def _kernel_family() -> int:
    """Return the number of WireGuard's netlink family, 0 for none; asking loads the module."""
    request = bytes([_GET_FAMILY, 1, 0, 0]) + attribute(_FAMILY_NAME, b"wireguard\0")
    try:
        with closing(NetlinkSocket(_NETLINK_GENERIC)) as kernel:
            (found,) = kernel.request(_CONTROLLER, request)
    except FileNotFoundError:
        return 0
    return int(struct.unpack("=H", attributes(found, len(_GET))[_FAMILY_ID])[0])


def _start_program() -> None:
    """Start `wireguard-go`, which detaches itself once it has its device and its socket."""
    program = shutil.which(USER_SPACE)
    if program is None:
        raise FailedPrecondition(f"this node {NO_WIREGUARD}; {GET_WIREGUARD}")
    done = subprocess.run(
        [program, DEVICE],
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
        env={},  # with LOG_LEVEL it would keep the pipes open
        cwd="/",
        start_new_session=True,
    )
    if done.returncode:
        reason = (done.stderr + done.stdout).strip().rpartition("\n")[2]
        raise Unavailable(f"{USER_SPACE} did not start: {reason}")
    ProgramDevice().peers()  # it responds once it has set an MTU of its own


def _is_program_running() -> bool:
    with suppress(FileNotFoundError, ConnectionRefusedError), _connect():
        return True
    return False


@contextmanager
def _connect() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(TIMEOUT_S)
        connection.connect(str(CONTROL_SOCKET))
        yield connection


def _attempts(failure: str) -> Iterator[None]:
    """Yield at short intervals, and raise `Unavailable` when the time is over."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        yield
        time.sleep(_POLL_S)
    raise Unavailable(f"{failure} within {TIMEOUT_S:.0f} s")

"""Keeps this node's key, and the namespace through which encrypted networks reach other nodes.

`cluster.network.data_plane` has one `Underlay`, and `underlay_plan` computes its settings. The
vxlan devices of encrypted networks have their UDP socket in this namespace, whose only device is
WireGuard's. So no rule has to keep plain text in or other hosts out: there is no other way, also
while the device is missing. The namespace exists only while the node has such a network.

When another node announces its next key, that key is added as a peer with which no handshake
succeeds. WireGuard gives an address to only one peer, so packets under the next key would be
dropped while the former key has the address. Without a handshake they wait in their sender's queue
instead, until `follow_keys` sees the attempt and moves the address.
"""

import errno
import time
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import FailedPrecondition, InvalidArgument, Unavailable
from cluster.model.networks.encryption import KeyStatus, NodeKey, WireGuardInfo, key_bytes
from cluster.network.encryption import wireguard
from cluster.network.encryption.underlay_plan import Peer, UnderlayPlan, with_keys_in_use
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.runtime.log import log
from cluster.system.durable_files import make_directory, write_atomically

NAMESPACE: Final = "stkwire"
KEY_FILE: Final = "wireguard-key.json"
_INNER_PREFIX: Final = 16
LAST_PACKETS_S: Final = 2.0
"""How long the peer with a node's former key stays at least, to send what it has queued. It has no
address by then, so nothing is accepted from it."""

_WATCH_S: Final = 30.0
"""How long an announced key is polled for rapidly; its node may fail before it uses the key."""

_CLOSE_POLL_S: Final = 0.005  # packets under the next key wait until the poll sees the handshake
_SLOW_POLL_S: Final = 1.0


class Underlay:
    """The namespace with its device, for the network thread only, but for `key_status`."""

    def __init__(self, host: Netlink, directory: Path) -> None:
        """Read the key from a directory; the kernel is not changed yet."""
        self._host = host
        self._path = directory / KEY_FILE
        self._key = _read_key(self._path)
        self._inside: Netlink | None = None
        self._applied: UnderlayPlan | None = None
        # replaced keys of peers, with the time at which each is removed
        self._former: dict[bytes, float] = {}
        self._in_use: set[bytes] = set()  # next keys of the view from which a handshake came
        self._watched_until_s = 0.0

    def key_status(self) -> KeyStatus:
        """Return the public key, and which implementation of WireGuard this node would use."""
        key = self._key
        info = WireGuardInfo(
            public_key=key.public_key if key else "", implementation=wireguard.implementation()
        )
        return KeyStatus(node_id=key.node_id if key else "", info=info)

    def set_key(self, key: NodeKey | None) -> None:
        """Store another key, or delete it; the next `apply` uses it.

        Raises:
            InvalidArgument: it is not a key.
            FatalStorageError: it cannot be stored.
        """
        if key is None:
            self._path.unlink(missing_ok=True)
        elif not _is_valid(key):
            raise InvalidArgument("key: want 32 bytes in base64 for each half")
        else:
            make_directory(self._path.parent)
            write_atomically(self._path, [msgspec.json.encode(key)])
        self._key = key
        self._applied = None

    def open(self) -> Netlink:
        """Return the namespace, and create it if it does not exist."""
        if self._inside is None:
            if not namespaces.exists(NAMESPACE):
                namespaces.create(NAMESPACE)
            self._inside = Netlink(NAMESPACE)
        return self._inside

    def apply(self, plan: UnderlayPlan) -> None:
        """Apply a plan; sessions with peers that stay are not disturbed.

        Raises:
            ClusterError: the node lacks WireGuard, its key or its port.
            OSError: the kernel or `wireguard-go` refused.
        """
        inside = self.open()
        if self._key is None:
            wireguard.remove_device(self._host, inside)
            raise Unavailable("this node has no key for WireGuard yet: its stackd makes one")
        self._in_use &= plan.next_keys.keys()
        plan = with_keys_in_use(plan, self._in_use)
        link = inside.links().get(wireguard.DEVICE)
        is_link_usable = link is not None and link.is_up and link.mtu == plan.mtu
        has_expired_key = any(end_s < time.monotonic() for end_s in self._former.values())
        if is_link_usable and plan == self._applied and not has_expired_key:
            return
        before = self._applied
        self._applied = None  # until the change has succeeded
        if not is_link_usable or inside.addresses() != {plan.inner_address}:
            wireguard.create_device(self._host, inside, plan.mtu)
            inside.add_address(wireguard.DEVICE, plan.inner_address, _INNER_PREFIX)
            log.info("started WireGuard", implementation=wireguard.implementation(), port=plan.port)
            before = None
        self._configure(self._key, before, plan)
        self._applied = plan

    def follow_keys(self) -> float | None:
        """Change to the next keys that peers have begun to use; errors as of `apply`.

        Returns:
            The seconds until the next call, None if no key is expected.
        """
        before = self._applied
        if before is None or self._key is None or not before.next_keys:
            return None
        received = wireguard.open_device(NAMESPACE).peers()
        if in_use := set(filter(received.get, before.next_keys)):
            self._in_use |= in_use
            plan = with_keys_in_use(before, in_use)
            self._applied = None
            self._configure(self._key, before, plan)
            self._applied = plan
        return _CLOSE_POLL_S if time.monotonic() < self._watched_until_s else _SLOW_POLL_S

    def close(self) -> None:
        """Close the socket and leave namespace and device in place."""
        if self._inside is not None:
            self._inside.close()
        self._inside = self._applied = None

    def remove(self) -> None:
        """Remove namespace and device, if they exist."""
        if self._inside is not None or namespaces.exists(NAMESPACE):
            wireguard.remove_device(self._host, self.open())
            self.close()
            namespaces.remove(NAMESPACE)

    def _configure(self, key: NodeKey, before: UnderlayPlan | None, plan: UnderlayPlan) -> None:
        """Change the device's key, port and peers from the plan `before` to `plan`.

        With `before` None, the peers are read from the device. A peer whose address has gone to
        another key stays for `LAST_PACKETS_S`.
        """
        device = wireguard.open_device(NAMESPACE)
        known = before.peers if before is not None else dict.fromkeys(device.peers())
        now_s = time.monotonic()
        addresses = {peer.inner_address for peer in plan.peers.values()}
        expected = set(before.next_keys if before is not None else ())
        unwanted = {*known, *expected, *self._former} - {*plan.peers, *plan.next_keys}
        for public in unwanted:
            peer = known.get(public)
            if peer is not None and peer.inner_address in addresses:
                self._former[public] = now_s + LAST_PACKETS_S
        self._former = {
            one: self._former[one] for one in unwanted if self._former.get(one, 0) > now_s
        }
        gone: dict[bytes, Peer | None] = dict.fromkeys(unwanted - self._former.keys())
        changed = {public: peer for public, peer in plan.peers.items() if known.get(public) != peer}
        try:
            if before is None or before.port != plan.port:
                device.set_own(key_bytes(key.private_key), plan.port)
        except OSError as error:
            device.set_peers(gone)
            if error.errno != errno.EADDRINUSE:
                raise
            raise FailedPrecondition(
                f"UDP port {plan.port} is in use on this node: stop what listens there, or choose"
                " another with 'stack cluster encryption --port'"
            ) from error
        # a peer that has just answered a handshake would begin none for 5 s, so it is made anew
        device.set_peers(dict.fromkeys(expected & plan.peers.keys()))
        device.set_peers(changed | gone)  # a node's new key takes its address from the former one
        for public in plan.next_keys.keys() - expected:
            device.expect(public)
            self._watched_until_s = now_s + _WATCH_S


def _read_key(path: Path) -> NodeKey | None:
    """Return the stored key. Without one `stackd` makes another, as for a rotation."""
    try:
        key = msgspec.json.decode(path.read_bytes(), type=NodeKey)
    except FileNotFoundError:
        return None
    except OSError, msgspec.DecodeError:
        log.warning("cannot read the key for WireGuard", path=str(path))
        return None
    return key if _is_valid(key) else None


def _is_valid(key: NodeKey) -> bool:
    return bool(key_bytes(key.private_key) and key_bytes(key.public_key))

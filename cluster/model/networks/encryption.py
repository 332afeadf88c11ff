"""Network encryption: which networks use it, and the WireGuard status that a node reports.

A network is encrypted if its VNI (vxlan ID) has the bit `ENCRYPTED_VNI` set. No kernel makes a
vxlan device with that number, so no node can join such a network in plain text by mistake.
"""

import binascii
from typing import Final

import msgspec

from cluster.model.spec_struct import Labels, SpecStruct
from cluster.model.units import MAX_PORT
from stack.engine_api.well_known import (
    DEFAULT_ENCRYPTION_PORT,
    ENCRYPT_LABEL,
    ENCRYPTION_PORT_LABEL,
)

_FIRST_UNPRIVILEGED_PORT: Final = 1024

ENCRYPTED_VNI: Final = 1 << 24
"""Vxlan has 24 bits for the VNI."""

ENCRYPTION_OVERHEAD_BYTES: Final = 60
"""How much smaller packets are than in a plain network: WireGuard's header and tag (32), and the
UDP and IPv4 headers (28) of the vxlan tunnel inside."""

KEY_BYTES: Final = 32


KERNEL: Final = "kernel"
USER_SPACE: Final = "wireguard-go"

NO_WIREGUARD: Final = "has neither the kernel module wireguard nor the program wireguard-go"
GET_WIREGUARD: Final = "install one of them (Linux has the module from 5.6 on)"


class WireGuardInfo(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A node's public key in base64, and `KERNEL`, `USER_SPACE` or "" if it has neither.

    During a rotation `next_public_key` is the key that it is about to use.
    """

    public_key: str = ""
    next_public_key: str = ""
    implementation: str = ""


class NodeKey(msgspec.Struct, frozen=True, kw_only=True):
    """A node's X25519 key pair in base64. A host that joins again is another node."""

    node_id: str
    private_key: str
    public_key: str

    def __repr__(self) -> str:
        """Leave the private key out."""
        return f"NodeKey(public_key={self.public_key!r})"


class KeyStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What the network process says of its key; `node_id` is "" if it has none."""

    node_id: str = ""
    info: WireGuardInfo = WireGuardInfo()


def is_encrypted(vni: int) -> bool:
    """Whether the network with this VNI is encrypted."""
    return bool(vni & ENCRYPTED_VNI)


def vxlan_id(vni: int) -> int:
    """Return the number that a network's packets carry."""
    return vni & ~ENCRYPTED_VNI


def encrypts_all(cluster_labels: Labels) -> bool:
    """Whether every new network of a cluster is encrypted."""
    return cluster_labels.get(ENCRYPT_LABEL, "false") != "false"


def encryption_port(cluster_labels: Labels) -> int:
    """Return the UDP port of WireGuard on all nodes; 0 if the label is no port from 1024 on."""
    text = cluster_labels.get(ENCRYPTION_PORT_LABEL, str(DEFAULT_ENCRYPTION_PORT))
    is_number = text.isascii() and text.isdecimal() and len(text) <= len(str(MAX_PORT))
    return int(text) if is_number and _FIRST_UNPRIVILEGED_PORT <= int(text) <= MAX_PORT else 0


def key_bytes(text: str) -> bytes:
    """Decode a key; return b"" unless the text is a key in canonical base64."""
    try:
        key = binascii.a2b_base64(text)
    except ValueError:
        return b""
    return key if len(key) == KEY_BYTES and key_text(key) == text else b""


def key_text(key: bytes) -> str:
    """Encode a key as WireGuard's tools show it."""
    return binascii.b2a_base64(key, newline=False).decode()

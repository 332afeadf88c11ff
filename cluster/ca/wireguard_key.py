"""Makes a node's key for WireGuard; the daemon's `encryption_key` gives it to `stack-netd`."""

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from cluster.model.networks.encryption import NodeKey, key_text


def new_node_key(node_id: str) -> NodeKey:
    """Return a new key pair."""
    key = X25519PrivateKey.generate()
    return NodeKey(
        node_id=node_id,
        private_key=key_text(key.private_bytes_raw()),
        public_key=key_text(key.public_key().public_bytes_raw()),
    )

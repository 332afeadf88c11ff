"""Computes an identity of a file, by which a client and a node find that they see the same one."""

import hashlib


def path_identity(boot_id: str, network_namespace: int, device: int, inode: int) -> str:
    """Return a digest that is equal for two processes of one host that see the same file.

    Device and inode are equal on machines that were cloned from one disk, which the boot ID tells
    apart. Hosts and containers that share a kernel differ in the inode of their network namespace.
    """
    return hashlib.sha256(f"{boot_id} {network_namespace} {device} {inode}".encode()).hexdigest()

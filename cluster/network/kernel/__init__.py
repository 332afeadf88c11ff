"""Talks to the kernel: namespaces, netlink, nftables and conntrack."""

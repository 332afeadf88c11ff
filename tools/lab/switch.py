"""The network of a lab: a switch with a link to each host, and no uplink."""

import hashlib
import ipaddress

from tools.lab.host import NETNS, Host, run

SUBNET6 = ipaddress.IPv6Network("2001:2:0:77::/64")
"""Of the range for measurements between machines (RFC 5180); the same in all labs."""


class Switch:
    """A bridge in a network namespace of its own."""

    def __init__(self, name: str, subnet: ipaddress.IPv4Network) -> None:
        """Name the switch of a lab; `up` makes it."""
        self.name = name
        self.subnet = subnet

    @property
    def exists(self) -> bool:
        """Whether it is there."""
        return (NETNS / self.name).exists()

    @property
    def name_server(self) -> str:
        """The address of a name server that refuses all queries."""
        return str(self.subnet[-2])

    @property
    def name_server6(self) -> str:
        """Its IPv6 address."""
        return str(SUBNET6[0xFFFE])

    def up(self) -> None:
        """Make it, if it is not there."""
        if self.exists:
            return
        run("ip", "netns", "add", self.name)
        run("ip", "-n", self.name, "link", "add", "bridge", "type", "bridge", "mcast_snooping", "0")
        # By default a bridge takes the hardware address of a cable, and changes it with the cables.
        run("ip", "-n", self.name, "link", "set", "bridge", "address", "02:00:00:00:00:fe")
        # A server at this address refuses queries at once, which would otherwise time out.
        run(
            "ip",
            "-n",
            self.name,
            "address",
            "add",
            f"{self.name_server}/{self.subnet.prefixlen}",
            "dev",
            "bridge",
        )
        own = f"{self.name_server6}/{SUBNET6.prefixlen}"
        run("ip", "-n", self.name, "address", "add", own, "dev", "bridge", "nodad")
        # By default a kernel refuses six times and then once a second: the others would time out.
        unlimited = "cd /proc/sys/net; echo 0 >ipv4/icmp_ratemask; echo 0 >ipv6/icmp/ratelimit"
        run("ip", "netns", "exec", self.name, "sh", "-c", unlimited)
        for device in ("lo", "bridge"):
            run("ip", "-n", self.name, "link", "set", device, "up")

    def plug_in(self, host: Host) -> None:
        """Make a host's network namespace and its cable to the switch."""
        self.unplug(host)
        run("ip", "netns", "add", host.label)
        run(
            *("ip", "link", "add", host.name, "netns", self.name, "type", "veth", "peer"),
            *("name", "eth0", "address", hardware_address(host), "netns", host.label),
        )
        run("ip", "-n", self.name, "link", "set", host.name, "master", "bridge", "up")
        # The link has its IPv6 addresses at once, and keeps them while it is down.
        at_once = "cd /proc/sys/net/ipv6/conf/eth0; echo 0 >accept_dad; echo 1 >keep_addr_on_down"
        run("ip", "netns", "exec", host.label, "sh", "-c", at_once)
        self.give_addresses(host)
        for device in ("lo", "eth0"):
            run("ip", "-n", host.label, "link", "set", device, "up")

    def plug_in_tap(self, host: Host) -> None:
        """Make the cable of an emulated host, which is a tap device with the host's name."""
        self.unplug(host)
        run("ip", "-n", self.name, "tuntap", "add", host.name, "mode", "tap")
        run("ip", "-n", self.name, "link", "set", host.name, "master", "bridge", "up")

    def give_addresses(self, host: Host) -> None:
        """Let a host's link have the addresses of its families, and not the other."""
        addresses = {
            "ipv4": (f"{host.address4}/{self.subnet.prefixlen}",),
            "ipv6": (f"{host.address6}/{SUBNET6.prefixlen}", "nodad"),
        }
        for family, address in addresses.items():
            is_wanted = host.families in {family, "both"}
            verb = "replace" if is_wanted else "delete"
            run("ip", "-n", host.label, "address", verb, *address, "dev", "eth0", check=is_wanted)

    def unplug(self, host: Host) -> None:
        """Remove a host's cable and network namespace."""
        if self.exists:
            # The kernel takes a namespace apart some time later; the cable's name must be free at once.
            run("ip", "-n", self.name, "link", "delete", host.name, check=False)
        if (NETNS / host.label).exists():
            run("ip", "netns", "delete", host.label)

    def set_link(self, host: Host, state: str, *, check: bool = True) -> None:
        """Pull a host's cable out ("down"), or plug it in again ("up")."""
        run("ip", "-n", self.name, "link", "set", host.name, state, check=check)

    def down(self) -> None:
        """Remove it, if it is there."""
        if self.exists:
            run("ip", "netns", "delete", self.name)


def hardware_address(host: Host) -> str:
    """The address of a host's network card, which keeps it while the power is off.

    With a new one, its peers would for half a minute send to the old.
    """
    digest = hashlib.sha256(host.label.encode()).digest()
    return ":".join(f"{byte:02x}" for byte in (0x02, *digest[:5]))  # 02: given locally

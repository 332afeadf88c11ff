"""Determines at which IP addresses a node listens and is reached, from options or interfaces."""

import contextlib
import fcntl
import ipaddress
import socket
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from cluster.api.local_node import MemberRequest
from cluster.daemon.membership.state_dir import Membership
from cluster.daemon.settings.config import DEFAULT_PORT
from cluster.errors import InvalidArgument
from cluster.model.networks.address_family import ONE_FAMILY
from cluster.model.units import MAX_PORT

_SIOCGIFADDR = 0x8915
_ENGINE_INTERFACES = ("docker", "br-", "veth", "stk", "lo")  # the engine's, stack-netd's, loopback
_IPV6_ADDRESSES = Path("/proc/net/if_inet6")
_NOT_LASTING = 0x01 | 0x08 | 0x20  # IFA_F_TEMPORARY, IFA_F_DADFAILED, IFA_F_DEPRECATED
_IPV6_ADDR_PREFERENCES = 72  # a socket option of RFC 5014
_IPV6_PREFER_SRC_PUBLIC = 2  # its value that avoids temporary addresses
_LONGEST_INTERFACE_NAME = 15
_ADDRESS_IN_IFREQ = slice(20, 24)  # where the kernel's `struct ifreq` has an IPv4 address
_VPN_RANGES = (ipaddress.ip_network("100.64.0.0/10"), ipaddress.ip_network("fd7a:115c:a1e0::/48"))
"""Where Tailscale and similar VPNs take their addresses from."""


class NodeAddresses(NamedTuple):
    """The addresses of a node that becomes a member; `data_host` is "" for `advertise_host`."""

    listen_addr: str  # host:port
    advertise_host: str  # IP address
    manager_addr: str  # the advertised address with the port
    data_host: str = ""  # IP address to which other nodes send overlay network traffic


def resolve_addresses(request: MemberRequest, remotes: Sequence[str] = ()) -> NodeAddresses:
    """Return the addresses that a user has given, or else those that this machine has.

    A node that joins advertises the address that it uses to reach the first of `remotes`
    (host:port).

    Raises:
        InvalidArgument: an address is invalid, or cannot be chosen.
    """
    listen_host, port = resolve_listen_addr(request.listen_addr)
    if remotes and not request.advertise_addr:
        host = address_towards(remotes[0])
    else:
        is_certain = bool(request.data_path_addr)
        host = resolve_advertise_addr(request.advertise_addr, listen_host, is_certain=is_certain)
    return NodeAddresses(
        listen_addr=with_port(listen_host, port),
        advertise_host=host,
        manager_addr=with_port(host, port),
        data_host=resolve_data_path_addr(request.data_path_addr, host),
    )


def with_port(addr: str, default_port: int = DEFAULT_PORT) -> str:
    """Return `addr` (host or host:port) with a port."""
    host, port = _split(addr, default_port)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def resolve_listen_addr(addr: str) -> tuple[str, int]:
    """Return the IP address and port to listen on.

    `addr` is host:port, host or an interface's name; empty means all addresses.

    Raises:
        InvalidArgument: it is neither an IP address nor an interface with one.
    """
    if not addr:
        return "0.0.0.0", DEFAULT_PORT  # noqa: S104 - other nodes must reach it
    host, port = _split(addr, DEFAULT_PORT)
    return _ip_of(host, "listen address"), port


def resolve_advertise_addr(addr: str, listen_host: str, *, is_certain: bool = False) -> str:
    """Return the IP address under which other nodes reach this one.

    Args:
        addr: IP address (a port is ignored) or an interface's name; empty means: choose.
        listen_host: the address listened on, taken when it is a single one.
        is_certain: the user has also given a data path address. A private address that is not this
            machine's is then accepted, as that of a router (1:1 NAT).

    Raises:
        InvalidArgument: the address is private and not this machine's (without `is_certain`), or
            this machine has no address or several to choose from.
    """
    if addr:
        host, _ = _split(addr, DEFAULT_PORT)
        ip = _ip_of(host, "advertise address")
        _check_reachable(ip, "advertise address")
        if not is_certain and not is_own(ip) and not ipaddress.ip_address(ip).is_global:
            raise InvalidArgument(
                f"{_not_own_text('advertise address', ip)}; if a router forwards it to this machine"
                " (1:1 NAT), also set --data-path-addr, the address to which other nodes send"
                " overlay network traffic"
            )
        return ip
    if not ipaddress.ip_address(listen_host).is_unspecified:
        return listen_host
    found = own_addresses()
    found = [(name, ip) for name, ip in found if ":" not in ip] or found
    if len(found) == 1:
        return found[0][1]
    if not found:
        raise InvalidArgument(
            "could not choose an IP address to advertise: this machine has only loopback addresses"
            " - specify one with --advertise-addr"
        )
    listed = " and ".join(f"{ip} on {name}" for name, ip in found)
    raise InvalidArgument(
        "could not choose an IP address to advertise since this system has multiple addresses"
        f" on different interfaces ({listed}) - specify one with --advertise-addr"
    )


def address_towards(remote: str) -> str:
    """Return the IP address this machine uses to reach a remote host:port; sends nothing.

    For a name with addresses of both families it is the IPv4 one, if there is a route.
    """
    host, port = _split(remote, DEFAULT_PORT)
    remedy = "check it, or give this node's own address with --advertise-addr"
    try:
        *preferred, last = sorted(socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM))
        for family, *_, target in preferred:
            with contextlib.suppress(OSError):
                return _source_towards(family, target)
        family, *_, target = last
        is_ipv6 = family == socket.AF_INET6
        if all((":" in ip) != is_ipv6 for _, ip in own_addresses()):
            remedy = f"this machine has no IPv{6 if is_ipv6 else 4} address; {ONE_FAMILY}"
        return _source_towards(family, target)
    except OSError as error:
        raise InvalidArgument(
            f"manager address {remote!r} cannot be reached from here: {error.strerror or error};"
            f" {remedy}"
        ) from error


def resolve_data_path_addr(addr: str, advertise_host: str) -> str:
    """Return the IP address for overlay network traffic, "" if that is the advertised address.

    `addr` is an IP address or an interface's name; empty means the advertised one.

    Raises:
        InvalidArgument: it is neither an IP address nor an interface with one, or that of another
            machine.
    """
    ip = _ip_of(addr, "data path address") if addr else advertise_host
    if ip == advertise_host:
        return ""
    _check_reachable(ip, "data path address")
    if not is_own(ip) and not ipaddress.ip_address(ip).is_global:
        raise InvalidArgument(
            f"{_not_own_text('data path address', ip)}; give one of these, or the advertised one"
        )
    return ip


def is_own(ip: str) -> bool:
    """Whether an IP address is one of this machine."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ip, 0))
        except OSError:
            return False
    return True


def own_addresses() -> list[tuple[str, str]]:
    """Return (interface, IP address) of this machine, without loopback and the engine's.

    An interface has at most one address of each family here.
    """
    names = [name for _, name in socket.if_nameindex() if not name.startswith(_ENGINE_INTERFACES)]
    found = ((name, of(name)) for of in (_interface_ipv4, _interface_ipv6) for name in names)
    return [(name, ip) for name, ip in found if ip]


def with_addresses(
    membership: Membership, advertise_addr: str, data_path_addr: str = ""
) -> Membership:
    """Return a membership of the same node at other addresses; empty ones stay as they are.

    Raises:
        InvalidArgument: an address cannot lead to this machine.
    """
    host = membership.advertise_addr
    is_translated = membership.is_translated
    data_host = membership.data_addr
    if advertise_addr:
        is_certain = bool(data_path_addr or data_host)
        host = resolve_advertise_addr(advertise_addr, "", is_certain=is_certain)
        is_translated = not is_own(host)
    if data_path_addr:
        data_host = resolve_data_path_addr(data_path_addr, host)
    listen_host, port = resolve_listen_addr(membership.listen_addr)
    if listen_host == membership.advertise_addr and not is_translated:
        listen_host = host
    return msgspec.structs.replace(
        membership,
        advertise_addr=host,
        data_addr="" if data_host == host else data_host,
        is_translated=is_translated,
        listen_addr=with_port(listen_host, port),
    )


def with_current_address(membership: Membership) -> Membership:
    """Return a worker's membership with its new address, if that has changed, as by DHCP.

    The new address is the one from which the worker reaches its managers now. A manager's address
    is never changed automatically, because the other nodes look for it at its old address.
    Nor does a worker leave a VPN: after a boot, the default route is there before the VPN is.
    """
    is_lost = not membership.is_translated and not is_own(membership.advertise_addr)
    if not is_lost or membership.role != "worker" or not membership.managers:
        return membership
    try:
        moved = with_addresses(membership, address_towards(membership.managers[0]))
    except InvalidArgument:  # there is no network yet
        return membership
    if _is_in_vpn(membership.advertise_addr) and not _is_in_vpn(moved.advertise_addr):
        return membership
    return moved


def _is_in_vpn(ip: str) -> bool:
    return any(ipaddress.ip_address(ip) in addresses for addresses in _VPN_RANGES)


def seeds_of(membership: Membership) -> tuple[str, ...]:
    """Return managers (host:port) to try when those of the last session are gone.

    A manager includes its own address, since after `--force-new-cluster` it may be the only
    manager.
    """
    own = (membership.manager_addr,) if membership.role == "manager" else ()
    return tuple(dict.fromkeys((*membership.managers, *own)))


def listening_place(membership: Membership) -> tuple[str, int]:
    """Return the IP address and port on which a manager listens.

    Clients send 0.0.0.0 for "all addresses". On a node that advertises an IPv6 address, that
    includes IPv6.
    """
    host, port = resolve_listen_addr(membership.listen_addr)
    is_for_ipv6 = ipaddress.ip_address(host).is_unspecified and ":" in membership.advertise_addr
    return "::" if is_for_ipv6 else host, port


def way_to(manager_addr: str, membership: Membership) -> str:
    """Return the host:port on which this node connects to a manager.

    That is the manager's advertised address, with one exception. A node behind 1:1 NAT reaches its
    own manager at the listening address, because not every router forwards a machine's packets back
    to that machine.
    """
    if not membership.is_translated or manager_addr != membership.manager_addr:
        return manager_addr
    host, port = listening_place(membership)
    if ipaddress.ip_address(host).is_unspecified:
        host = "::1" if ":" in host else "127.0.0.1"
    return with_port(host, port)


def _split(addr: str, default_port: int) -> tuple[str, int]:
    host = addr
    port = str(default_port)
    if addr.startswith("["):
        host, _, rest = addr[1:].partition("]")
        port = rest.removeprefix(":") or port
    elif addr.count(":") == 1:
        host, _, port = addr.partition(":")
    if not host or not port.isdecimal() or not 0 < int(port) <= MAX_PORT:
        raise InvalidArgument(
            f"invalid address {addr!r}: write HOST or HOST:PORT with a port from 1 to 65535"
        )
    return host, int(port)


def _source_towards(family: int, target: tuple[object, ...]) -> str:
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        if family == socket.AF_INET6:
            probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
        probe.connect(target)
        ip = _ip_of(probe.getsockname()[0], "own address")
    _check_reachable(ip, "own address")
    return ip


def _ip_of(host: str, what: str) -> str:
    try:
        address = ipaddress.ip_address(host)
        return str(getattr(address, "ipv4_mapped", None) or address)
    except ValueError:
        ip = _interface_ipv4(host) or _interface_ipv6(host)
    if ip is None:
        raise InvalidArgument(
            f"{what} {host!r} is neither an IP address nor an interface with one;"
            " `ip addr` lists both"
        )
    return ip


def _interface_ipv4(name: str) -> str | None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            answer = fcntl.ioctl(
                probe.fileno(),
                _SIOCGIFADDR,
                struct.pack("256s", name.encode()[:_LONGEST_INTERFACE_NAME]),
            )
        except OSError:
            return None
    return socket.inet_ntoa(answer[_ADDRESS_IN_IFREQ])


def _interface_ipv6(name: str) -> str | None:
    """Return an interface's lowest IPv6 address that is permanent and has global scope."""
    lines = _IPV6_ADDRESSES.read_text().splitlines() if _IPV6_ADDRESSES.exists() else []
    found = [
        ipaddress.IPv6Address(int(digits, 16))
        for digits, _, _, scope, flags, device in map(str.split, lines)
        if device == name and not int(scope, 16) and not int(flags, 16) & _NOT_LASTING
    ]
    return str(min(found)) if found else None


def _check_reachable(ip: str, what: str) -> None:
    address = ipaddress.ip_address(ip)
    if address.is_unspecified or address.is_multicast:
        raise InvalidArgument(f"{what} must be a non-zero IP address of one machine, not {ip}")
    if address.version == 6 and (address.is_link_local or "%" in ip):
        raise InvalidArgument(
            f"{what} {ip} is link-local: use a global or unique local IPv6 address"
        )


def _not_own_text(what: str, ip: str) -> str:
    listed = ", ".join(own for _, own in own_addresses()) or "none beside loopback"
    return f"{what} {ip} is not an address of this machine (it has: {listed})"

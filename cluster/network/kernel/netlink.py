"""Reads and changes links, addresses, routes and tunnel entries, through rtnetlink(7).

`overlay` and `ingress` use it, in the network thread only. Names and numbers are those of
linux/rtnetlink.h, if_link.h, if_addr.h, neighbour.h and fib_rules.h.
"""

import errno
import functools
import socket
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from socket import AF_BRIDGE, AF_INET, AF_INET6
from typing import Final

import msgspec

from cluster.network.device_names import TUNNEL, is_router_link
from cluster.network.kernel import namespaces
from cluster.network.overlay_plan import (
    RETURN_TABLE_BASE,
    Address,
    Neighbour,
    OverlayPlan,
    ReturnRule,
    Route,
    Setting,
    Tunnel,
    TunnelEntry,
    local_link,
)
from cluster.system.netlink_socket import (
    CREATE,
    EXCLUSIVE,
    REPLACE,
    NetlinkSocket,
    attribute,
    attributes,
)

RULE_PRIORITY: Final = 10_000
PROTOCOL: Final = 200
"""The RTA_PROTOCOL of our routes; lower values are the kernel's and known routing daemons'."""

RTM_LINK = 16
RTM_ADDR = 20
RTM_ROUTE = 24
RTM_NEIGH = 28
RTM_RULE = 32
NEW, DEL, GET, SET = range(4)  # added to one of these
IFLA_ADDRESS = 1
IFLA_IFNAME = 3
IFLA_MTU = 4
IFLA_LINKINFO = 18
IFLA_NET_NS_FD = 28
IFLA_INFO_KIND = 1
IFLA_INFO_DATA = 2
VETH_INFO_PEER = 1
IFF_UP = 1
IFF_NOARP = 0x80
VXLAN_ID = 1
VXLAN_LOCAL = 4
VXLAN_LEARNING = 7
VXLAN_PORT = 15
VXLAN_LOCAL6 = 17
IFA_ADDRESS = 1
IFA_LOCAL = 2
IFA_FLAGS = 8
IFA_F_NODAD = 0x2
IFA_F_NOPREFIXROUTE = 0x200
RTA_DST = 1
RTA_OIF = 4
RTA_GATEWAY = 5
RTA_PREFSRC = 7
RTA_TABLE = 15
RTN_UNICAST = 1
RTN_LOCAL = 2
RTN_UNREACHABLE = 7
RT_SCOPE_LINK = 253
RTNH_F_ONLINK = 4
NDA_DST = 1
NDA_LLADDR = 2
NUD_NOARP = 0x40
NUD_PERMANENT = 0x80
NTF_SELF = 2
FRA_PRIORITY = 6
FRA_FWMARK = 10
FRA_TABLE = 15
FR_ACT_TO_TBL = 1

IFINFOMSG: Final = struct.Struct("=4xiII")  # index, flags, which of them to change
IFADDRMSG: Final = struct.Struct("=BB2xi")  # family, prefix, index
RTMSG: Final = struct.Struct("=BB3xBBBI")  # family, prefix, protocol, scope, type or action, flags
NDMSG: Final = struct.Struct("=B3xiHBx")  # family, index, state, flags

_LINK = 1
_NEIGHBOUR = 3
_IPV4_ADDRESS = 5
_IPV4_ROUTE = 7
_IPV4_RULE = 8
_IPV4_SETTING = 24
_IPV4_GROUPS: Final = (_IPV4_ADDRESS, _IPV4_ROUTE, _IPV4_RULE, _IPV4_SETTING)
_IPV6_GROUPS: Final = (9, 11, 19, 25)  # the same four
_GROUPS: Final = sum(1 << (n - 1) for n in (_LINK, _NEIGHBOUR, *_IPV4_GROUPS, *_IPV6_GROUPS))
_ANY_ADDRESS: Final[dict[int, str]] = {AF_INET: "0.0.0.0", AF_INET6: "::"}  # noqa: S104 - in routes
_BUFFER_BYTES: Final = 4096  # an overflow is reported as an error, which is enough


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """A network device."""

    name: str
    index: int
    mtu: int
    is_up: bool


class Netlink:
    """An rtnetlink socket in one namespace; methods raise `OSError` if the kernel refuses."""

    def __init__(self, namespace: str = "") -> None:
        """Open the socket; "" is the namespace of the calling thread."""
        self.namespace = namespace
        with namespaces.inside(namespace):
            self._socket = NetlinkSocket(socket.NETLINK_ROUTE)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    # ---- links

    def links(self) -> dict[str, Link]:
        """Return all devices by name."""
        found = {}
        for (index, flags, _), attrs in self._dump(RTM_LINK, IFINFOMSG, 0):
            name = attrs[IFLA_IFNAME].rstrip(b"\0").decode(errors="replace")
            found[name] = Link(
                name=name,
                index=index,
                mtu=_number(attrs, IFLA_MTU),
                is_up=bool(flags & IFF_UP),
            )
        return found

    def index(self, name: str) -> int | None:
        """Return the index of a device, None if it does not exist."""
        found: list[bytes] = []
        with _ignoring(errno.ENODEV):
            found = self._socket.request(RTM_LINK + GET, _link(name))
        return IFINFOMSG.unpack_from(found[0])[0] if found else None

    def add_tunnel(self, tunnel: Tunnel, inside: Netlink) -> None:
        """Create a vxlan device named `TUNNEL` in another namespace, with its UDP socket here."""
        temporary = f"stkx{tunnel.vni}"  # older kernels want the name to be free here, too
        self.delete_link(temporary)
        inside.delete_link(temporary)
        local = VXLAN_LOCAL6 if ":" in tunnel.own_address else VXLAN_LOCAL
        settings = (
            _u32(VXLAN_ID, tunnel.vni)
            + _ip(local, tunnel.own_address)
            + attribute(VXLAN_LEARNING, b"\0")
            + attribute(VXLAN_PORT, struct.pack("!H", tunnel.port))
        )
        with (namespaces.NAMESPACES / inside.namespace).open() as target:
            placed = _mac(IFLA_ADDRESS, tunnel.mac) + _u32(IFLA_NET_NS_FD, target.fileno())
            self._add_link(_link(temporary) + placed, b"vxlan", settings)
        renamed = _link(TUNNEL, inside._index_of(temporary), IFF_UP) + _u32(IFLA_MTU, tunnel.mtu)
        inside._socket.request(RTM_LINK + SET, renamed)

    def tunnel(self) -> Tunnel | None:
        """Return the tunnel device in this namespace."""
        index = self.index(TUNNEL)
        if index is None:
            return None
        attrs = self._link_attributes(index)
        data = attributes(attributes(attrs[IFLA_LINKINFO])[IFLA_INFO_DATA])
        return Tunnel(
            vni=_number(data, VXLAN_ID),
            own_address=_address(data, VXLAN_LOCAL) or _address(data, VXLAN_LOCAL6),
            port=int.from_bytes(data[VXLAN_PORT], "big"),
            mac=attrs[IFLA_ADDRESS].hex(":"),
            mtu=_number(attrs, IFLA_MTU),
        )

    def add_veth_pair(
        self, name: str, peer: str, peer_namespace: str, mtu: int, *, peer_mac: str, mac: str = ""
    ) -> None:
        """Create a veth pair, with the peer in another namespace."""
        size = _u32(IFLA_MTU, mtu)
        with (namespaces.NAMESPACES / peer_namespace).open() as target:
            placed = _mac(IFLA_ADDRESS, peer_mac) + _u32(IFLA_NET_NS_FD, target.fileno())
            settings = attribute(VETH_INFO_PEER, _link(peer) + size + placed)
            own = _mac(IFLA_ADDRESS, mac) if mac else b""
            self._add_link(_link(name) + size + own, b"veth", settings)

    def add_link(self, name: str, kind: str) -> None:
        """Create a device of a kind that has no settings."""
        info = attribute(IFLA_LINKINFO, attribute(IFLA_INFO_KIND, kind.encode()))
        self._socket.request(RTM_LINK + NEW, _link(name) + info, CREATE | EXCLUSIVE)

    def set_mtu(self, name: str, mtu: int) -> None:
        """Set the MTU of a device in bytes, and leave it up or down."""
        self._socket.request(RTM_LINK + SET, _link(name) + _u32(IFLA_MTU, mtu))

    def move_link(self, name: str, namespace: str) -> None:
        """Move a device to another namespace."""
        with (namespaces.NAMESPACES / namespace).open() as target:
            self._socket.request(
                RTM_LINK + SET, _link(name) + _u32(IFLA_NET_NS_FD, target.fileno())
            )

    def set_up(self, name: str, *, mtu: int = 0, has_arp: bool = True) -> None:
        """Bring a device up."""
        size = _u32(IFLA_MTU, mtu) if mtu else b""
        flags = IFF_UP if has_arp else IFF_UP | IFF_NOARP
        self._socket.request(RTM_LINK + SET, _link(name, flags=flags) + size)

    def delete_link(self, name: str) -> None:
        """Remove a device, if it exists."""
        with _ignoring(errno.ENODEV):
            self._socket.request(RTM_LINK + DEL, _link(name))

    def add_address(self, device: str, address: str, prefix: int) -> None:
        """Add an address to a device, unless it has it."""
        with _ignoring(errno.EEXIST):
            body = _own_address(self._index_of(device), address, prefix)
            self._socket.request(RTM_ADDR + NEW, body, CREATE | EXCLUSIVE)

    def mtu_at(self, address: str) -> int | None:
        """Return the MTU in bytes of the device with an address, None if no device has it."""
        for (_, _, index), attrs in self._dump(RTM_ADDR, IFADDRMSG, _family(address)):
            if address in {_address(attrs, IFA_LOCAL), _address(attrs, IFA_ADDRESS)}:
                return _number(self._link_attributes(index), IFLA_MTU)
        return None

    def source_address_to(self, address: str) -> str:
        """Return the source address of packets to an address, "" if there is no route."""
        try:
            body = RTMSG.pack(_family(address), 0, 0, 0, 0, 0) + _ip(RTA_DST, address)
            (found,) = self._socket.request(RTM_ROUTE + GET, body)
        except OSError:
            return ""
        return _address(attributes(found, RTMSG.size), RTA_PREFSRC)

    def addresses(self, family: int = AF_INET) -> frozenset[str]:
        """Return the addresses of a family that the devices have."""
        listed = self._dump(RTM_ADDR, IFADDRMSG, family)
        return frozenset(_local(attrs) for (found, _, _), attrs in listed if found == family)

    def devices_by_address(self) -> dict[str, str]:
        """Return the name of the device that has each address, of both families."""
        names = {link.index: name for name, link in self.links().items()}
        listed = self._dump(RTM_ADDR, IFADDRMSG, 0)
        return {
            _local(attrs): names.get(at, "") for (f, _, at), attrs in listed if f in _ANY_ADDRESS
        }

    def devices_by_route(self) -> dict[str, str]:
        """Return the device of each IPv4 destination in any routing table; "" for several."""
        names = {link.index: name for name, link in self.links().items()}
        return {
            f"{_address(attrs, RTA_DST)}/{prefix}": names.get(_number(attrs, RTA_OIF), "")
            for (_, prefix, _, _, kind, _), attrs in self._dump(RTM_ROUTE, RTMSG, AF_INET)
            if kind == RTN_UNICAST and prefix
        }

    # ---- plans

    def apply(self, add: Iterable[Setting], remove: Iterable[Setting]) -> None:
        """Add and remove settings, additions first, so that nothing is missing in between."""
        indexes = functools.cache(self._index_of)
        for setting in add:
            with _ignoring(errno.EEXIST, *_errors_of_lost_link(setting)):
                kind, body = _encoded(setting, indexes)
                # A route, neighbour or tunnel entry replaces the one with the same key.
                how = EXCLUSIVE if kind in {RTM_ADDR, RTM_RULE} else REPLACE
                self._socket.request(kind + NEW, body, CREATE | how)
        for setting in remove:
            with _ignoring(errno.ENOENT, errno.ESRCH, errno.EADDRNOTAVAIL, errno.ENODEV):
                kind, body = _encoded(setting, indexes)
                self._socket.request(kind + DEL, body)

    def read(self, *, with_ipv6: bool = False) -> OverlayPlan:
        """Return the current settings of the namespace as a plan."""
        names = {link.index: name for name, link in self.links().items()}
        found: set[Setting] = set(self._read_tunnel_entries(names))
        for family in (AF_INET, AF_INET6) if with_ipv6 else (AF_INET,):
            found.update(self._read_devices(names, family))
            found.update(self._read_routes(names, family), self._read_rules(family))
        return OverlayPlan(found)

    def _read_devices(self, names: dict[int, str], family: int) -> Iterator[Setting]:
        for (_, _, index), attrs in self._dump(RTM_ADDR, IFADDRMSG, family):
            name = names.get(index, "")
            address = _local(attrs)
            is_planned = name in {"lo", TUNNEL} or is_router_link(name)
            if is_planned and address not in {"127.0.0.1", "::1"}:
                yield Address(name, address)
        for (_, index, state, _), attrs in self._dump(RTM_NEIGH, NDMSG, family):
            if index in names and state & NUD_PERMANENT:
                yield Neighbour(_address(attrs, NDA_DST), attrs[NDA_LLADDR].hex(":"), names[index])

    def _read_tunnel_entries(self, names: dict[int, str]) -> Iterator[TunnelEntry]:
        for (_, index, _, _), attrs in self._dump(RTM_NEIGH, NDMSG, AF_BRIDGE):
            if names.get(index) == TUNNEL and NDA_DST in attrs:
                yield TunnelEntry(attrs[NDA_LLADDR].hex(":"), _address(attrs, NDA_DST))

    def _read_routes(self, names: dict[int, str], family: int) -> Iterator[Route]:
        for (_, prefix, protocol, _, kind, _), attrs in self._dump(RTM_ROUTE, RTMSG, family):
            if protocol != PROTOCOL:
                continue
            destination = f"{_address(attrs, RTA_DST) or _ANY_ADDRESS[family]}/{prefix}"
            table = _number(attrs, RTA_TABLE)
            if kind == RTN_UNREACHABLE:
                yield Route(destination, table=table)
            elif kind == RTN_LOCAL:
                yield Route(destination, device="lo", table=table)
            else:
                gateway = _address(attrs, RTA_GATEWAY)
                yield Route(destination, gateway, names.get(_number(attrs, RTA_OIF), ""), table)

    def _read_rules(self, family: int) -> Iterator[ReturnRule]:
        for _, attrs in self._dump(RTM_RULE, RTMSG, family):
            mark = _number(attrs, FRA_FWMARK)
            table = _number(attrs, FRA_TABLE)
            if mark and table >= RETURN_TABLE_BASE:
                yield ReturnRule(mark, table, is_ipv6=family == AF_INET6)

    def _dump(
        self, kind: int, header: struct.Struct, family: int
    ) -> list[tuple[tuple[int, ...], dict[int, bytes]]]:
        """Return the values of the header and the attributes of all objects of a kind."""
        listed = self._socket.dump(kind + GET, bytes([family]).ljust(header.size, b"\0"))
        return [(header.unpack_from(one), attributes(one, header.size)) for one in listed]

    def _link_attributes(self, index: int) -> dict[int, bytes]:
        (found,) = self._socket.request(RTM_LINK + GET, IFINFOMSG.pack(index, 0, 0))
        return attributes(found, IFINFOMSG.size)

    def _add_link(self, link: bytes, kind: bytes, settings: bytes) -> None:
        info = attribute(IFLA_INFO_KIND, kind) + attribute(IFLA_INFO_DATA, settings)
        body = link + attribute(IFLA_LINKINFO, info)
        self._socket.request(RTM_LINK + NEW, body, CREATE | EXCLUSIVE)

    def _index_of(self, name: str) -> int:
        index = self.index(name)
        if index is None:
            raise OSError(errno.ENODEV, f"no device {name} in {self.namespace or 'the host'}")
        return index


class KernelChanges:
    """Detects changes of links, addresses, routes, neighbours and rules in one namespace.

    The kernel sends notifications (rtnetlink(7), multicast groups). So `overlay` need not read a
    namespace without changes, which takes a hundred times as long.
    """

    def __init__(self, namespace: str) -> None:
        """Start to listen; earlier changes are not reported."""
        with namespaces.inside(namespace):
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        self._socket.settimeout(0)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        self._socket.bind((0, _GROUPS))

    def poll(self) -> bool:
        """Return whether anything changed since the last call."""
        has_changed = False
        while True:
            try:
                self._socket.recv(_BUFFER_BYTES)
            except BlockingIOError:
                return has_changed
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
            has_changed = True

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()


def _encoded(setting: Setting, index_of: Callable[[str], int]) -> tuple[int, bytes]:
    """Return the kind and the content of the messages that add and delete a setting."""
    match setting:
        case Address(device, address):
            return RTM_ADDR, _own_address(index_of(device), address, _bits(address))
        case Neighbour(address, mac, device):
            return RTM_NEIGH, _neighbour(index_of(device), address, mac)
        case TunnelEntry(mac, node_address):
            entry = NDMSG.pack(AF_BRIDGE, index_of(TUNNEL), NUD_PERMANENT | NUD_NOARP, NTF_SELF)
            return RTM_NEIGH, entry + _ip(NDA_DST, node_address) + _mac(NDA_LLADDR, mac)
        case Route():
            return RTM_ROUTE, _route(setting, index_of)
        case ReturnRule(mark, table, is_ipv6):
            family = AF_INET6 if is_ipv6 else AF_INET
            rule = RTMSG.pack(family, 0, 0, 0, FR_ACT_TO_TBL, 0) + _u32(FRA_FWMARK, mark)
            return RTM_RULE, rule + _u32(FRA_TABLE, table) + _u32(FRA_PRIORITY, RULE_PRIORITY)


def _route(route: Route, index_of: Callable[[str], int]) -> bytes:
    address, _, prefix = route.destination.partition("/")
    way = _u32(RTA_OIF, index_of(route.device)) if route.device else b""
    kind = RTN_UNICAST
    scope = 0
    flags = 0
    if route.gateway:
        flags = RTNH_F_ONLINK
        way += _ip(RTA_GATEWAY, route.gateway)
    elif not route.device:
        kind = RTN_UNREACHABLE
    elif route.device == "lo":
        kind = RTN_LOCAL
    else:
        scope = RT_SCOPE_LINK
    header = RTMSG.pack(_family(address), int(prefix), PROTOCOL, scope, kind, flags)
    return header + _ip(RTA_DST, address) + _u32(RTA_TABLE, route.table) + way


def _errors_of_lost_link(setting: Setting) -> tuple[int, ...]:
    """A container's link ends with the container, which the engine may tell late or never."""
    return (errno.ENODEV,) if local_link(setting) else ()


def _link(name: str, index: int = 0, flags: int = 0) -> bytes:
    """Select a device by its name, or rename the one with an index.

    Before Linux 6.2 a device that is up cannot be renamed, not even to the name that it has.
    """
    return IFINFOMSG.pack(index, flags, flags) + attribute(IFLA_IFNAME, name.encode() + b"\0")


def _own_address(index: int, address: str, prefix: int) -> bytes:
    header = IFADDRMSG.pack(_family(address), prefix, index)
    if ":" in address:  # usable at once
        header += _u32(IFA_FLAGS, IFA_F_NODAD | (IFA_F_NOPREFIXROUTE if prefix == 128 else 0))
    return header + _ip(IFA_LOCAL, address) + _ip(IFA_ADDRESS, address)


def _neighbour(index: int, address: str, mac: str) -> bytes:
    header = NDMSG.pack(_family(address), index, NUD_PERMANENT, 0)
    return header + _ip(NDA_DST, address) + _mac(NDA_LLADDR, mac)


def _u32(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack("=I", value))


def _ip(kind: int, address: str) -> bytes:
    return attribute(kind, socket.inet_pton(_family(address), address))


def _mac(kind: int, mac: str) -> bytes:
    return attribute(kind, bytes.fromhex(mac.replace(":", "")))


def _family(address: str) -> int:
    return AF_INET6 if ":" in address else AF_INET


def _bits(address: str) -> int:
    return 128 if ":" in address else 32


def _local(attrs: dict[int, bytes]) -> str:
    return _address(attrs, IFA_LOCAL) or _address(attrs, IFA_ADDRESS)


def _number(attrs: dict[int, bytes], kind: int) -> int:
    return int.from_bytes(attrs.get(kind, b""), sys.byteorder)


def _address(attrs: dict[int, bytes], kind: int) -> str:
    value = attrs.get(kind)
    return socket.inet_ntop(AF_INET if len(value) == 4 else AF_INET6, value) if value else ""


@contextmanager
def _ignoring(*codes: int) -> Iterator[None]:
    """Ignore the errors of a change that was already made."""
    try:
        yield
    except OSError as error:
        if error.errno not in codes:
            raise

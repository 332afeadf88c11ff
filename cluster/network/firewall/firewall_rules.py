"""Evaluates the rules of a host's firewall for the first packet of an outside client.

`cluster.network.firewall.firewall_bypass` reads the listings, and so does ``stack migrate``.
Rules of iptables and of nftables are parsed into the same values. A condition that is not
understood may or may not hold, and both cases are followed.
"""

import ipaddress
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from cluster.network.device_names import TABLE

ACCEPT = "accept"
DROP = "drop"
RETURN = "return"
JUMP = "jump"
GOTO = "goto"
DNAT = "dnat"

_CLIENT_PORT: Final = 50_000  # any ephemeral port stands for a client's

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Value = str | range | Network
Packet = Mapping[str, tuple[str | int | Address, ...]]
"""What is known of a packet, by the fields of conditions; it may have several states."""


class Condition(NamedTuple):
    """Holds if a field has one of the values; the field "" marks a condition not understood."""

    field: str = ""
    values: tuple[Value, ...] = ()
    is_negated: bool = False


class Rule(NamedTuple):
    """`target` is the chain of a jump, or the address:port of DNAT.

    `text` is the line of a rule of iptables.
    """

    conditions: tuple[Condition, ...]
    action: str
    target: str = ""
    text: str = ""


class BaseChain(NamedTuple):
    """A chain at a hook of the kernel, with all `chains` of its table and the `firewall`'s name."""

    firewall: str
    hook: str
    name: str
    policy: str
    chains: Mapping[str, Sequence[Rule]]


def first_packet(protocol: str, port: int, device: str, address: str) -> Packet:
    """Return the packet with which an outside client calls a port at an address of the host."""
    called = ipaddress.ip_address(address)
    return {
        "family": (f"ipv{called.version}",),
        "protocol": (protocol,),
        "iif": (device,),
        "saddr": ("outside",),
        "sport": (_CLIENT_PORT,),
        "daddr": (called,),
        "dport": (port,),
        "original address": (called,),
        "original port": (port,),
        "direction": ("original",),
        "type": ("local",),
        "state": ("new",),
        "flags": ("syn",),
        "conduct": ("calm",),
    }


def verdicts(chain: BaseChain, packet: Packet) -> set[str]:
    """Return all that may happen to a packet: `ACCEPT`, `DROP`, or "dnat ADDRESS:PORT"."""
    known: dict[str, set[str]] = {}

    def walk(name: str) -> set[str]:
        if name in known:
            return known[name]
        found = known[name] = set()
        for rule in chain.chains.get(name, ()):
            results = {_holds(condition, packet) for condition in rule.conditions}
            if False in results:
                continue
            is_call = rule.action in {JUMP, GOTO}
            ends = walk(rule.target) if is_call else {f"{rule.action} {rule.target}".strip()}
            returns = rule.action == JUMP and RETURN in ends
            found |= ends - {RETURN} if returns else ends
            if None not in results and not returns:
                return found
        found.add(RETURN)
        return found

    return {chain.policy if one == RETURN else one for one in walk(chain.name)}


def _holds(condition: Condition, packet: Packet) -> bool | None:
    """Return whether a condition holds for a packet, None if that cannot be known."""
    if condition.field not in packet:
        return None
    pairs = ((own, value) for own in packet[condition.field] for value in condition.values)
    return any(_is_in(own, value) for own, value in pairs) != condition.is_negated


def _is_in(own: str | int | Address, value: Value) -> bool:
    if isinstance(value, str):
        return own == value or (value.endswith("*") and str(own).startswith(value[:-1]))
    if isinstance(value, range):
        return own in value
    return not isinstance(own, str | int) and own in value


def _condition(field: str, texts: Sequence[str], *, is_negated: bool = False) -> Condition:
    """Return a condition with values as both programs print them, or one that is not understood."""
    try:
        return Condition(field, tuple(_value(field, text) for text in texts), is_negated)
    except ValueError:
        return Condition()


def _value(field: str, text: str) -> Value:
    """Parse one value of a condition; raise `ValueError` if it is not understood."""
    if field == "saddr":  # only these three networks contain all outside clients
        if text in {"0.0.0.0/0", "::/0", "2000::/3"}:
            return "*"
        try:
            return ipaddress.ip_network(text, strict=False)
        except ValueError:  # a set, a range or a country
            return "some"
    if field in {"daddr", "original address"}:
        return ipaddress.ip_network(text, strict=False)
    if field.endswith("port"):
        first, _, last = text.partition(":")
        return range(int(first), int(last or first) + 1)
    if text.startswith("@"):
        raise ValueError(text)
    if field in {"iif", "oif"}:
        return re.sub(r"\+$", "*", text)
    return {"6": "tcp", "17": "udp"}.get(text, text.lower())


# ---- iptables

_WORD: Final = re.compile(r'"(?:[^"\\]|\\.)*"|\S+')
_OPTIONS: Final = {
    "-s": "saddr",
    "--src-range": "saddr",
    "--source-country": "saddr",
    "--ctorigsrc": "saddr",
    "-d": "daddr",
    "-i": "iif",
    "-o": "oif",
    "-p": "protocol",
    "--dport": "dport",
    "--dports": "dport",
    "--sport": "sport",
    "--sports": "sport",
    "--ctstate": "state",
    "--state": "state",
    "--ctorigdstport": "original port",
    "--ctorigdst": "original address",
    "--ctdir": "direction",
    "--dst-type": "type",
    "--tcp-flags": "flags",
}
_CONDUCT: Final = {
    "--limit": "calm",
    "--hashlimit-upto": "calm",
    "--connlimit-upto": "calm",
    "--hashlimit-above": "noticed",
    "--connlimit-above": "noticed",
    "--rcheck": "noticed",
    "--update": "noticed",
    "--string": "noticed",
}
"""The options that depend on what a client has done, and the clients for whom they hold."""

_PARAMETERS: Final = ("--limit-", "--hashlimit-", "--connlimit-", "--comment")
_TARGETS: Final = {"ACCEPT": ACCEPT, "NFQUEUE": ACCEPT, "DROP": DROP, "REJECT": DROP}


def iptables_chains(listing: str) -> Iterator[BaseChain]:
    """Yield the base chains in the output of iptables-save or ip6tables-save."""
    firewall = "ufw" if "\n:ufw" in listing else "iptables"
    for table in re.split(r"^\*", listing, flags=re.MULTILINE)[1:]:
        policies = dict(re.findall(r"^:(\S+) (\S+)", table, re.MULTILINE))
        chains: dict[str, list[Rule]] = {name: [] for name in policies}
        for name, text in re.findall(r"^-A (\S+) (.*)", table, re.MULTILINE):
            rules = _iptables_rules(_WORD.findall(text), policies)
            chains[name] += (rule._replace(text=f"-A {name} {text}") for rule in rules)
        for name, policy in policies.items():
            if policy != "-":
                yield BaseChain(firewall, name.lower(), name, policy.lower(), chains)


def _iptables_rules(words: list[str], chains: Mapping[str, str]) -> Iterator[Rule]:
    """Yield the rule, unless its target lets packets go on, as LOG does."""
    conditions: list[Condition] = []
    words = ["", *words, "", ""]
    for at, word in enumerate(words):
        if word in {"-j", "-g"}:
            target = words[at + 1]
            if target in chains:
                yield Rule(tuple(conditions), JUMP if word == "-j" else GOTO, target)
            elif target == "DNAT":
                yield Rule(tuple(conditions), DNAT, words[at + 3])
            elif target in {"RETURN", *_TARGETS}:
                yield Rule(tuple(conditions), _TARGETS.get(target, RETURN))
            return
        if word in _CONDUCT:
            conditions.append(Condition("conduct", (_CONDUCT[word],), words[at - 1] == "!"))
        elif word.startswith("-") and word != "-m" and not word.startswith(_PARAMETERS):
            values = [words[at + 2]] if word == "--tcp-flags" else words[at + 1].split(",")
            field = _OPTIONS.get(word, "")
            if word == "--match-set" and words[at + 2] == "src":
                field = "saddr"
            conditions.append(_condition(field, values, is_negated=words[at - 1] == "!"))


# ---- nftables

_META: Final = {"iifname": "iif", "iif": "iif", "oifname": "oif", "oif": "oif", "nfproto": "family"}
_PAYLOAD: Final = {"protocol": "protocol", "nexthdr": "protocol"}
_FAMILIES: Final = {"ip": "ipv4", "ip6": "ipv6"}


def nftables_chains(objects: Sequence[Mapping[str, Any]], family: str) -> list[BaseChain]:
    """Return the base chains for "ipv4" or "ipv6" in a ruleset of libnftables-json(5).

    The tables of `stack-netd` are left out.
    """
    tables: dict[tuple[str, str], dict[str, list[Rule]]] = {}
    found = []
    for one in (one.get("rule") or one.get("chain") for one in objects):
        if one is None or one["table"].startswith(TABLE):
            continue
        if one["family"] != "inet" and _FAMILIES.get(one["family"]) != family:
            continue
        chains = tables.setdefault((one["family"], one["table"]), {})
        if "expr" in one:
            chains.setdefault(one["chain"], []).extend(_nftables_rules(one["expr"]))
        elif "hook" in one:
            firewall = "firewalld" if one["table"] == "firewalld" else "nftables"
            policy = one.get("policy", ACCEPT)
            found.append(BaseChain(firewall, one["hook"], one["name"], policy, chains))
    return found


def _nftables_rules(statements: Sequence[Any], *conditions: Condition) -> Iterator[Rule]:
    """Yield a rule for each verdict, with `conditions` and the matches that precede it."""
    for statement in statements:
        match statement:
            case {"match": {"op": "==" | "in" | "!=" as operator, "left": left, "right": right}}:
                conditions += _matching(left, right, is_negated=operator == "!=")
            case {"vmap": {"key": left, "data": {"set": pairs}}}:
                for right, verdict in pairs:
                    yield from _nftables_rules([verdict], *conditions, *_matching(left, right))
            case {"jump": {"target": target}} | {"goto": {"target": target}}:
                yield Rule(conditions, JUMP if "jump" in statement else GOTO, target)
            case {"dnat": {"addr": str(address), "port": int(port)}}:
                yield Rule(conditions, DNAT, f"{address}:{port}")
            case {"drop": _} | {"reject": _}:
                yield Rule(conditions, DROP)
            case {"accept": _} | {"queue": _}:
                yield Rule(conditions, ACCEPT)
            case {"return": _}:
                yield Rule(conditions, RETURN)
            case {"vmap": _}:  # a named one, whose elements are not listed
                yield Rule((*conditions, Condition()), ACCEPT)
            case {"counter": _} | {"log": _}:
                pass
            case _:
                conditions += (Condition(),)


def _matching(left: Any, right: Any, *, is_negated: bool = False) -> tuple[Condition, ...]:
    """Return the conditions of a comparison: "tcp dport 80" has two."""
    field = ""
    implied = Condition("family", ("*",))
    match left:
        case {"payload": {"protocol": protocol, "field": name}}:
            field = _PAYLOAD.get(name, name if name.endswith(("addr", "port")) else "")
            if protocol in _FAMILIES:
                implied = Condition("family", (_FAMILIES[protocol],))
            elif protocol == "ether":
                field = ""
            elif protocol != "th":
                implied = Condition("protocol", (protocol,))
        case {"meta": {"key": key}}:
            field = "protocol" if key == "l4proto" else _META.get(key, "")
        case {"ct": {"key": "state" | "status"}}:
            field = "state"
        case {"fib": {"result": "type", "flags": ["daddr"]}}:
            field = "type"
    return implied, _condition(field, list(_texts(right)), is_negated=is_negated)


def _texts(value: Any) -> Iterator[str]:
    match value:
        case {"set": list(values)} | list(values):
            for one in values:
                yield from _texts(one)
        case {"prefix": {"addr": address, "len": length}}:
            yield f"{address}/{length}"
        case {"range": [int(first), int(last)]}:
            yield f"{first}:{last}"
        case str() | int():
            yield str(value)
        case _:
            yield "@"  # not understood, as a named set

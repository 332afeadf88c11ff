"""`stack migrate` opens no port that the old server keeps closed, and lets public ports pass."""

import pytest
from msgspec.structs import replace

from stack.engine_api.losses import Consent
from stack.features.migrate.facts import Binding, Facts, PortProtection
from stack.features.migrate.obstacles import cautions, obstacles
from stack.features.migrate.plan import make_plan
from tests.unit.stack.migrate.projects import running

ADDRESSES = {
    "203.0.113.5": "eth0",
    "10.0.0.5": "eth1",
    "172.18.0.1": "br-0123456789ab",
    "2001:db8::5": "eth0",
    "fd00::1": "br-0123456789ab",
}
GATEWAYS = {"172.18.0.2": "172.18.0.1", "fd00::2": "fd00::1"}
DATABASE = "15432:5432"
WEB = "443:8443"
CLOSED = "-i eth0 -p tcp -m tcp --dport 5432 -j DROP"
BY_ADDRESS = "-d 172.18.0.2/32 -j DROP"
BANS = ("-p tcp -j OWN", "-A OWN -s 198.51.100.7/32 -j REJECT", "-A OWN -j RETURN")
RATE = "-p tcp -m hashlimit --hashlimit-above 9/sec --hashlimit-name x -j DROP"
UFW_DOCKER = (
    "-j OWN",
    "-s 172.16.0.0/12 -j RETURN",
    "-d 172.16.0.0/12 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP",
)


def server(port: str, *rules: str, bound: str = "", version: int = 4, more: str = "") -> Facts:
    """A project with one port; a rule without a chain is in DOCKER-USER."""
    facts = running(f"services: {{db: {{image: a, ports: [{port}]}}}}\n{more}")
    [entry] = facts.services[0].ports
    address = bound or entry.host_ip or {4: "0.0.0.0", 6: "::"}[version]
    binding = Binding(address, entry.published, entry.target, "tcp", GATEWAYS)
    lines = [rule if rule.startswith("-A") else f"-A DOCKER-USER {rule}" for rule in rules]
    chains = [":FORWARD DROP [0:0]", ":DOCKER-USER - [0:0]", ":OWN - [0:0]"]
    listing = "\n".join(["*filter", *chains, *lines, "COMMIT"])
    protection = PortProtection(
        bindings={"db-1": (binding,)}, listings={version: listing}, devices=ADDRESSES
    )
    return replace(facts, protection=protection)


def refused(facts: Facts) -> list[str]:
    """The obstacles for a user who lets the database's port close."""
    return obstacles(facts, discards_files=False, consent=Consent(frozenset({"15432"})))


def test_an_open_port_of_a_database_needs_a_choice() -> None:
    facts = server(DATABASE)
    [obstacle] = obstacles(facts, discards_files=False)
    assert "0.0.0.0:15432:5432" in obstacle
    assert "--accept 15432" in obstacle
    assert obstacles(facts, discards_files=False, consent=Consent(frozenset({"5432"})))
    assert refused(facts) == []
    assert make_plan(facts).ports == ()


@pytest.mark.parametrize(
    "port",
    [
        f"0.0.0.0:{DATABASE}",
        f"127.0.0.1:{DATABASE}",
        "{published: 15432, target: 5432, x-allow: cluster}",
        "8080:8000",
    ],
)
def test_other_ports_need_no_choice(port: str) -> None:
    assert obstacles(server(port), discards_files=False) == []


def test_a_port_that_a_rule_closes_is_not_called_open() -> None:
    [obstacle] = obstacles(server(DATABASE, CLOSED), discards_files=False)
    assert "--accept" not in obstacle


@pytest.mark.parametrize(
    ("port", "rules"),
    [
        (DATABASE, [CLOSED]),
        (f"0.0.0.0:{DATABASE}", [CLOSED]),
        (DATABASE, ["! -s 192.0.2.0/24 -i eth+ -j DROP"]),
        (DATABASE, ["-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT", "-i eth1 -j DROP"]),
        (DATABASE, ["-s 10.0.0.0/8 -p tcp -m tcp --dport 5432 -j DROP"]),
        (DATABASE, ["-o br-0123456789ab -j DROP"]),
        (DATABASE, [BY_ADDRESS]),
        (DATABASE, UFW_DOCKER),
        (WEB, ["-m mark --mark 0x1 -j RETURN", "-j DROP"]),
        (WEB, ["-m recent --rcheck --name knocked --rsource -j RETURN", "-j DROP"]),
        (WEB, ["-p tcp -m conntrack --ctorigdstport 443 --ctdir ORIGINAL -j DROP"]),
        (WEB, ["-m set ! --match-set office src -j DROP"]),
        (WEB, ["-m iprange --src-range 192.0.2.1-192.0.2.9 -j RETURN", "-i eth0 -j DROP"]),
        (WEB, ["-j OWN", "-A OWN -s 192.0.2.1/32 -j RETURN", "-A OWN -j REJECT"]),
    ],
)
def test_a_rule_that_protects_a_port_is_named_with_it(port: str, rules: list[str]) -> None:
    [obstacle] = refused(server(port, *rules))
    assert obstacle.startswith(f"port {port.split(':')[-2]}/tcp of db would open on other nodes")
    assert f"{rules[-1]}'" in obstacle


@pytest.mark.parametrize(
    ("port", "rules"),
    [
        (DATABASE, ["-j RETURN"]),
        (WEB, [CLOSED]),
        (DATABASE, ["-p tcp -m tcp --dport 15432 -j DROP"]),  # Docker has translated it by then
        (DATABASE, ["-p udp -j DROP"]),
        (DATABASE, ["-d 169.254.169.254/32 -j DROP", "-i br-0123456789ab -j DROP"]),
        (DATABASE, ["-m conntrack --ctstate INVALID -j DROP"]),
        (WEB, ["-p tcp -m tcp --dport 8443 -j RETURN", "-i eth0 -j DROP"]),
        (WEB, [*UFW_DOCKER, "-A OWN -p tcp -m tcp --dport 8443 -j ACCEPT"]),
        (f"127.0.0.1:{DATABASE}", [CLOSED]),
        (f"203.0.113.5:{DATABASE}", [CLOSED]),
        (f"10.0.0.5:{DATABASE}", [CLOSED]),
        ("{published: 15432, target: 5432, x-allow: cluster}", [CLOSED]),
        ("{published: 15432, target: 5432, x-allow: ['0.0.0.0/0', '::/0']}", ["-i eth1 -j DROP"]),
    ],
)
def test_other_rules_and_limited_ports_pass_without_a_word(port: str, rules: list[str]) -> None:
    facts = server(port, *rules)
    assert [*refused(facts), *cautions(facts)] == []


@pytest.mark.parametrize(
    ("port", "rules"),
    [
        (WEB, BANS),
        (DATABASE, BANS),
        (DATABASE, [RATE]),
        (WEB, ["-m limit --limit 9/sec --limit-burst 9 -j RETURN", "-j DROP"]),
        (WEB, ["-i eth0 -s 10.0.0.0/8 -j DROP"]),
        (WEB, ["-m set --match-set bad src -j DROP"]),
    ],
)
def test_bans_on_a_public_port_only_get_a_warning(port: str, rules: list[str]) -> None:
    facts = server(port, *rules)
    assert refused(facts) == []
    [warning] = cautions(facts)
    assert "other nodes need their own" in warning


def test_an_address_does_not_help_if_the_rule_would_no_longer_match() -> None:
    [obstacle] = refused(server(f"203.0.113.5:{DATABASE}", BY_ADDRESS))
    assert f"{BY_ADDRESS}' would no longer match" in obstacle


def test_rules_for_ipv6_see_the_published_port_in_the_cluster() -> None:
    assert "on other nodes" in refused(server(DATABASE, CLOSED, version=6))[0]
    assert "no longer match" in refused(server(f"'[2001:db8::5]:{DATABASE}'", CLOSED, version=6))[0]
    assert refused(server("'[2001:db8::5]:5432:5432'", CLOSED, version=6)) == []


def test_a_site_that_is_let_in_by_its_containers_address_is_not_taken_down() -> None:
    [obstacle] = refused(server(WEB, *UFW_DOCKER, "-A OWN -d 172.18.0.2/32 -j ACCEPT"))
    assert obstacle.startswith("port 443/tcp of db would be closed by the rule")


def test_an_address_that_only_the_engine_gives_is_an_obstacle() -> None:
    [obstacle] = refused(server(DATABASE, bound="127.0.0.1"))
    assert "ip in daemon.json, limits it to 127.0.0.1" in obstacle
    limited = "{published: 15432, target: 5432, x-allow: cluster}"
    assert refused(server(limited, bound="127.0.0.1")) == []
    option = "com.docker.network.bridge.host_binding_ipv4: 127.0.0.1"
    networks = f"networks: {{default: {{driver_opts: {{{option}}}}}}}"
    assert refused(server(DATABASE, bound="127.0.0.1", more=networks)) == []

"""Certificates through DNS, with the real lego, Knot and Pebble. No name has an address.

Pebble requires external account binding.
"""

import base64
import os
import signal
from functools import partial

import pytest

from cluster.features.proxy.lego import CONTAINER
from stack.engine_api.proxy import SERVICE
from tests.support.lego_image import import_lego
from tools.availability.outside import ZONE, start_name_server
from tools.lab.cluster import wait_for
from tools.soak.proxy import echo, get
from tools.workloads.proxy_lab import Authority, import_caddy

MANAGERS = (1, 2, 3)
WIKI = f"wiki.{ZONE}"
WILDCARD = f"*.{ZONE}"
ALIASED = f"*.hosted.{ZONE}"
NO_ALIASES = "LEGO_DISABLE_CNAME_SUPPORT=true"


@pytest.fixture
def knot(group, tmp_path):
    yield start_name_server(group.lab, tmp_path / "knot", "*.hosted 5 CNAME lb.provider.test.\n")
    os.kill(int((tmp_path / "knot/knot.pid").read_text()), signal.SIGKILL)


@pytest.mark.variant(
    of="test_domains_are_served_and_keep_their_certificates_when_the_proxys_node_is_lost"
)
@pytest.mark.timeout(900)
def test_a_private_name_and_a_wildcard_are_issued_and_renewed_by_the_next_leader(
    group, knot, tmp_path
):
    lab = group.lab
    name_server = f"{knot['DNS_SERVER']}:53"
    secret = knot["DNS_KEY"].split()[1]
    account_key = base64.b64encode(b"k" * 33).decode()
    (tmp_path / "account").write_text(f"me:{account_key}\n")
    authority = Authority(
        lab, tmp_path / "authority", name_server=name_server, account_keys={"me": account_key}
    )
    import_caddy(lab, hosts=[4])
    import_lego(lab, MANAGERS, tmp_path / "lego.tar")

    def up(key, more=""):
        (tmp_path / "dns.env").write_text(
            f"PROVIDER=rfc2136\nZONES={ZONE}\nRESOLVERS={name_server}\n"
            f"RFC2136_NAMESERVER={name_server}\nRFC2136_TSIG_ALGORITHM=hmac-sha256.\n"
            f"RFC2136_TSIG_KEY=site\nRFC2136_TSIG_SECRET='{key}'\nRFC2136_POLLING_INTERVAL=1\n"
            f"{more}\n"
        )
        options = (*authority.options, "--constraint", "node.hostname==h4", "--stable", "0")
        options += ("--ca-account", f"{tmp_path}/account")
        group.stack("proxy", "up", *options, "--dns", f"{tmp_path}/dns.env")

    def served(name):
        options = ("--connect-to", f"::{group.address(4)}:", "-o/dev/null", "-w%{certs}")
        said = get(group, authority.root, f"https://{name}/", *options)
        return said if "curl: " not in said else ""

    for host in MANAGERS:  # lego asks the zone's own server too
        lab.enter(host, "sh", "-c", f"echo {knot['DNS_SERVER']} ns.{ZONE} ns.{ZONE}. >>/etc/hosts")
    wrong = base64.b64encode(b"a wrong key").decode()
    up(wrong)
    group.deploy("corp", {"web": echo("corp", [WIKI, WILDCARD, ALIASED])})

    def errors():
        routes = group.api("GET", "/stackyard/entry")["Routes"]
        return all(route["CertificateError"] for route in routes)

    wait_for("all orders to fail", errors, pause_s=1)
    found = str(group.findings(code=None))
    assert f"{WIKI} has no certificate" in found
    assert wrong not in found
    assert found.count(NO_ALIASES) == 1

    up(secret)
    names = {WIKI: WIKI, WILDCARD: f"any.{ZONE}"}
    for domain in names:
        group.stack("proxy", "renew", domain)
    first = set(map(served, names.values()))
    assert len(first - {""}) == len(names)
    refused = group.stack("proxy", "renew", ALIASED, code=1).stderr
    assert "alias of lb.provider.test" in refused
    assert NO_ALIASES in refused
    up(secret, NO_ALIASES)
    group.stack("proxy", "renew", ALIASED)
    assert ALIASED in served(f"any.hosted.{ZONE}")
    group.stack("exec", f"{SERVICE}.1", "cat", "/run/secrets/dns", code=1)

    services = {"web": echo("pr", [WIKI, f"api.{ZONE}"])}
    group.deploy("pr", services, "--preview", "--preview-domain", f"pr.{ZONE}")
    routes = group.api("GET", "/stackyard/entry")["Routes"]
    previews = [route["Name"] for route in routes if route["Service"] == "pr_web"]
    [shared] = {wait_for(name, partial(served, name), pause_s=1) for name in previews}
    assert f"*.pr.{ZONE}" in shared
    group.stack("rm", "--preview", "pr")

    leader = group.leader()
    lab.kill_stackd(leader)
    group.asked = next(host for host in MANAGERS if host != leader)
    wait_for("another leader", lambda: group.leader() != leader)
    for domain, name in names.items():
        group.stack("proxy", "renew", domain)
        assert served(name) not in {"", *first}
    assert (authority.counts()["accounts"], authority.counts()["failed checks"]) == (1, 0)
    for host in MANAGERS:
        assert CONTAINER not in str(lab.engine(host, "GET", "/containers/json?all=1"))
        log = lab.host(host).log("stackd").read_text()
        assert secret not in log
        assert wrong not in log
    group.stack("proxy", "down", "--yes")
    authority.stop()

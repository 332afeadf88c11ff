"""The steps that check the traffic between the server's kernel and `wireguard-go` on its peer."""

import contextlib
import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tools.server.services import PAGE
from tools.server.site import PEER, SERVER, Site, eventually, expect

_LARGE_PAGE: Final = "".join(f"{number}\n" for number in range(1, 160_001))
_REQUEST_PAUSE_S: Final = 0.5
_DOCTOR_RUNS: Final = 3
_RESTART_NETWORK: Final = """
systemctl restart systemd-networkd systemd-resolved
networkctl reload
networkctl reconfigure $(cd /sys/class/net; echo en*)
udevadm trigger --settle --action add --subsystem-match net
"""


def traffic(site: Site) -> None:
    """Check published ports, names, virtual addresses, responses of 1 MB and fragmented pings."""
    expect("the server's WireGuard", _wireguard(site)["Implementation"], "kernel")
    network = site.query("stack network inspect shop_default")[0]
    expect("the network's encryption", network["Encryption"], "WireGuard")
    wait_for_pages(site)
    for through, served_by in itertools.product((PEER, SERVER), repeat=2):
        way = f"from h{served_by} through h{through}"
        large = site.get(through=through, served_by=served_by, path="large")
        expect(f"the large page {way}", large, _LARGE_PAGE)
        client = site.get(through=through, served_by=served_by, path="cgi-bin/client")
        address = client.strip("[]").removeprefix("::ffff:")
        expect(f"the client's address {way}", address, site.hosts.laptop.address)
    for host, other in itertools.permutations((PEER, SERVER)):
        script = f"""
            ping -c 1 -W 60 -s 8000 tasks.web-h{other} >&2
            wget -qO- http://web-h{other}/large | cmp - /www/large"""
        site.in_container(host, f"shop_web-h{host}", script)


def rotate_keys(site: Site) -> None:
    """Replace the keys of WireGuard, without losing a request."""
    before = _wireguard(site)["PublicKey"]
    with _visited(site):
        site.type("stack cluster encryption --rotate")
        eventually("the server's new key", lambda: _wireguard(site)["PublicKey"] != before)


def restart_networkd(site: Site) -> None:
    """Let systemd and udev set the server's links up again, without losing a request."""
    with _visited(site):
        site.server.run(_RESTART_NETWORK)


def restart_nftables(site: Site) -> None:
    """Flush all rules; containers must get their way out back, and forwarding must stay closed."""
    ping = f"ping -c 1 -W 10 {site.hosts.laptop.address}"
    site.in_container(SERVER, "shop_mailer", ping)
    site.server.run("systemctl restart nftables")
    wait_for_pages(site)
    eventually("the mailer's way out", lambda: site.in_container(SERVER, "shop_mailer", ping))
    eventually("forwarding to be closed", lambda: not _forwards(site))
    eventually("the doctor's finding", lambda: "has lost its engine's iptables" in _diagnosis(site))
    rule = f"FORWARD -s {site.hosts.laptop.address} -j ACCEPT"
    site.server.run(f"iptables -I {rule}")
    eventually("the server to forward what its owner allows", lambda: _forwards(site))
    site.server.run(f"iptables -D {rule}")


def doctor(site: Site) -> None:
    """The doctor must find no error, and must blame no firewall or daemon for a busy server."""
    eventually("a diagnosis without errors", lambda: site.type("stack cluster doctor"))
    site.server.run("systemd-run -q --unit busy -p CPUWeight=300 sh -c 'while :; do :; done'")
    try:
        for _ in range(_DOCTOR_RUNS):
            said = _diagnosis(site)
            advice = [one for one in ("open UDP", "open TCP", "start stack-netd") if one in said]
            expect("advice for a node that is only slow", advice, [])
    finally:
        site.server.run("systemctl stop busy")


def wait_for_pages(site: Site) -> None:
    """Wait until both web servers answer through both hosts."""

    def are_served() -> bool:
        ways = itertools.product((PEER, SERVER), repeat=2)
        return all(site.get(through=one, served_by=other) == PAGE for one, other in ways)

    eventually("the pages", are_served)


def _diagnosis(site: Site) -> str:
    return site.type("stack cluster doctor", check=False)


def _wireguard(site: Site) -> dict[str, str]:
    return dict(site.query("stack node inspect h2")[0]["Description"]["WireGuard"])


@contextlib.contextmanager
def _visited(site: Site) -> Iterator[None]:
    """Request the server's page through its peer during the block, and once after it."""
    end = threading.Event()

    def visit() -> int:
        count = 0
        is_over = False
        while not is_over:
            is_over = end.wait(_REQUEST_PAUSE_S)
            expect("the page", site.get(through=PEER, served_by=SERVER), PAGE)
            count += 1
        return count

    with ThreadPoolExecutor() as pool:
        visits = pool.submit(visit)
        try:
            yield
        finally:
            end.set()
    print(f"all {visits.result()} requests were answered")


def _forwards(site: Site) -> bool:
    """Return whether the laptop reaches the switch's own address with the server as its router."""
    target = site.lab.switch.name_server
    script = f"""
        sysctl -qw net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0
        ip route replace {target} via {site.server.host.address}
        if busybox ping -c 1 -W 5 {target} >&2; then echo reached; fi
        ip route delete {target}"""
    return bool(site.on_laptop(script))

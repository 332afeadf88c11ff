"""The faults that the example must survive while visitors upload, each with its limit."""

import time
from collections.abc import Iterator
from typing import NamedTuple

from tools.availability.servers import HOSTS, Site
from tools.availability.traffic import Traffic, longest_pause_s, outage_s
from tools.lab.host import in_parallel

OUTAGE_LIMIT_S = 45
PAUSE_LIMIT_S = 10
"""For what is planned."""


class Figure(NamedTuple):
    """How long the visitors could not upload."""

    event: str
    seconds: float
    limit_s: float | None


def cut_power_in_turn(site: Site, traffic: Traffic) -> Iterator[Figure]:
    """Let each server lose power, and return before the next one does."""
    for host in HOSTS:
        event = f"{_describe(site, host)} loses power"
        began_s = time.monotonic()
        site.lab.crash(host)
        yield Figure(event, _outage_s(traffic, began_s), OUTAGE_LIMIT_S)
        began_s = time.monotonic()
        site.hosts.boot(site.lab.host(host))
        yield Figure(f"h{host} returns", pause_s(site, traffic, began_s), OUTAGE_LIMIT_S)


def cut_cable(site: Site, traffic: Traffic) -> Iterator[Figure]:
    """Cut off the primary's server, on which everything keeps running."""
    (host,) = site.hosts_with_role("primary")
    event = f"{_describe(site, host)} loses its cable"
    began_s = time.monotonic()
    site.lab.link(host, "down")
    yield Figure(event, _outage_s(traffic, began_s), OUTAGE_LIMIT_S)
    began_s = time.monotonic()
    site.lab.link(host, "up")
    yield Figure(f"h{host} returns", pause_s(site, traffic, began_s), OUTAGE_LIMIT_S)


def cut_all_power(site: Site, traffic: Traffic) -> Iterator[Figure]:
    """Let all servers lose power at once, and count from its return."""
    hosts = [site.lab.host(one) for one in HOSTS]
    in_parallel(lambda host: site.lab.crash(host.index), hosts)
    began_s = time.monotonic()
    in_parallel(site.hosts.boot, hosts)
    yield Figure("all servers start after a power cut", _outage_s(traffic, began_s), None)
    site.wait_until_whole()


def reboot(site: Site, traffic: Traffic) -> Iterator[Figure]:
    """Reboot the servers with the product's command. The site has no load balancer."""
    began_s = time.monotonic()
    site.type("stack node reboot --all --yes --balancer-wait 0")
    yield Figure("stack node reboot --all", pause_s(site, traffic, began_s), PAUSE_LIMIT_S)


def pause_s(site: Site, traffic: Traffic, began_s: float) -> float:
    """Wait for all members, and return the longest pause since a time."""
    site.wait_until_whole()
    return max(longest_pause_s(one, began_s) for one in traffic.wait_until_steady(began_s))


def _outage_s(traffic: Traffic, began_s: float) -> float:
    return max(outage_s(one, began_s) for one in traffic.wait_until_steady(began_s))


def _describe(site: Site, host: int) -> str:
    roles = ["primary" if host in site.hosts_with_role("primary") else "standby"]
    if site.run_in(host, "address", "hostname"):
        roles.append("address")
    if f"h{host} Leader" in site.hosts.run(
        host, "stack node ls --format '{{.Hostname}} {{.ManagerStatus}}'"
    ):
        roles.append("leader")
    return f"h{host} ({', '.join(roles)})"

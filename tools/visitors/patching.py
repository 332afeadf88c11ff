"""The event in which all servers are patched, and Compose's server merely reboots once.

The sites of all forms run at the same time. The two sides take turns, so that neither slows the
other's boot down.

Each form may be down ten seconds longer than under Compose. No write may be lost, and no alert may
come until 140 seconds after the last server is back.
"""

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from tools.lab.cluster import HOSTS, wait_for
from tools.lab.host import LabError, in_parallel
from tools.lab.updates import publishing
from tools.visitors import rules
from tools.visitors.booting_servers import BootingServers
from tools.visitors.records import Record
from tools.visitors.reports import Reports
from tools.visitors.servers import output_of
from tools.visitors.sides import ClusterSide, ComposeSide
from tools.visitors.site import FIRST_RELEASE, Site
from tools.visitors.times import Times

NAME = "patching"
SUMMARY = "All servers are patched and rebooted; Compose's server reboots once."
EXTRA_DOWN_S = 10
"""The cluster's site may be down so much longer in the whole round."""
INSTALLATION_S = 20
"""The update takes so long to install, as a kernel does."""
_TIMES = Times(steady_s=5)
_FIRST_COMPOSE_PORT = 8443
_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


class Outcome(NamedTuple):
    """The records of Compose and of the cluster by form, and the alerts since the round began."""

    records: dict[str, tuple[Record, Record]]
    alerts: list[str]


def patch(servers: BootingServers, forms: Sequence[str]) -> Outcome:
    """Run the event.

    Raises:
        LabError: a site does not start, or the round has failed or left a server out.
    """
    alone = threading.Barrier(1)
    theirs = [
        Site(ComposeSide(servers, f"{NAME}-{form}", port), form, _TIMES, alone)
        for port, form in enumerate(forms, _FIRST_COMPOSE_PORT)
    ]
    ours = [
        Site(ClusterSide(servers, f"{NAME}-{form}", has_balancer=True), form, _TIMES, alone)
        for form in forms
    ]
    reports = Reports(servers)
    with reports.receiving_alerts():
        in_parallel(lambda site: output_of(site.deploy(FIRST_RELEASE)), [*theirs, *ours])
        with _visited(theirs):
            _reboot(servers, servers.compose_host)
        _offer_update(servers)
        with _visited(ours):
            earlier = len(reports.announced())
            _patch_cluster(servers, ours[0])
            time.sleep(rules.ALERT_DELAY_S)
        alerts = reports.announced()[earlier:]
    for site in (*theirs, *ours):
        site.close()
    pairs = zip(theirs, ours, strict=True)
    return Outcome({our.form: (their.record, our.record) for their, our in pairs}, alerts)


def violations(outcome: Outcome) -> Iterator[str]:
    """Yield a sentence for each rule that was broken."""
    for form, (compose, cluster) in outcome.records.items():
        if compose.orders is None:
            yield f"{form}: the site did not recover under Compose"
        ours = rules.down_s(cluster)
        theirs = rules.down_s(compose)
        if ours > theirs + EXTRA_DOWN_S:
            yield f"{form}: the site was down for {ours:.0f} s, and {theirs:.0f} s under Compose"
        yield from (f"{form}: {text}" for text in rules.data_violations(cluster))
    yield from (f"an alert was sent: {alert}" for alert in outcome.alerts)


@contextmanager
def _visited(sites: Sequence[Site]) -> Iterator[None]:
    """Open sites to visitors. At the end, let each recover, and read its orders."""
    with ExitStack() as flowing:
        for site in sites:
            flowing.enter_context(site.traffic.flowing())
        for site in sites:
            if not site.wait_until_steady():
                raise LabError(f"{site.side.name} does not start; see {site.side.directory}")
            site.open()
        yield
        recovered = [site for site in sites if site.wait_until_steady()]
    for site in recovered:
        site.record.orders = site.traffic.orders()


def _reboot(servers: BootingServers, host: int) -> None:
    hosts = servers.hosts
    former = hosts.run(host, _BOOT_ID)
    hosts.run(host, "systemctl reboot", check=False)  # the shutdown may end this command
    wait_for(f"the boot of h{host}", lambda: hosts.run(host, _BOOT_ID) != former, pause_s=1)


def _offer_update(servers: BootingServers) -> None:
    for host in HOSTS:
        servers.hosts.run(host, publishing("patched", "1"))
        servers.hosts.run(host, "dpkg --install /root/updates/patched_1.deb")
        servers.hosts.run(host, publishing("patched", "2", f"sleep {INSTALLATION_S}"))


def _patch_cluster(servers: BootingServers, site: Site) -> None:
    hosts = servers.hosts
    former = {host: hosts.run(host, _BOOT_ID) for host in HOSTS}
    site.command("node", "reboot", "--all", "--update", "--yes")
    for host in HOSTS:
        version = hosts.run(host, "dpkg-query -W -f '${Version}' patched")
        if version != "2" or hosts.run(host, _BOOT_ID) == former[host]:
            raise LabError(f"h{host} was not patched and rebooted")

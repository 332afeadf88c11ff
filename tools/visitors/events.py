"""The events. Each gets a new site, and runs once for each side and form.

To add one, write a function and list it in `EVENTS`. The wait for the site's recovery, and all
judging, come after it.
"""

import time
from collections.abc import Callable

from tools.lab.host import LabError
from tools.visitors.project import CAPACITY_PER_S, Release
from tools.visitors.records import Span
from tools.visitors.sides import ClusterSide
from tools.visitors.site import FIRST_RELEASE, Site
from tools.visitors.traffic import USUAL_RATE_PER_S
from tools.workloads.default_backups import DefaultBackups

Event = Callable[[Site], None]

MAX_RELEASE_WAIT_S = 2
"""The old container serves during a release, so no request waits for the new one."""
PEAK_SHARE = 4 / 3
BACKUPS = 50
DEFAULT_BACKUPS = 5
FIRST_BACKUP_S = 60
CHECK_RETRIES = 3
CHECK_INTERVAL_S = 30
"""These two are Docker's defaults."""


def good_release(site: Site) -> None:
    """A new release is deployed."""
    _expect_no_disturbance(site)
    site.launch()
    site.deploy(Release("2"))


def crashing_release(site: Site) -> None:
    """A release ends before it listens, and the owner deploys the former one after a minute."""
    _expect_no_disturbance(site)
    site.launch()
    with site.lasting(site.times.timeout_s):
        site.deploy(Release("2", crashes=True))
    site.deploy(FIRST_RELEASE)


def deaf_release(site: Site) -> None:
    """A release never listens, and the owner deploys the former one some minutes later."""
    _expect_no_disturbance(site)
    site.launch()
    with site.lasting(site.times.repair_s):
        site.deploy(Release("2", listens=False), site.times.timeout_s)
    site.deploy(FIRST_RELEASE)


def crash(site: Site) -> None:
    """A replica is killed, as when memory runs out."""
    site.record.is_lossless = True
    site.launch()
    site.strike("web", "KILL")
    site.wait(site.times.start_s)


def volume_move(site: Site) -> None:
    """The web server's volume moves to another node. Under Compose, the server restarts."""
    # Of several replicas, the first that returns gets all waiting requests, and is overloaded.
    site.record.is_lossless = site.form == "plain"
    site.launch(Release(has_uploads=True))
    site.side.move_uploads()


def deadly_page(site: Site) -> None:
    """A visitor asks once for a page that ends its server."""
    site.launch()
    before = set(site.containers("web"))
    began_s = time.monotonic()
    site.side.visit("/crash")
    site.record.signals.append(Span(began_s, time.monotonic()))
    site.wait(site.times.start_s)
    ended = before - set(site.containers("web"))
    if site.side.replaces_unhealthy and len(ended) != 1:
        raise LabError(f"{site.side.name}: one request has ended {len(ended)} replicas")


def hang(site: Site) -> None:
    """A replica stands still, and the owner kills it if it is still there some minutes later."""
    site.launch()
    failed_check_s = 2 * site.times.check_s  # its interval and its timeout
    site.record.notice_s += CHECK_RETRIES * failed_check_s
    replica = site.strike("web", "STOP")
    site.wait(site.times.repair_s)
    if replica in site.containers("web"):
        site.signal(replica, "KILL")


def peak(site: Site) -> None:
    """The site gets a third more requests than it can serve."""
    site.launch()
    site.traffic.set_rate(PEAK_SHARE * CAPACITY_PER_S)
    site.wait(site.times.peak_s)
    site.traffic.set_rate(USUAL_RATE_PER_S)


def database_away(site: Site) -> None:
    """The database is stopped, and started again."""
    site.launch()
    with site.lasting(site.times.away_s):
        site.command("stop", "db")
    site.command("start", "db")


def slow_import(site: Site) -> None:
    """The first import outlasts its check. The owner deploys again after it, and opens the site."""
    release = Release(import_s=site.times.import_s)
    with site.lasting(release.import_s + 2 * site.times.start_s):
        site.deploy(release)
    site.launch(release)


def slow_recovery(site: Site) -> None:
    """The database is killed, and its recovery outlasts its check."""
    site.launch(Release(recovery_s=site.times.recovery_s))
    site.strike("db", "KILL")
    site.wait(site.times.recovery_s)


def backups(site: Site) -> None:
    """The database and the web server's uploads are backed up 50 times."""
    site.launch(Release(uploads_check_s=CHECK_INTERVAL_S))
    for _ in range(BACKUPS):
        with site.lasting(site.times.backup_s):
            site.side.back_up()
    site.meet()


def traefik_backups(site: Site) -> None:
    """The same, while the cluster's visitors come through Traefik."""
    backups(site)


def break_at_backup(site: Site) -> None:
    """A replica breaks just before a backup. The cluster replaces it; under Compose the owner does."""
    site.launch(Release(uploads_check_s=site.times.check_s))
    site.record.notice_s += (CHECK_RETRIES + 1) * site.times.check_s  # one may meet the pause
    replica = site.strike("web", "USR1")
    with site.lasting(site.times.repair_s):
        site.side.back_up()
    if replica in site.containers("web"):
        if site.side.replaces_unhealthy:
            raise LabError(f"{site.side.name}: the broken replica was not replaced")
        site.signal(replica, "KILL")


def default_backups(site: Site) -> None:
    """A file without a block for backups gets five, and then the disks of all nodes fill."""
    site.record.is_lossless = True
    site.launch(Release(has_uploads=True))
    side = site.side
    if isinstance(side, ClusterSide):
        backups = DefaultBackups(
            side.servers.lab, f"{side.name}_data", side.pass_time, side.diagnose
        )
        backups.expect_first(FIRST_BACKUP_S)
        for _ in range(DEFAULT_BACKUPS):
            with site.lasting(site.times.backup_s):
                backups.expect_next()
        backups.fill_disks(lambda: site.wait(site.times.steady_s))
    site.meet()


def name_of(event: Event) -> str:
    return event.__name__.replace("_", "-")


def _expect_no_disturbance(site: Site) -> None:
    site.record.is_lossless = True
    site.record.max_wait_s = MAX_RELEASE_WAIT_S


BEHIND_TRAEFIK = (traefik_backups,)
WITH_OWN_DISKS = default_backups
"""It runs alone and only in the plain form, on hosts with disks and clocks of their own."""

EVENTS = (
    backups,
    traefik_backups,
    break_at_backup,
    slow_recovery,
    hang,
    deaf_release,
    slow_import,
    database_away,
    crashing_release,
    peak,
    volume_move,
    deadly_page,
    good_release,
    crash,
)
"""The longest come first, so that a run ends early."""

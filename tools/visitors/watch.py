"""Reads the reports about a site during an outage and after it. At other times they cost nothing."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tools.visitors.records import Reading
from tools.visitors.reports import Reports
from tools.visitors.rules import ALERT_DELAY_S, SOURCES
from tools.visitors.site import Site

GREEN_LIMIT_S = 60
"""Status and doctor are green so long after a site has recovered, even if a replica has to start."""
_PAUSE_S = 3
_PAUSE_SHARE = 0.5
"""The longer an outage lasts, the less often the commands run."""


@contextmanager
def watching(site: Site, reports: Reports) -> Iterator[None]:
    """Add readings to the site's record whenever it may be down."""
    ended = threading.Event()
    with ThreadPoolExecutor(len(SOURCES)) as pool:
        watches = [pool.submit(_watch, site, reports, source, ended) for source in SOURCES]
        try:
            yield
        finally:
            ended.set()
    for watch in watches:
        watch.result()


def wait_for_green(site: Site, reports: Reports) -> Iterator[Reading]:
    """Yield each source's first green reading, or its last one if its time is up."""
    began_s = time.monotonic()
    for source in SOURCES:
        deadline_s = began_s + GREEN_LIMIT_S
        if source == "alerts":
            deadline_s += ALERT_DELAY_S
        reading = reports.read(source, site.side.name)
        while reading.problems and reading.began_s < deadline_s:
            site.wait(min(_pause_s(source, began_s), deadline_s - time.monotonic()))
            reading = reports.read(source, site.side.name)
        yield reading


def _watch(site: Site, reports: Reports, source: str, ended: threading.Event) -> None:
    up_s = time.monotonic()
    while not ended.wait(_pause_s(source, up_s)):
        # Nothing has claimed that the site is up before its first deployment has ended.
        if site.record.deployments and site.traffic.may_be_down():
            site.record.readings.append(reports.read(source, site.side.name))
        else:
            up_s = time.monotonic()


def _pause_s(source: str, began_s: float) -> float:
    if source == "alerts":  # they are only a file
        return _PAUSE_S
    return max(_PAUSE_S, (time.monotonic() - began_s) * _PAUSE_SHARE)

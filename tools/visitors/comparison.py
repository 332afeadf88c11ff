"""Leads one form of the site through one event, on both sides at the same time."""

import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tools.lab.host import LabError
from tools.visitors import rules
from tools.visitors.events import BEHIND_TRAEFIK, Event, name_of
from tools.visitors.reports import Reports
from tools.visitors.servers import Servers
from tools.visitors.sides import ClusterSide, ComposeSide, TraefikSide
from tools.visitors.site import Site
from tools.visitors.times import Times
from tools.visitors.watch import wait_for_green, watching

_FIRST_COMPOSE_PORT = 8443
_STAGGER_S = 8
"""The first cases begin so far apart, as a site's start takes most of its CPU time."""


class Case(NamedTuple):
    event: Event
    form: str
    times: Times = Times()


class Comparison:
    """The two sites of a case. `errors` says why it was broken off, if it was."""

    def __init__(self, case: Case, servers: Servers, reports: Reports, compose_port: int) -> None:
        self.case = case
        self.name = f"{name_of(case.event)}-{case.form}"
        self.errors: list[str] = []
        self._reports = reports
        self._together = threading.Barrier(2)
        shared = (case.form, case.times, self._together)
        self.compose = Site(ComposeSide(servers, self.name, compose_port), *shared)
        if case.event in BEHIND_TRAEFIK:
            self.cluster = Site(TraefikSide(servers, self.name, compose_port), *shared)
        else:
            self.cluster = Site(ClusterSide(servers, self.name), *shared)

    def run(self) -> None:
        """Fill the records of both sites, and remove the sites."""
        with ThreadPoolExecutor(1) as pool:
            other_side = pool.submit(self._visit, self.compose, self._play)
            self._visit(self.cluster, self._play_and_watch)
            other_side.result()

    def break_off(self) -> None:
        self._together.abort()

    def violations(self) -> list[str]:
        return self.errors or list(rules.violations(self.compose.record, self.cluster.record))

    def _visit(self, site: Site, play: Callable[[Site], bool]) -> None:
        try:
            with site.traffic.flowing():
                has_recovered = play(site)
            if has_recovered:
                site.record.orders = site.traffic.orders()
        except threading.BrokenBarrierError:
            self.errors.append(f"{site.side.name} was broken off")
        except (LabError, AssertionError, subprocess.TimeoutExpired) as error:
            self.errors.append(str(error))
            self.break_off()
        except BaseException:
            self.break_off()  # or the other side would wait for ever
            raise
        site.close()

    def _play(self, site: Site) -> bool:
        """Run the event, and return whether the site has recovered."""
        self.case.event(site)
        return site.wait_until_steady()

    def _play_and_watch(self, site: Site) -> bool:
        with watching(site, self._reports):
            has_recovered = self._play(site)
            if has_recovered:
                site.record.last_readings += wait_for_green(site, self._reports)
        return has_recovered


def compare(cases: Sequence[Case], servers: Servers, jobs: int) -> Iterator[Comparison]:
    """Run `jobs` cases at a time, each as a stack of its own, and yield them in their order."""
    reports = Reports(servers)
    comparisons = [
        Comparison(case, servers, reports, port)
        for port, case in enumerate(cases, _FIRST_COMPOSE_PORT)
    ]
    with reports.receiving_alerts(), ThreadPoolExecutor(jobs) as pool:
        runs = {}
        try:
            for comparison in comparisons:
                if 0 < len(runs) < jobs:
                    time.sleep(_STAGGER_S)
                runs[comparison] = pool.submit(comparison.run)
            for comparison, run in runs.items():
                run.result()
                yield comparison
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            for comparison in comparisons:
                comparison.break_off()

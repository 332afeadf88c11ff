"""Opens the dashboard in a new browser on the laptop of `scripts/bench/wide`."""

import contextlib
import signal
import subprocess
import time
from pathlib import Path

from tools.bench.wide.site import LAPTOP, Client, Sample, Site, Timing, peak_kib
from tools.lab.distant_hosts import Meter
from tools.lab.host import NETNS, LabError, environment, kill
from tools.support.browser import chromium

FIRST_VIEW = "main h1"
LOOK_MS = 10
LIMIT_S = 120


def open_first_page(site: Site, meter: Meter, client: Client, command: str) -> Sample:
    """Measure from the start of `stack dashboard` until the browser shows the overview.

    The browser has only the laptop's network, so its own CPU time and memory are not counted.
    """
    network = NETNS / site.lab.host(LAPTOP).label
    argv = site.argv(client, site.projects, *command.split())
    with chromium(("nsenter", f"--net={network}")) as browser, contextlib.ExitStack() as opened:
        page = browser.new_page()

        def show() -> Timing:
            began_s = time.monotonic()
            entered = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=environment())
            opened.enter_context(entered)
            assert entered.stdout is not None
            address = entered.stdout.readline().strip()
            if not address:
                raise LabError(f"{command}: exit code {entered.wait()}")
            relay = int(Path(f"/proc/{entered.pid}/task/{entered.pid}/children").read_text())
            opened.callback(kill, relay, signal.SIGTERM)
            page.goto(address, wait_until="commit")
            # Playwright would look for an element ever more rarely.
            deadline_s = began_s + LIMIT_S
            while not page.locator(FIRST_VIEW).count():
                if time.monotonic() > deadline_s:
                    raise LabError(f"{command}: the overview did not appear")
                page.wait_for_timeout(LOOK_MS)
            return Timing(time.monotonic() - began_s, peak_kib(Path(f"/proc/{relay}")))

        return site.cost_of(meter, client, show)

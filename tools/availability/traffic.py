"""Runs two visitors of the example, and works out from their attempts how long it was down.

One visitor uses the published port, and the other the reverse proxy. A figure is the worse of both.
"""

import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from tools.availability.outside import DOMAIN
from tools.availability.servers import RECOVERY_LIMIT_S, Site
from tools.lab.cluster import wait_for
from tools.lab.host import LabError
from tools.lab.programs import tool

URLS = {"port": f"http://{DOMAIN}:8087", "proxy": f"https://{DOMAIN}:443"}
STEADY_UPLOADS = 20
"""The site has recovered when so many uploads in a row succeed, which takes about ten seconds."""


class Attempt(NamedTuple):
    """The end of an upload. An acknowledged `picture` is its key and its checksum."""

    at_s: float
    picture: str = ""
    error: str = ""


def outage_s(attempts: Sequence[Attempt], began_s: float) -> float:
    """Return the time until the first success that no failure follows."""
    ends = [later.at_s for earlier, later in pairwise(attempts) if earlier.error]
    return max(ends, default=attempts[0].at_s) - began_s


def longest_pause_s(attempts: Sequence[Attempt], began_s: float) -> float:
    """Return the longest time without a success."""
    times = [began_s, *(one.at_s for one in attempts if one.picture), attempts[-1].at_s]
    return max(later - earlier for earlier, later in pairwise(times))


class Traffic:
    """The visitors, and all that they have uploaded."""

    def __init__(self, site: Site) -> None:
        self._site = site

    @contextmanager
    def uploading(self) -> Iterator[None]:
        """Let the visitors upload for as long as the context lasts."""
        with ExitStack() as visitors:
            for way in URLS:
                log = visitors.enter_context(self._log(way).open("a"))
                command = self._command("upload", way)
                visitors.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log))
            self.wait_until_steady(time.monotonic())
            yield

    def wait_until_steady(self, began_s: float) -> list[list[Attempt]]:
        """Wait until the site has recovered, and return each visitor's attempts since a time."""

        def steady() -> list[list[Attempt]]:
            visitors = [self._attempts(way, began_s) for way in URLS]
            successes = [sum(not one.error for one in own[-STEADY_UPLOADS:]) for own in visitors]
            return visitors if min(successes) == STEADY_UPLOADS else []

        try:
            return wait_for("uploads", steady, limit_s=RECOVERY_LIMIT_S, pause_s=1)
        finally:
            for way in URLS:
                errors = Counter(one.error for one in self._attempts(way, began_s) if one.error)
                for error, count in errors.items():
                    print(f"    {way}: {count} times {error}")

    def pictures(self) -> list[str]:
        """Return the key and checksum of each acknowledged picture."""
        return [one.picture for way in URLS for one in self._attempts(way, 0) if one.picture]

    def check(self) -> int:
        """Download each acknowledged picture, which needs its row too, and return their number."""
        pictures = self.pictures()
        done = subprocess.run(
            self._command("check", "port"),
            input="\n".join(pictures), capture_output=True, text=True, check=False,
        )  # fmt: skip
        if done.returncode or done.stdout:
            raise LabError(f"acknowledged pictures are missing:\n{done.stdout}{done.stderr}")
        return len(pictures)

    def _attempts(self, way: str, since_s: float) -> list[Attempt]:
        *lines, _unfinished = self._log(way).read_text().split("\n")
        attempts = (Attempt(**json.loads(line)) for line in lines)
        return [one for one in attempts if one.at_s >= since_s]

    def _log(self, way: str) -> Path:
        return self._site.hosts.home / f"visitor-{way}.jsonl"

    def _command(self, verb: str, way: str) -> list[str]:
        site = self._site
        return site.hosts.argv_on_laptop(
            "env", f"PYTHONPATH={tool('knot')}/usr/lib/python3/dist-packages",
            sys.executable, str(Path(__file__).with_name("visitor.py")),
            verb, site.lab.switch.name_server, URLS[way], str(site.certificate),
        )  # fmt: skip

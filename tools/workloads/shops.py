"""Two sites for `compose_server`, and a customer who records the orders that they acknowledge.

Both answer `POST /orders/NUMBER` after they have written the number to each kind of their storage.
`GET /orders` returns a line for each kind, with its name and the numbers that it has. The shop is
the Django application in tools/workloads/django_shop. The kiosk is a shell script that starts at once.
"""

import itertools
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tools.lab.cluster import wait_for
from tools.lab.host import ROOT
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.compose_server import ComposeProject, Servers

DATABASE_PASSWORD = "canary-of-the-shop"
NEW_ORDERS = 3
"""So many more orders show that a site serves."""

ORDER_PAUSE_S = 0.1

OUTAGE_S = 1.0
"""A site that acknowledges no order for longer than this is down, and not just busy."""

_KIOSK = f"""
services:
  web:
    image: {SMALL}
    init: true
    restart: always
    command: [sh, /serve.sh, listen]
    ports: ["8080:8000"]
    volumes:
      - ./serve.sh:/serve.sh
      - orders:/named
      - ./data:/data
      - ./orders.txt:/file/orders
      - /anonymous
volumes: {{orders: {{}}}}
"""
_SERVE = r"""
set -e
if [ "$1" = listen ]; then
    if [ -e /data/licence ] && ! busybox grep -qf /data/licence /proc/self/mountinfo; then
        echo "the licence is for another container"
        exit 1
    fi
    exec busybox nc -ll -p 8000 -e sh /serve.sh
fi
read -r method path _
while read -r header && [ ${#header} -gt 1 ]; do :; done
if [ "$method" = POST ]; then
    for store in named data file anonymous; do echo "${path##*/}" >>/$store/orders; done
    printf 'HTTP/1.0 201 Created\r\n\r\n'
else
    printf 'HTTP/1.0 200 OK\r\n\r\n'
    for store in named data file anonymous; do echo $store $(cat /$store/orders); done
fi
"""
KIOSK_FILES = {"compose.yaml": _KIOSK, "serve.sh": _SERVE, "orders.txt": ""}


class Site(ComposeProject):
    """A project that takes orders."""

    port: int
    services: frozenset[str]
    stores: frozenset[str]

    def get(self, path: str, *options: str) -> str:
        """Return a page from the first server that has it, or nothing; `options` are curl's."""
        for address in self.servers.addresses:
            url = f"http://{address}:{self.port}{path}"
            done = self.servers.hosts.on_laptop("curl", "-sfm20", "--noproxy", "*", *options, url)
            if done.returncode == 0:
                return done.stdout
        return ""


class Shop(Site):
    """Django, a worker, PostgreSQL, Redis and nginx."""

    port = 80
    services = frozenset({"db", "redis", "web", "worker", "nginx"})
    stores = frozenset({"postgres", "uploads", "journal", "redis", "receipts"})

    def __init__(self, servers: Servers) -> None:
        """Have Compose build and start it."""
        super().__init__(servers, "shop")
        servers.load_images("django")
        shutil.copytree(ROOT / "tools/workloads/django_shop", self.files)
        self.write({".env": f"DATABASE_PASSWORD={DATABASE_PASSWORD}\n"})
        self.run("docker compose up -d")


class Kiosk(Site):
    """One container with a named volume, a directory, a single file and an anonymous volume.

    If ./data/licence exists, it starts only in the container whose ID is in that file.
    """

    port = 8080
    services = frozenset({"web"})
    stores = frozenset({"named", "data", "file", "anonymous"})

    def __init__(self, servers: Servers) -> None:
        """Have Compose start it."""
        super().__init__(servers, "kiosk")
        servers.import_image(SMALL, busybox_archive(), ["sh"])
        self.write(KIOSK_FILES)
        self.run("docker compose up -d")


class Customer:
    """Knows what `order_client` has been promised."""

    def __init__(self, site: Site, log: Path) -> None:
        self._site = site
        self._log = log

    def acknowledged(self) -> dict[int, float]:
        """The monotonic time of each acknowledged order, by its number."""
        *lines, _ = self._log.read_text().split("\n")  # the last one may be incomplete
        return {int(number): float(time_s) for number, time_s in map(str.split, lines)}

    def wait_until_served(self) -> None:
        wanted = len(self.acknowledged()) + NEW_ORDERS
        wait_for("the site to take orders", lambda: len(self.acknowledged()) >= wanted)

    def check(self) -> None:
        """Assert that the site takes orders, and that each store has all acknowledged ones."""
        self.wait_until_served()
        promised = set(self.acknowledged())

        def is_complete() -> bool:
            missing = self._missing(promised)
            is_worker_late = missing.keys() == {"receipts"}
            assert not missing or is_worker_late, f"acknowledged orders are missing: {missing}"
            return not missing

        wait_for("the worker's receipts", is_complete, pause_s=0.5)

    def downtime_s(self, since_s: float) -> float:
        """The sum of the outages that have ended after a monotonic time."""
        pairs = itertools.pairwise(self.acknowledged().values())
        gaps = (later - earlier for earlier, later in pairs if later > since_s)
        return sum(gap for gap in gaps if gap > OUTAGE_S)

    def _missing(self, promised: set[int]) -> dict[str, list[int]]:
        listing = wait_for("the list of orders", lambda: self._site.get("/orders"))
        rows = map(str.split, listing.splitlines())
        missing = {store: promised - set(map(int, numbers)) for store, *numbers in rows}
        assert missing.keys() == self._site.stores, listing
        return {store: sorted(numbers) for store, numbers in missing.items() if numbers}


@contextmanager
def ordering(site: Site, pause_s: float = ORDER_PAUSE_S) -> Iterator[Customer]:
    """Have a customer at the laptop place orders as long as the context lasts."""
    program = (sys.executable, str(ROOT / "tools/workloads/order_client.py"), str(pause_s))
    command = site.servers.hosts.argv_on_laptop(*program, str(site.port), *site.servers.addresses)
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log),
    ):
        customer = Customer(site, Path(log.name))
        customer.check()
        yield customer

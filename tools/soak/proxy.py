"""`scripts/soak proxy`: requests through the reverse proxy while the cluster changes.

It sends 100,000 requests and holds 100 WebSockets during updates, scaling, drains and moves. Half of
the requests are POSTs, and a quarter go to a server that closes its connections without notice.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from stack.engine_api.proxy import SERVICE
from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError
from tools.lab.lab import Lab
from tools.workloads.proxy_lab import Authority, import_caddy, set_names

NAMES = ("shop.test", "chat.test", "new.test")
ON_WORKERS = ("--constraint", "node.role==worker")
ANYWHERE = ("--constraint", "node.platform.os==linux")
_CLIENTS = 16
_PROGRAMS = ROOT / "tools/soak/proxy_programs.py"


def echo(who: str, http: object, **deploy: Any) -> dict[str, Any]:
    """A service that says who it is, with a health check."""
    return {
        "image": "stackyard/test:1",
        "command": ["python3", "-c", _PROGRAMS.read_text()],
        "environment": {"WHO": who},
        "expose": [8080],
        "healthcheck": {
            "test": "wget -qO- http://127.0.0.1:8080/",
            "interval": "3s",
            "retries": 60,
        },
        "stop_grace_period": "3s",
        "x-stack": {"http": http},
        "deploy": {"update_config": {"order": "start-first", "monitor": "1s"}, **deploy},
    }


def get(cluster: Cluster, root: Path, url: str, *options: str) -> str:
    """What curl prints on the first host, and the status."""
    command = ("curl", "-sS", "-m", "30", "--cacert", str(root), "-w", " %{http_code}", *options)
    done = cluster.lab.enter(1, *command, url, check=False)
    return done.stdout + done.stderr


def proxy_host(cluster: Cluster) -> int:
    """The last of the hosts that run the proxy."""
    return max(one.host for one in cluster.containers(SERVICE))


@contextmanager
def without_h3(cluster: Cluster) -> Iterator[None]:
    """Keep new tasks away from the third host, so that a replica of the proxy can move there."""
    cluster.stack("node", "update", "--availability", "pause", "h3")
    yield
    cluster.stack("node", "update", "--availability", "active", "h3")


def run_soak(
    cluster: Cluster,
    authority: Authority,
    requests: int,
    sockets: int,
    say: Callable[[str], None],
    response_s: float = 0,
) -> Counter[str]:
    """Change a cluster whose proxy runs on h1 and h2, for so many requests; return the counts.

    Each client always has a request under way. A longer `response_s` makes that cheaper.
    """
    on_manager = {"constraints": ["node.role==manager"]}
    cluster.deploy("chat", {"web": echo("chat", "chat.test", placement=on_manager)})
    cluster.deploy("shop", {"web": echo("0", "shop.test", replicas=2)})
    for name in NAMES[:2]:
        url = f"https://{name}/"
        wait_for(url, lambda url=url: get(cluster, authority.root, url).endswith(" 200"))  # type: ignore[misc]
    with load(cluster, authority.root, sockets, response_s) as counts:
        wait_for("the WebSockets", lambda: counts()["sockets"] == sockets)

        lost: dict[str, int] = {}

        def step(what: str, *arguments: str) -> None:
            if arguments:
                cluster.stack(*arguments)
            say(f"{what}: {dict(counts())}")
            if (now := {key: n for key, n in counts().items() if "lost" in key}) != lost:
                lost.update(now)
                for host in cluster.lab.hosts():
                    early = host.log("stackd").read_text().count("stopping a task before")
                    say(f"{host.name} stopped {early} tasks before they were drained")
                say(cluster.stack("logs", "--tail", "3", SERVICE).stdout)

        def drain(host: int) -> None:
            cluster.stack("node", "update", "--availability", "drain", f"h{host}")
            wait_for("an empty node", lambda: all(c.host != host for c in cluster.containers()))
            step(f"drained h{host}", "node", "update", "--availability", "active", f"h{host}")

        def change(edition: int) -> None:
            cluster.deploy("shop", {"web": echo(str(edition), "shop.test", replicas=2)})
            step("updated")
            cluster.stack("service", "scale", "shop_web=4")
            step("scaled up", "wait", "--stable", "0", "shop")
            drain(5 - proxy_host(cluster))
            step("scaled down", "service", "scale", "shop_web=2")
            cluster.deploy("new", {"web": echo("new", "new.test")})
            wait_for(
                "a new name", lambda: " 200" in get(cluster, authority.root, "https://new.test")
            )
            step("added and removed a name", "rm", "--yes", "new")

        opened = counts()["connections"]
        edition = 1
        change(edition)
        while counts()["answered"] < requests / 2:
            edition += 1
            change(edition)
        assert not counts()["closed sockets"], counts()
        assert counts()["connections"] <= opened, f"kept connections were closed: {counts()}"
        orders = authority.counts()["orders"]
        drain(proxy_host(cluster))
        while counts()["answered"] < requests:
            edition += 1
            change(edition)
            step("began a restart of the proxy", "restart", SERVICE)
            drain(proxy_host(cluster))
        assert authority.counts()["orders"] == orders, "a certificate was asked for again"
        return counts()


@contextmanager
def load(
    cluster: Cluster, root: Path, sockets: int, response_s: float
) -> Iterator[Callable[[], Counter[str]]]:
    """Send requests to shop.test from the first host; the result returns the counts so far."""
    urls = (f"https://shop.test/?{response_s}", "https://chat.test/")
    argv = cluster.lab.argv_in(
        1, sys.executable, str(_PROGRAMS), str(root), *urls, str(_CLIENTS), str(sockets)
    )
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as program:

        def counts() -> Counter[str]:
            assert program.stdin
            assert program.stdout
            program.stdin.write(b"\n")
            return Counter(json.loads(program.stdout.readline()))

        wait_for("kept connections", lambda: counts()["connections"] >= _CLIENTS + sockets)
        yield counts


def main() -> int:
    """Run the soak test in a lab of its own, or prepare the lab of `scripts/lab` for trying by hand."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak proxy",
        description="POST and GET over kept connections, and keep WebSockets open, during updates,"
        " scaling, drained nodes and moves of the proxy. For a quarter of the clients, the server"
        " closes each connection without notice. Needs root.",
    )
    parser.add_argument("--requests", type=int, default=100_000)
    parser.add_argument("--sockets", type=int, default=100)
    parser.add_argument(
        "--prepare",
        nargs="+",
        metavar="NAME",
        help="instead, give the running lab of scripts/lab Caddy's image, a certificate authority,"
        " and on h1 these domains for h1; prints the options for `stack proxy up`",
    )
    options = parser.parse_args()
    if options.prepare:
        print("stack proxy up", *_prepared(Lab(), options.prepare).options)
        return 0
    lab = Lab("proxy", subnet="10.84.0.0/24")
    began = time.monotonic()
    try:
        with tempfile.TemporaryDirectory(prefix="sy-proxy-") as directory:
            lab.up(len(HOSTS), stackd=True)
            cluster = Cluster(lab, Path(directory))
            cluster.restore()
            authority = _prepared(lab, NAMES)
            with cluster.long_heartbeats():
                with without_h3(cluster):
                    cluster.stack("proxy", "up", *authority.options, *ANYWHERE)
                counts = run_soak(
                    cluster,
                    authority,
                    options.requests,
                    options.sockets,
                    lambda text: print(text, flush=True),
                )
    except (AssertionError, LabError) as error:
        print(f"soak proxy: {error}", file=sys.stderr)
        return 1
    finally:
        lab.down()
    lost = sum(count for what, count in counts.items() if what.startswith("lost"))
    print(f"{counts['answered']} requests answered, {lost} lost; {time.monotonic() - began:.0f} s")
    return int(lost > 0)


def _prepared(lab: Lab, names: list[str] | tuple[str, ...]) -> Authority:
    import_caddy(lab)
    set_names(lab, dict.fromkeys(names, lab.host(1).address))
    return Authority(lab, lab.host(1).engine_socket.parent / "authority")


if __name__ == "__main__":
    sys.exit(until_signal(main))

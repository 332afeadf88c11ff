"""Services whose tasks respond over TCP and UDP with their name and the client's address."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Sequence
from typing import Any

from tools.lab.host import ROOT

PROBE = ROOT / "tools/workloads/network_probe.py"
PORT = 8000
LISTENS = f"grep -q ':{PORT:04X} 00000000:0000 0A' /proc/net/tcp"


def health(command: str) -> dict[str, Any]:
    """A health check of a compose service: each second until the command succeeds, then seldom.

    An engine's look into a container costs as much as half a start of one. Old engines have no
    `start_interval`, so the check itself takes its time once the service is healthy.
    """
    done = "/tmp/healthy"
    once = f"test -e {done} && exec sleep 15; {command} && touch {done}"
    return {"test": once, "interval": "1s", "timeout": "20s", "retries": 3, "start_period": "60s"}


def server(*ports: Any, replicas: int = 2, **deploy: Any) -> dict[str, Any]:
    """A compose service with a probe's server on `PORT`; its tasks are named by their slots."""
    return {
        "image": "stackyard/test:1",
        "command": ["sh", "-c", f'exec python3 -c "$$PROBE" serve "$$NAME" {PORT}'],
        "environment": {"PROBE": PROBE.read_text(), "NAME": "{{.Task.Slot}}"},
        "stdin_open": True,  # the server ends with its input
        "healthcheck": health(LISTENS),
        "ports": list(ports),
        "deploy": {
            "replicas": replicas,
            "restart_policy": {"delay": "1s"},
            "update_config": {"order": "start-first"},
            **deploy,
        },
    }


def unchecked_server(*ports: Any, **deploy: Any) -> dict[str, Any]:
    """A cheaper `server` without a health check, for tests that wait until it answers."""
    service = server(*ports, **deploy)
    del service["healthcheck"]
    return service


def both(published: int, **more: Any) -> list[dict[str, Any]]:
    """A port for TCP and UDP in its long form."""
    port = {"target": PORT, "published": published, **more}
    return [{**port, "protocol": kind} for kind in ("tcp", "udp")]


def probe(*arguments: object) -> list[str]:
    """The command line of a probe on this machine."""
    return [sys.executable, str(PROBE), *map(str, arguments)]


class Load:
    """Requests that go on; what became of them is known at the end."""

    good = 0
    bad = 0
    errors: Sequence[str] = ()


@contextlib.contextmanager
def load(*commands: Sequence[str]) -> Iterator[Load]:
    """Run clients (`load` of the probe) as long as the context lasts."""
    tally = Load()
    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(
                subprocess.Popen(c, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
            for c in commands
        ]
        yield tally
        for client in clients:
            said, _ = client.communicate("")
            good, bad, *errors = said.splitlines()
            tally.good += int(good)
            tally.bad += int(bad)
            tally.errors = [*tally.errors, *errors]

"""Services and clients that send a canary, and a listener for it between the hosts of a lab."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import NETNS, ROOT, LabError, run
from tools.lab.lab import Lab

PROBE = ROOT / "tests/support/canary_probe.py"
PORT = 8000


@dataclass
class Heard:
    """What a listener has found: frames by the word of their canary, and those of WireGuard."""

    words: Mapping[str, int] = field(default_factory=dict)
    encrypted: int = 0
    ports: Sequence[str] = ()  # of all packets of TCP and UDP over IPv4, the lower one


@dataclass
class Stream:
    """How many datagrams a client has sent, and how many of them returned."""

    sent: int = 0
    returned: int = 0


@dataclass
class TaskInNetwork:
    """A task in its stack's network; `argv` makes command lines that run with its links."""

    address: str
    argv: Callable[..., Sequence[str]]


def place(cluster: Cluster, service: str, host: int) -> TaskInNetwork:
    """The place of a service's task on a host."""
    found = [one for one in cluster.containers(service) if one.host == host]
    if len(found) != 1:
        raise LabError(f"{service} has {len(found)} containers on h{host}")
    attached = cluster.api("GET", f"/tasks/{found[0].task}")["NetworksAttachments"]
    [own] = [one for one in attached if not one["Network"]["Spec"].get("Ingress")]
    pid = str(cluster.inspect(found[0])["State"]["Pid"])
    argv = partial(cluster.lab.argv_in, host, "nsenter", "-t", pid, "-n", "--")
    return TaskInNetwork(own["Addresses"][0].partition("/")[0], argv)


def is_answered(source: TaskInNetwork, target: TaskInNetwork) -> bool:
    """Whether a task answers another's ping within two seconds."""
    ping = source.argv("busybox", "ping", "-c1", "-W2", target.address)
    return not run(*ping, check=False).returncode


def wait_for_echo(cluster: Cluster, service: str, host: int, other: int) -> None:
    """Wait until a service's task on one host has an answer from that on another."""
    wait_for(
        f"{service} on h{other} to answer h{host}",
        lambda: is_answered(place(cluster, service, host), place(cluster, service, other)),
    )


def chatter(word: str, prefix: str, **deploy: Any) -> dict[str, Any]:
    """A global service that echoes datagrams and sends a canary to all in the subnet PREFIX.0/24."""
    return {
        "image": "stackyard/test:1",
        "command": ["sh", "-c", f'exec python3 -c "$$PROBE" chatter {word} {prefix}'],
        "environment": {"PROBE": PROBE.read_text()},
        "deploy": {"mode": "global", "restart_policy": {"delay": "1s"}, **deploy},
    }


def network(prefix: str, *, is_encrypted: bool = False) -> dict[str, Any]:
    """A network of a compose file for `chatter`."""
    options = {"encrypted": ""} if is_encrypted else {}
    return {"ipam": {"config": [{"subnet": f"{prefix}.0/24"}]}, "driver_opts": options}


@contextlib.contextmanager
def listening(lab: Lab, client: str = "") -> Iterator[Heard]:
    """Read every frame between the hosts; what the lab's client exchanges with them is its own."""
    heard = Heard()
    in_switch = ["nsenter", f"--net={NETNS / lab.switch.name}", "--"]
    with _running([*in_switch, *_probe("listen", client or ClientHost(lab).address)]) as finish:
        yield heard
        found = json.loads(finish())
    assert not found["missed"], "the listener was too slow"
    heard.words, heard.encrypted, heard.ports = found["words"], found["encrypted"], found["ports"]


@contextlib.contextmanager
def streaming(
    argv: Callable[..., Sequence[str]], word: str, address: str, port: int = PORT
) -> Iterator[Stream]:
    """Send 50 datagrams a second from the place for which `argv` makes command lines."""
    stream = Stream()
    with _running(argv(*_probe("stream", word, address, str(port)))) as finish:
        yield stream
        stream.sent, stream.returned = map(int, finish().split())


@contextlib.contextmanager
def echoing(argv: Callable[..., Sequence[str]], port: int) -> Iterator[None]:
    """Echo datagrams at a place that has no `chatter`."""
    with _running(argv(*_probe("echo", str(port)))):
        yield


def _probe(*arguments: str) -> list[str]:
    return [sys.executable, str(PROBE), *arguments]


@contextlib.contextmanager
def _running(command: Sequence[str]) -> Iterator[Callable[[], str]]:
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout
        assert process.stdout.readline() == "ready\n"
        try:
            yield lambda: process.communicate("")[0]
        finally:
            if process.returncode is None:
                process.communicate("")

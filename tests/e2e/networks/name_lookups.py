"""Looks names up from inside containers."""

from collections.abc import Callable

from tools.lab.cluster import Cluster, Container, wait_for

ASK = """
import sys, urllib.request
for _ in range(int(sys.argv[2])):
    print(urllib.request.urlopen(sys.argv[1], timeout=20).read().decode().split()[-1])
"""

RESOLVE = """
import socket, sys
for name in sys.argv[1:]:
    try:
        print(*sorted(socket.gethostbyname_ex(name)[2]))
    except socket.gaierror:
        print("unknown")
"""


def python(cluster: Cluster, container: Container, program: str, *arguments: str) -> str:
    """Run a program inside a container and return what it prints."""
    return cluster.enter(container, "python3", "-c", program, *arguments).stdout.strip()


def resolve(cluster: Cluster, container: Container, *names: str) -> list[str]:
    return python(cluster, container, RESOLVE, *names).split()


def addresses(cluster: Cluster, service: str) -> list[str]:
    """The addresses that the cluster gave a service's running tasks."""
    tasks = cluster.api("GET", f'/tasks?filters={{"service":["{service}"]}}')
    return sorted(
        attachment["Addresses"][0].partition("/")[0]
        for task in tasks
        if task["Status"]["State"] == "running" and task["DesiredState"] == "running"
        for attachment in task["NetworksAttachments"]
    )


def eventually(what: str, wanted: object, look: Callable[[], object]) -> None:
    """Wait until `look` returns what is wanted."""
    wait_for(f"{what}: {wanted}", lambda: look() == wanted)

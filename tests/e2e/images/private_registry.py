"""A private registry with an image, to which Docker's client has logged in."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.host import LabError
from tools.support.small_image import SMALL, import_small
from tools.workloads.registry import USER, Registry


@pytest.fixture
def registry(cluster: Cluster) -> Iterator[Registry]:
    """A registry on the manager's host that holds SMALL as team/web:1; no engine knows it so."""
    with tempfile.TemporaryDirectory(prefix="sy-reg-") as directory:
        found = Registry(cluster.lab, 1, Path(directory))
        try:
            found.start()
            log_in(cluster, found)
            import_small(cluster.lab, 1)
            push(cluster, found, "1")
            yield found
        finally:
            found.stop()
            cluster.docker("logout", found.address)
            forget(cluster, found)


def log_in(cluster: Cluster, registry: Registry) -> None:
    login = ("login", "--username", USER, "--password-stdin", registry.address)
    cluster.docker(*login, stdin=registry.password)


def image(registry: Registry, tag: str = "1") -> str:
    return f"{registry.address}/team/web:{tag}"


def push(cluster: Cluster, registry: Registry, tag: str, change: str = "") -> None:
    """Put an image into the registry that no other tag names, and take it from the engine."""
    if tag == "1":
        cluster.docker("tag", SMALL, image(registry, tag))
    else:
        container = cluster.docker("create", SMALL).stdout.strip()
        change = change or f"LABEL tag={tag}"
        cluster.docker("commit", "--change", change, container, image(registry, tag))
        cluster.docker("rm", container)
    cluster.docker("push", "--quiet", image(registry, tag))
    cluster.docker("rmi", image(registry, tag))


def forget(cluster: Cluster, registry: Registry) -> None:
    """Take the registry's images from every engine, so that the next task has to pull."""
    cluster.remove_services()
    for host in HOSTS:
        wait_for("the containers to go", lambda: not cluster.containers(all_states=True))
        for one in cluster.lab.engine(host, "GET", "/images/json"):
            for name in [*(one["RepoTags"] or ()), *(one["RepoDigests"] or ())]:
                if name.startswith(registry.address):
                    with contextlib.suppress(LabError):  # it went with its tag
                        cluster.lab.engine(host, "DELETE", f"/images/{name}?force=1")


def image_of(cluster: Cluster, service: str) -> str:
    spec: dict[str, Any] = cluster.service(service)["Spec"]["TaskTemplate"]["ContainerSpec"]
    return str(spec["Image"])

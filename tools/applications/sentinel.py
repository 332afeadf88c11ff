"""Leads Redis Sentinel through a failover and back, for `addresses.py`.

Sentinels know a server by its address. If they learn two addresses of one server, they make that
server a replica of itself. This module matches text of Redis.
"""

import json
import time
from functools import partial
from typing import Any

from tools.applications.client import PAUSE_S
from tools.applications.installation import Project
from tools.lab.cluster import wait_for

_SENTINELS = ("sentinel1", "sentinel2", "sentinel3")

_STEADY_S = 30.0
"""Within this time, sentinels reconfigure a server that they take for a replica."""


def check_sentinel(project: Project) -> None:
    """Stop each server in turn. The other one must take writes, and have all earlier words."""
    _wait_for_write(project, "first")
    _wait_for_replica(project, "replica", "first")

    project.command("stop", "primary")
    _wait_for_write(project, "second")
    project.command("start", "primary")
    _wait_for_replica(project, "primary", "second")

    project.command("stop", "replica")
    _wait_for_write(project, "third")
    end_s = time.monotonic() + _STEADY_S
    while time.monotonic() < end_s:
        _write(project, "third")
        time.sleep(PAUSE_S)

    words = _words(project, "primary")
    assert words == {"first", "second", "third"}, f"the last server has only {words}"
    for watcher in _SENTINELS:
        replicas = [replica["name"] for replica in _ask(project, watcher, "replicas")]
        assert len(replicas) == 1, f"{watcher} lists these replicas, and not one: {replicas}"


def _wait_for_write(project: Project, word: str) -> None:
    wait_for(f"Redis to take the {word} write", partial(_write, project, word), pause_s=PAUSE_S)


def _write(project: Project, word: str) -> str:
    """Store a word on the server that a sentinel names. A refusal raises `LabError`."""
    watcher = _SENTINELS[0]
    address = _ask(project, watcher, "master")["ip"]
    return _redis(project, watcher, "-h", address, "sadd", "words", word)


def _wait_for_replica(project: Project, service: str, word: str) -> None:
    """Wait until a server has the word, and each sentinel is ready for a failover."""

    def is_ready(watcher: str) -> bool:
        others = int(_ask(project, watcher, "master")["num-other-sentinels"])
        has_candidate = any(
            replica["flags"] == "slave" and replica["master-link-status"] == "ok"
            for replica in _ask(project, watcher, "replicas")
        )
        return has_candidate and others == len(_SENTINELS) - 1

    wait_for(f"{service} to replicate", lambda: word in _words(project, service), pause_s=PAUSE_S)
    for watcher in _SENTINELS:
        wait_for(f"{watcher} to know {service}", partial(is_ready, watcher), pause_s=PAUSE_S)


def _words(project: Project, service: str) -> set[str]:
    return set(_redis(project, service, "smembers", "words").split())


def _ask(project: Project, watcher: str, subject: str) -> Any:
    answer = _redis(project, watcher, "-p", "26379", "--json", "sentinel", subject, "shop")
    return json.loads(answer)


def _redis(project: Project, service: str, *arguments: str) -> str:
    return project.run(service, "timeout", "5", "redis-cli", "-e", *arguments)

"""Reads what `stack status`, the doctor and the alerts say about one site among several."""

import json
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tools.lab.cluster import wait_for
from tools.lab.host import LabError
from tools.visitors.records import Reading
from tools.visitors.servers import Servers, output_of

_WEBHOOK_PORT = "8000"
_ABOUT_THE_PAST = re.compile(r"service \S+: a task has failed (\d+ times|soon after its update)")
"""These problems outlast an outage on purpose. They make a report neither red nor green."""


class Reports:
    """The reports of the cluster; threads may share it."""

    def __init__(self, servers: Servers) -> None:
        self._servers = servers
        self._alerts = servers.directory / "alerts.jsonl"
        self._doctor_lock = threading.Lock()
        self._diagnosis = Reading("doctor", 0, 0, ())

    @contextmanager
    def receiving_alerts(self) -> Iterator[None]:
        """Give the cluster a webhook for as long as the context lasts."""
        stack = self._servers.stack
        client = self._servers.client
        program = str(Path(__file__).with_name("webhook.py"))
        command = client.argv(sys.executable, "-P", program, client.address, _WEBHOOK_PORT)
        url = f"http://{client.address}:{_WEBHOOK_PORT}/"
        with self._alerts.open("a") as log, subprocess.Popen(command, stdout=log) as webhook:
            try:
                wait_for("the webhook", lambda: client.run("ss", "-Hltn").stdout)
                output_of(stack("alert", "add", url))
                yield
            finally:
                webhook.terminate()
                stack("alert", "rm", *stack("alert", "ls", "-q").stdout.split())

    def read(self, source: str, name: str) -> Reading:
        """Return what one of `rules.SOURCES` says about a stack now."""
        began_s = time.monotonic()
        if source == "doctor":
            diagnosis = self._diagnose(began_s)
            return diagnosis._replace(problems=problems_of(name, diagnosis.problems))
        if source == "status":
            problems = self._status(name)
        else:
            *messages, _unfinished = self._alerts.read_text().split("\n")
            problems = problems_of(name, open_alerts(messages))
        return Reading(source, began_s, time.monotonic(), problems)

    def announced(self) -> list[str]:
        """Return all problems that the webhook has been told of, in their order."""
        *messages, _unfinished = self._alerts.read_text().split("\n")
        return [problem for message in messages for problem in json.loads(message)["firing"]]

    def _status(self, name: str) -> tuple[str, ...]:
        done = self._servers.stack("status", "--json", name)
        if done.returncode:
            return (done.stderr.strip(),)
        return tuple(
            "{name} {phase} {running}/{wanted} {reason}".format_map(service)
            for service in json.loads(done.stdout)
            if not _is_green(service)
        )

    def _diagnose(self, asked_s: float) -> Reading:
        """Return the problems of all stacks. Those who wait together share a run of the doctor."""
        with self._doctor_lock:
            if self._diagnosis.began_s < asked_s:
                began_s = time.monotonic()
                done = self._servers.stack("cluster", "doctor", "--json")
                if not done.stdout:
                    raise LabError(f"the doctor gave no findings: {done.stderr}")
                findings = json.loads(done.stdout)
                texts = (finding["Text"] for finding in findings if _is_problem(finding))
                self._diagnosis = Reading("doctor", began_s, time.monotonic(), tuple(texts))
            return self._diagnosis


def open_alerts(messages: Iterable[str]) -> list[str]:
    """Return the problems that a webhook's messages have announced and not resolved."""
    problems: list[str] = []
    for message in map(json.loads, messages):
        problems = [problem for problem in problems if problem not in message["resolved"]]
        problems += message["firing"]
    return problems


def problems_of(name: str, problems: Iterable[str]) -> tuple[str, ...]:
    """Return the problems that are about the present state of a stack's services or its domain."""
    own = re.compile(rf"(?<![\w-]){re.escape(name)}(_web|_db|\.\w)")
    return tuple(text for text in problems if own.search(text) and not _ABOUT_THE_PAST.search(text))


def _is_problem(finding: dict[str, object]) -> bool:
    """What a user has stopped gives only a note, which says whether visitors suffer from it."""
    return finding["Severity"] != "note" or bool(finding.get("AffectsVisitors"))


def _is_green(service: dict[str, object]) -> bool:
    if service.get("problem"):
        return False
    return service["phase"] == "running" and 0 < service["wanted"] <= service["running"]

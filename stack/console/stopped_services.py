"""Waits until the services run again that a command has stopped, as a restore or a drain does."""

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from stack.console.command_context import print_warnings
from stack.console.terminal import show_progress
from stack.deploy.options import WaitOptions
from stack.deploy.waiting.converge import converge
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError

TIMEOUT_S: Final = 300.0
"""This is as long as a deployment waits by default."""

CURE_TIMEOUT_S: Final = 60.0
"""Other data may cure a service that was broken before, but its fault may lie elsewhere."""


class StoppedServices:
    """Remembers which services run; a command creates it before it stops any.

    A service that does not return gives only a warning. The command has done its work, and the next
    one of a script may deploy the release that fits the data.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._had_run = {one["ID"] for one in self._services() if _runs(one)}

    def wait_for_users(self, volumes: Collection[str], *, has_other_data: bool = False) -> None:
        """Wait for the services that use these volumes or paths, and for their stacks."""
        users: set[str] = set()
        with self._client.reading_ahead(self._client.volumes, self._services):
            with suppress(StackError):
                listed = self._client.volumes()
                for volume in (*listed["Volumes"], *listed.get("Paths", ())):
                    if volume["Name"] in volumes:
                        users.update(volume["Services"])
            services = self._services()
        own = [one for one in services if one["Spec"]["Name"] in users]
        stacks = set(map(_stack_of, own))
        # A move also takes the other volumes of these services along, and stops their users.
        nearby = [one for one in services if _stack_of(one) in stacks and not _runs(one)]
        self._wait([one for one in (*own, *nearby) if one["ID"] in self._had_run], TIMEOUT_S)
        if has_other_data:
            self._wait([one for one in own if one["ID"] not in self._had_run], CURE_TIMEOUT_S)

    def wait_for(self, ids: Collection[str], stranded: Collection[str], timeout_s: float) -> None:
        """Wait for services, but not in a stack that lacks one of the `stranded` ones, by name."""
        services = self._services()
        stacks = {_stack_of(one) for one in services if one["Spec"]["Name"] in stranded}
        stopped = [one for one in services if one["ID"] in ids and one["ID"] in self._had_run]
        self._wait([one for one in stopped if _stack_of(one) not in stacks], timeout_s)

    def _services(self) -> list[Service]:
        """Return the services that are no jobs; none if the server does not tell."""
        try:
            services = self._client.services({}, status=True)
        except StackError:
            return []
        return [one for one in services if one["Spec"]["Mode"].keys() & {"Replicated", "Global"}]

    def _wait(self, services: Collection[Service], timeout_s: float) -> None:
        if not services:
            return
        if names := {one["Spec"]["Name"] for one in services if not _runs(one)}:
            show_progress(f"Waiting for {', '.join(sorted(names))} to run again.")
        client = self._client
        ids = {one["ID"] for one in services}
        waiting = WaitOptions(timeout_s=timeout_s, stable_s=0)
        try:
            converge(client, ids, waiting, lambda _: None)
        except StackError as error:
            print_warnings([f"the command has succeeded, but a service does not run yet: {error}"])


def _runs(service: Service) -> bool:
    counts = service["ServiceStatus"]
    return counts["RunningTasks"] + counts.get("CompletedTasks", 0) >= counts["DesiredTasks"]


def _stack_of(service: Service) -> str:
    """Return the name of a service's stack; a service without one stands for itself."""
    return str((service["Spec"].get("Labels") or {}).get(NAMESPACE_LABEL, service["ID"]))

"""Waits until the sites answer again whose services a restore or a move of volumes has stopped."""

from collections.abc import Collection
from typing import Final

from stack.console.command_context import print_warnings
from stack.console.terminal import show_progress
from stack.deploy.options import WaitOptions
from stack.deploy.waiting.converge import converge, list_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.extensions import routes_of
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError

TIMEOUT_S: Final = 300.0
"""This is as long as a deployment waits by default."""


def wait_for_sites(client: EngineClient, volumes: Collection[str]) -> None:
    """Wait for the services that use these volumes, in stacks that have a domain.

    A service that does not return gives only a warning. The data is in place, and the next command
    of a script may be the one that deploys the release that fits it.
    """
    try:
        services = _awaited_services(client, volumes)
    except StackError:  # the data is in place all the same
        return
    if not services:
        return
    names = ", ".join(sorted(service["Spec"]["Name"] for service in services))
    show_progress(f"Waiting for {names} to serve again.")
    ids = [service["ID"] for service in services]
    waiting = WaitOptions(timeout_s=TIMEOUT_S, stable_s=0)
    try:
        converge(client, "", ids, list_ended(client, "", ids), waiting, lambda _: None)
    except StackError as error:
        print_warnings([f"the data is in place, but its services do not serve yet: {error}"])


def _awaited_services(client: EngineClient, volumes: Collection[str]) -> list[Service]:
    listed = (volume for volume in client.volumes()["Volumes"] if volume["Name"] in volumes)
    users = {name for volume in listed for name in volume["Services"]}
    if not users:
        return []
    services = client.services({})
    sites = {_stack_of(one) for one in services if routes_of(one["Spec"].get("Labels") or {})}
    servers = (one for one in services if one["Spec"]["Mode"].keys() & {"Replicated", "Global"})
    return [one for one in servers if one["Spec"]["Name"] in users and _stack_of(one) in sites]


def _stack_of(service: Service) -> str:
    return str((service["Spec"].get("Labels") or {}).get(NAMESPACE_LABEL, ""))

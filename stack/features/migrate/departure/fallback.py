"""Lets the cluster serve the stacks again after a `switch` has failed or was killed, on the server.

It continues from any state that the `record` allows, and can itself be repeated.
"""

import tempfile
from functools import partial
from pathlib import Path

from stack.console.command_context import print_warnings
from stack.console.output.deploy_output import Output
from stack.console.terminal import say
from stack.deploy.options import WaitOptions
from stack.deploy.stopping.service_stops import change_service
from stack.deploy.waiting.converge import converge
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.well_known import INTERIM_STOP_LABEL
from stack.errors import StackError
from stack.features.migrate import phases
from stack.features.migrate.departure import compose_project, copies, record, service_changes
from stack.features.migrate.departure.record import Departure
from stack.features.migrate.departure.stack_locks import Clients
from stack.features.migrate.project_switch import Server
from stack.features.volumes.transfers import move_volume
from stack.translate.object_names import stack_label


def fall_back(server: Server, clients: Clients, departure: Departure) -> None:
    """Take back what Compose has written, start the stacks, and give them their nodes back.

    Raises:
        StackError: a step has failed; another call continues there.
    """
    if departure.phase == "starting":
        for stack in departure.stacks:
            compose_project.remove(server.engine, stack, departure.copies)
        compose_project.free_names(server.engine, departure.networks, is_bridge=True)
        if all(_is_still_stopped(server.client, stack) for stack in departure.stacks):
            copies.copy_back(server.engine, departure.copies, departure.started_ns)
        else:
            _keep_directories(departure)
        departure = record.store(departure, phase="in cluster")  # no copy may be read again
    resumed = [stack for stack, client in clients.items() if _resume(client, stack, departure)]
    if resumed:
        say(phases.RESUMING)
    for stack in resumed:
        _wait(clients[stack], stack, server.timeout_s)
    _move_back(server, departure)
    for stack, client in clients.items():
        for service in client.stack_services(stack):
            name = service["Spec"]["Name"]
            if rules := departure.placements.get(name):
                change_service(client, name, partial(service_changes.set_placement, rules=rules))
        if departure.homes:
            _wait(client, stack, server.timeout_s)
    for directory in departure.directories.values():
        copies.remove_directory(directory)
    record.remove(departure)


def _is_still_stopped(client: EngineClient, stack: str) -> bool:
    """Whether nobody has started or deployed a stack since, so its volumes have nothing new."""
    own = {"label": stack_label(stack)}
    is_marked = any(INTERIM_STOP_LABEL in one["Spec"]["Labels"] for one in client.services(own))
    return is_marked and all(map(has_ended, client.tasks(own)))


def _keep_directories(departure: Departure) -> None:
    """Rename the projects' directories, since each side may have writes that the other lacks."""
    for directory in map(Path, departure.directories.values()):
        if directory.exists():
            kept = tempfile.mkdtemp(prefix=f"{directory.name}.interrupted-", dir=directory.parent)
            directory.rename(kept)
            print_warnings([f"the stack has run since, so Compose's files are kept in {kept}"])


def _resume(client: EngineClient, stack: str, departure: Departure) -> bool:
    """Give the services their ports and tasks back; return whether any was stopped."""

    def change(spec: Json) -> None:
        if ports := departure.ports.get(spec["Name"]):
            service_changes.set_ports(spec, ports)
        service_changes.resume(spec)

    services = client.stack_services(stack)
    is_stopped = any(INTERIM_STOP_LABEL in one["Spec"]["Labels"] for one in services)
    for service in services:
        change_service(client, service["Spec"]["Name"], change)
    return is_stopped


def _wait(client: EngineClient, stack: str, timeout_s: float) -> None:
    service_ids = [one["ID"] for one in client.stack_services(stack)]
    waiting = WaitOptions(timeout_s, stable_s=0.0)
    try:
        converge(client, service_ids, waiting, Output().show)
    except StackError as error:
        # It may not have worked before either, and the cluster keeps trying.
        print_warnings([f"{stack} is started, but {error}"])


def _move_back(server: Server, departure: Departure) -> None:
    """Move the volumes to their former nodes, so that the stacks are spread as they were.

    Raises:
        StackError: a volume stays on the server, where the rules of its service do not allow it.
    """
    for volume, node_id in departure.homes.items():
        entries = (one for one in server.client.volumes()["Volumes"] if one["Name"] == volume)
        home = next((one for one in entries if one["Use"] == "data" or "IsHome" in one), None)
        if home is None or home["NodeID"] != server.node_id():
            continue
        try:
            move_volume(server.client, volume, node_id, no_mirror=False)
        except StackError as error:
            if departure.placements.keys() & set(home["Services"]):
                error.add_note(
                    f"The stack runs, but without the placement of its service with {volume}."
                )
                raise
            print_warnings([f"{volume} stays on {home['Node']}: {error}"])

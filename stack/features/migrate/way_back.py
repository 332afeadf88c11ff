"""Returns a group of projects to Compose on their current data, on the server.

That is ``stack migrate --undo``, and also what follows a failed deployment. It continues from any
phase of the `record`, even if a killed run has left the projects in different ones.
"""

import contextlib
from collections.abc import Iterator, Sequence

from stack.console.terminal import say
from stack.deploy.lease import StackLease
from stack.deploy.poller import Poller
from stack.deploy.stopping.removal import remove_stack
from stack.engine.client import EngineClient
from stack.engine.connection import Connection
from stack.errors import NotFound, StackError
from stack.features.migrate import (
    anonymous_data,
    old_containers,
    phases,
    shared_networks,
    start_blocks,
)
from stack.features.migrate.record import Record, enter_phase, remove_record
from stack.features.migrate.returned_data import ReturnedData
from stack.features.migrate.stack_changes import moved_data
from stack.features.migrate.taken_ports import taken_ports


def return_to_compose(
    client: EngineClient, engine: Connection, records: Sequence[Record], timeout_s: float
) -> None:
    """Remove the stacks, give the data back, and start the old containers.

    Raises:
        StackError: a step has failed; another call continues there.
    """
    if any(record.phase == "preparing" for record in records):  # Compose has served all the time
        for record in sorted(records, key=lambda one: one.phase == "preparing"):  # that sign last
            ReturnedData(client, engine, record).remove_volumes()
            remove_record(record)
        return
    returned = [one for one in records if one.phase in {"returned", "starting"}]
    if in_cluster := [one for one in records if one not in returned]:
        _empty_the_cluster(client, engine, in_cluster, timeout_s)
        # From here on, no volume may be copied again.
        returned += (enter_phase(record, "returned") for record in in_cluster)
    for record in (one for one in returned if one.phase == "returned"):
        ReturnedData(client, engine, record).remove_volumes()
        shared_networks.remove_networks(client, record.shared_networks)
        old_containers.restore_networks(engine, record)
        start_blocks.allow_starts(engine, record)
        enter_phase(record, "starting")
    say(phases.STARTING)
    failing = old_containers.start_containers(engine, records, timeout_s)
    for record in records:
        remove_record(record)
    if failing:
        directories = ", ".join(record.directory for record in records)
        raise StackError(
            f"Compose has the containers and their data again, but {', '.join(failing)} does not"
            f" work: see 'docker compose ps -a' and 'docker compose logs' in {directories}"
        )


def break_own_lease(client: EngineClient, project: str) -> None:
    """End the deployment lock of a killed run, so that none of its requests can still arrive."""
    with contextlib.suppress(NotFound):
        client.break_lease(project)


def _empty_the_cluster(
    client: EngineClient, engine: Connection, records: Sequence[Record], timeout_s: float
) -> None:
    if all(record.phase == "migrated" for record in records):
        _prepare(client, engine, records, timeout_s)
    else:
        for record in records:
            break_own_lease(client, record.project)
    say(phases.REMOVING_STACK)
    for record in records:
        enter_phase(record, "returning")
    old_containers.stop_containers(engine, records)  # a killed run may still be stopping them
    for record in reversed(records):
        with _lease(client, record, timeout_s) as lease:
            remove_stack(
                client, record.project, timeout_s=timeout_s, report=say, poller=lease.poller
            )
    for record in records:
        old_containers.wait_for_tasks_to_end(engine, record.project, timeout_s)
    say(phases.RETURNING_DATA)
    for record in records:
        data = ReturnedData(client, engine, record)
        data.move_here()  # containers on other nodes may have written for the first time meanwhile
        data.copy_to_paths()
        anonymous_data.take_back(engine, record.anonymous)


def _prepare(
    client: EngineClient, engine: Connection, records: Sequence[Record], timeout_s: float
) -> None:
    """Do all that may fail or take time while the stacks still serve."""
    if refused := [line for one in records for line in _obstacles(client, engine, one)]:
        raise StackError("\n".join([*dict.fromkeys(refused), "nothing was changed"]))
    for record in records:
        data = ReturnedData(client, engine, record)
        data.move_here()
        data.check_room()
    for record in records:
        with _lease(client, record, timeout_s):
            pass  # a deployment that was under way has ended


def _lease(client: EngineClient, record: Record, timeout_s: float) -> StackLease:
    return StackLease.acquire(client, record.project, wait_s=timeout_s, poller=Poller())


def _obstacles(client: EngineClient, engine: Connection, record: Record) -> Iterator[str]:
    """Yield why the old containers could not serve the current data."""
    present = {one.id for one in old_containers.present_containers(engine, record.project)}
    if gone := [one.name for one in record.containers if one.is_live and one.id not in present]:
        yield (
            f"the old containers {', '.join(gone)} have been removed, so there is no way back: end"
            " the migration with --finish"
        )
    yield from taken_ports(client, record.project, record.containers)
    yield from shared_networks.other_users(client, record.shared_networks, record.group)
    services = client.stack_services(record.project)
    yield from moved_data(record.mounts, (one["Spec"] for one in services))

"""Returns a project to Compose on its current data, on the server.

That is ``stack migrate --undo``, and also what follows a failed deployment. It continues from any
phase of the `record`.
"""

import contextlib
from collections.abc import Iterator

from stack.console.terminal import say
from stack.deploy.lease import StackLease, author
from stack.deploy.poller import Poller
from stack.deploy.removal import remove_stack
from stack.engine.client import EngineClient
from stack.engine.connection import Connection
from stack.errors import NotFound, StackError
from stack.features.migrate import anonymous_data, old_containers, phases
from stack.features.migrate.record import Record, enter_phase, remove_record
from stack.features.migrate.returned_data import ReturnedData
from stack.features.migrate.stack_changes import moved_data
from stack.features.migrate.taken_ports import taken_ports
from stack.translate.object_names import stack_label


def return_to_compose(
    client: EngineClient, engine: Connection, record: Record, timeout_s: float
) -> None:
    """Remove the stack, give the data back, and start the old containers.

    Raises:
        StackError: a step has failed; another call continues there.
    """
    if record.phase == "preparing":  # Compose has served all the time
        ReturnedData(client, engine, record).remove_volumes()
        remove_record(record)
        return
    if record.phase not in {"returned", "starting"}:
        _empty_the_cluster(client, engine, record, timeout_s)
        record = enter_phase(record, "returned")  # from here on, no volume may be copied again
    if record.phase == "returned":
        ReturnedData(client, engine, record).remove_volumes()
        old_containers.restore_networks(engine, record)
        record = enter_phase(record, "starting")
    say(phases.STARTING)
    failing = old_containers.start_containers(engine, record, timeout_s)
    remove_record(record)
    if failing:
        raise StackError(
            f"Compose has the project and its data again, but {', '.join(failing)} does not work:"
            f" see 'docker compose ps -a' and 'docker compose logs' in {record.directory}"
        )


def break_own_lease(client: EngineClient, project: str) -> None:
    """End the deployment lock of a killed run, so that none of its requests can still arrive."""
    with contextlib.suppress(NotFound):
        client.break_lease(project)


def _empty_the_cluster(
    client: EngineClient, engine: Connection, record: Record, timeout_s: float
) -> None:
    project = record.project
    data = ReturnedData(client, engine, record)
    if record.phase == "migrated":
        if refused := list(_obstacles(client, engine, record)):
            raise StackError("\n".join([*refused, "nothing was changed"]))
        data.move_here()
        data.check_room()
    else:
        break_own_lease(client, project)
    say(phases.REMOVING_STACK)
    with StackLease.acquire(client, project, author(), wait_s=timeout_s, poller=Poller()) as lease:
        record = enter_phase(record, "returning")
        old_containers.stop_containers(engine, record)  # a killed run may still be stopping them
        remove_stack(
            client,
            project,
            timeout_s=timeout_s,
            report=say,
            poller=lease.poller,
            at_once=lease.can_remove,
        )
    old_containers.wait_for_tasks_to_end(engine, project, timeout_s)
    say(phases.RETURNING_DATA)
    data.move_here()  # containers on other nodes may have written for the first time meanwhile
    data.copy_to_paths()
    anonymous_data.take_back(engine, record.anonymous)


def _obstacles(client: EngineClient, engine: Connection, record: Record) -> Iterator[str]:
    """Yield why the old containers could not serve the current data."""
    present = {one.id for one in old_containers.present_containers(engine, record.project)}
    if gone := [one.name for one in record.containers if one.is_live and one.id not in present]:
        yield (
            f"the old containers {', '.join(gone)} have been removed, so there is no way back: end"
            " the migration with --finish"
        )
    yield from taken_ports(client, record.project, record.containers)
    services = client.services({"label": stack_label(record.project)})
    yield from moved_data(record.mounts, (one["Spec"] for one in services))

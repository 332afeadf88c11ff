"""Replaces the containers of a group of projects by stacks, on the server and under their locks.

Everything that takes time is done while Compose still serves. The `record` is written before each
phase, and `settle` brings a migration that was killed to one of its two ends. `project_switch` has
the steps of a single project.
"""

import contextlib
from collections.abc import Mapping, Sequence
from typing import Final

from stack.compose.types import Network
from stack.console.command_context import print_warnings
from stack.console.output.deploy_output import Output
from stack.console.terminal import say
from stack.deploy.poller import INTERVAL_S, Poller
from stack.deploy.waiting.proxy_delivery import specs_of, wait_for_routes
from stack.deploy.waiting.rollout import RolloutWatch
from stack.engine_api.losses import LossKind
from stack.errors import NotConverged, RolledBack, StackError
from stack.features.migrate import (
    anonymous_data,
    old_containers,
    phases,
    placement,
    report,
    shared_networks,
    start_blocks,
)
from stack.features.migrate.obstacles import obstacles
from stack.features.migrate.project_switch import ProjectSwitch, Server
from stack.features.migrate.record import (
    SERVED_BY_STACK,
    Record,
    enter_phase,
    read_records,
    remove_record,
)
from stack.features.migrate.survey import inspect_containers, survey
from stack.features.migrate.way_back import break_own_lease, return_to_compose

_OF_FORMER_STACK: Final[frozenset[LossKind]] = frozenset({"data", "empty", "backup"})
"""Such losses compare with a stack that has returned to Compose, which has had the data since."""


def migrate(server: Server, *, discards_files: bool) -> None:
    """Migrate the group, unless an earlier run has done that.

    Raises:
        RolledBack: a deployment has failed, and Compose serves again.
        StackError: Compose has served all the time, or the way back has failed too.
    """
    if settle(server):
        return
    shown = inspect_containers(server.host)
    surveys = [survey(server.host, project, shown) for project in server.projects]
    group = [found.facts for found in surveys]
    shared = shared_networks.read_shared_networks(server.host, group)
    refused = list(shared_networks.network_obstacles(server.client, shared))
    for facts in group:
        refused += obstacles(
            facts, group, discards_files=discards_files, consent=server.client.consent
        )
    if refused:
        raise StackError("\n".join(refused))
    server.client.consent = server.client.consent._replace(kinds=_OF_FORMER_STACK)
    switches = [ProjectSwitch(server, found, group, shared) for found in surveys]
    try:
        _prepare(switches)
        _carry_out(server, switches, shared)
    except Exception as error:  # whatever has failed, no site may stay down
        records = _records(server)
        if not records or any(record.phase == "preparing" for record in records):
            _return_to_compose(server, records)
            error.add_note("Compose still serves.")
            raise
        print_warnings([f"the switch has failed: {error}"])
        _return_to_compose(server, records)
        raise RolledBack(f"{error}\n{report.runs(server.projects)} with Compose again.") from None
    _complete(server, _records(server))


def settle(server: Server) -> bool:
    """End what an earlier run has begun, and return whether the group runs on the cluster.

    Deployments that the managers have accepted may still succeed. In any other case the group
    returns to Compose.
    """
    records = _records(server)
    if not records:
        return False
    found = {record.phase for record in records}
    if found.issubset(SERVED_BY_STACK):
        old_containers.stop_containers(server.engine, records)  # somebody may have started them
        for record in records:
            start_blocks.block_starts(server.engine, record)
        return True
    was_completing = found == {"switching", "migrated"}
    if was_completing or (found == {"switching"} and _has_succeeded(server)):
        _complete(server, records)
        return True
    _return_to_compose(server, records)
    return False


def undo(server: Server) -> None:
    """Return the group to Compose, unless it is there."""
    records = _records(server)
    if any(record.phase == "finishing" for record in records):
        raise StackError("the old containers are being removed: run the command with --finish")
    _return_to_compose(server, records)


def finish(server: Server) -> None:
    """Remove the old containers, which ends the migration."""
    records = _records(server)
    if not records:
        return
    if any(record.phase not in SERVED_BY_STACK for record in records):
        raise StackError("an earlier run was interrupted: run the command without an option first")
    say(phases.FINISHING)
    for record in records:
        enter_phase(record, "finishing")
    for record in records:
        old_containers.remove_containers(server.engine, record.project)
        anonymous_data.remove_emptied(server.engine, record.anonymous)
        remove_record(record)


def _records(server: Server) -> list[Record]:
    """Return the group's records, and refuse to work on a part of another group."""
    records = read_records(server.host, server.projects)
    for record in records:
        if set(record.group) != set(server.projects):
            raise StackError(
                f"another migration has {', '.join(record.group)} by now: run the command again"
            )
    return records


def _return_to_compose(server: Server, records: Sequence[Record]) -> None:
    if records:
        return_to_compose(server.client, server.engine, records, server.timeout_s)


def _prepare(switches: Sequence[ProjectSwitch]) -> None:
    for switch in switches:
        switch.check_cluster()
    say(phases.STORING)
    for switch in switches:
        switch.store_images()
    say(phases.PREPARING)
    for switch in switches:
        switch.prepare()
    for switch in switches:
        switch.check_unchanged()


def _carry_out(
    server: Server, switches: Sequence[ProjectSwitch], shared: Mapping[str, Network]
) -> None:
    """Stop the old containers, and deploy the stacks; those of one stage start side by side."""
    records = [enter_phase(record, "switching") for record in _records(server)]
    say(phases.STOPPING)
    old_containers.stop_containers(server.engine, records)
    say(phases.DEPLOYING)
    for record in records:
        old_containers.remove_networks(server.engine, record)
        start_blocks.block_starts(server.engine, record)
    shared_networks.create_networks(server.client, shared, [one.facts for one in switches])
    watches: list[RolloutWatch] = []
    for stage in sorted({record.stage for record in records}):
        watches = _follow(watches, until_up=True)
        for switch in (one for one in switches if one.stage == stage):
            project = switch.facts.compose.name
            switch.deploy()
            watches.append(_watch(server, project))
    _follow(watches, until_up=False)
    for project in server.projects:
        specs = specs_of(server.client.stack_services(project))
        wait_for_routes(server.client, specs, server.timeout_s, Poller(), Output().show)


def _watch(server: Server, project: str) -> RolloutWatch:
    return RolloutWatch(server.client, project, 0, Output().show, Poller())


def _follow(watches: Sequence[RolloutWatch], *, until_up: bool) -> list[RolloutWatch]:
    """Wait until deployments have succeeded, or only until they run; return the undecided ones.

    The managers end each deployment in time.

    Raises:
        NotConverged: one has failed.
    """
    while True:
        watches = [watch for watch in watches if not watch.look()]
        if all(until_up and watch.is_up for watch in watches):
            return watches
        Poller().sleep(INTERVAL_S)


def _has_succeeded(server: Server) -> bool:
    """Wait for the deployments of a killed run, and return whether all exist and succeed."""
    for project in server.projects:
        break_own_lease(server.client, project)
        if not server.client.stack_services(project):
            return False
    say(phases.DEPLOYING)
    with contextlib.suppress(NotConverged):
        _follow([_watch(server, project) for project in server.projects], until_up=False)
        return True
    return False


def _complete(server: Server, records: Sequence[Record]) -> None:
    for record in records:
        placement.release(server.client, record.project, server.node_id())
        enter_phase(record, "migrated")

"""Replaces the containers of Compose by a stack. It runs on the server, under the project's lock.

Everything that takes time is done while Compose still serves. The `record` is written before each
phase, and `settle` brings a migration that was killed to one of its two ends.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import msgspec

from stack.compose.loader import Loaded
from stack.compose.path_choices import PathChoices
from stack.console.command_context import print_warnings
from stack.console.output.deploy_output import Output
from stack.console.terminal import say
from stack.deploy.deployment import Deployment, DeployOptions
from stack.deploy.deployment_status import last_rollout
from stack.deploy.options import StackOptions, WaitOptions
from stack.deploy.path_table import check_take_overs, take_over
from stack.deploy.poller import Poller
from stack.deploy.rollout import follow_rollout
from stack.deploy.trial import try_stack
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.errors import NotConverged, RolledBack, StackError
from stack.features.migrate import anonymous_data, old_containers, phases, placement, report
from stack.features.migrate.containers import carried_files
from stack.features.migrate.facts import Facts
from stack.features.migrate.host_names import forget_recorded_names, with_host_names
from stack.features.migrate.images import StoredImages, store_images
from stack.features.migrate.obstacles import obstacles
from stack.features.migrate.plan import anonymous_volumes, data_files, make_plan, needs_of
from stack.features.migrate.record import (
    SERVED_BY_STACK,
    Record,
    enter_phase,
    read_record,
    remove_record,
)
from stack.features.migrate.returned_data import UNWRITTEN
from stack.features.migrate.sqlite_logs import take_logs
from stack.features.migrate.stack_changes import Mounts, written_mounts
from stack.features.migrate.survey import Survey, inspect_containers, survey
from stack.features.migrate.way_back import break_own_lease, return_to_compose
from stack.hosts.host import Host
from stack.translate.object_names import stack_label
from stack.translate.stack_spec import StackSpec

_STABLE_S: Final = 5.0
"""How long all tasks must stay up, as with ``stack deploy``. The site serves during this time."""


@dataclass(frozen=True)
class Server:
    """The server on which this process runs, and the project that it works on.

    `client` is connected to the server's own stackd, and `translate` makes a stack of a project as
    ``stack deploy`` does.
    """

    host: Host
    engine: LocalEngine
    client: EngineClient
    translate: Callable[[Loaded], StackSpec]
    project: str
    timeout_s: float

    def node_id(self) -> str:
        """Return the ID of the server's node."""
        return str(self.client.info()["Swarm"]["NodeID"])

    def return_to_compose(self, record: Record) -> None:
        """Take the `way_back`."""
        return_to_compose(self.client, self.engine, record, self.timeout_s)


def migrate(server: Server, *, discards_files: bool) -> None:
    """Migrate the project, unless an earlier run has done that.

    Raises:
        RolledBack: the deployment has failed, and Compose serves again.
        StackError: Compose has served all the time, or the way back has failed too.
    """
    if settle(server):
        return
    found = survey(server.host, server.project, inspect_containers(server.host))
    if refused := obstacles(found.facts, discards_files=discards_files):
        raise StackError("\n".join(refused))
    switch = _Switch(server, found)
    try:
        switch.prepare()
        switch.carry_out()
    except Exception as error:  # whatever has failed, the site must not stay down
        record = read_record(server.host, server.project)
        if record is None or record.phase == "preparing":
            if record is not None:
                server.return_to_compose(record)
            error.add_note("Compose still serves.")
            raise
        print_warnings([f"the switch has failed: {error}"])
        server.return_to_compose(record)
        raise RolledBack(f"{error}\n{server.project} runs with Compose again.") from None
    _complete(server, switch.record)


def settle(server: Server) -> bool:
    """End what an earlier run has begun, and return whether the project runs on the cluster.

    A deployment that the managers have accepted may still succeed. In any other case the project
    returns to Compose.
    """
    record = read_record(server.host, server.project)
    if record is None:
        return False
    if record.phase == "switching" and _has_succeeded(server):
        _complete(server, record)
        return True
    if record.phase in SERVED_BY_STACK:
        old_containers.stop_containers(server.engine, record)  # somebody may have started them
        return True
    server.return_to_compose(record)
    return False


def undo(server: Server) -> None:
    """Return the project to Compose, unless it is there."""
    record = read_record(server.host, server.project)
    if record is None:
        return
    if record.phase == "finishing":
        raise StackError("the old containers are being removed: run the command with --finish")
    server.return_to_compose(record)


def finish(server: Server) -> None:
    """Remove the old containers, which ends the migration."""
    record = read_record(server.host, server.project)
    if record is None:
        return
    if record.phase not in SERVED_BY_STACK:
        raise StackError("an earlier run was interrupted: run the command without an option first")
    say(phases.FINISHING)
    record = enter_phase(record, "finishing")
    old_containers.remove_containers(server.engine, server.project)
    anonymous_data.remove_emptied(server.engine, record.anonymous)
    remove_record(record)


def _has_succeeded(server: Server) -> bool:
    """Wait for the deployment of a killed run, if there is one, and return whether it succeeds."""
    client = server.client
    break_own_lease(client, server.project)
    rollout = last_rollout(client, server.project)
    if not rollout or not client.services({"label": stack_label(server.project)}):
        return False
    say(phases.DEPLOYING)
    with contextlib.suppress(NotConverged):
        follow_rollout(client, server.project, rollout["Revision"], (), Output().show, Poller())
        return True
    return False


def _complete(server: Server, record: Record) -> None:
    placement.release(server.client, server.project, server.node_id())
    enter_phase(record, "migrated")


class _Switch:
    """One attempt: `prepare` while Compose serves, and then `carry_out`."""

    record: Record
    _images: StoredImages

    def __init__(self, server: Server, found: Survey) -> None:
        self._server = server
        self._client = server.client
        self._facts = found.facts
        choices = PathChoices(data_files=data_files(found.facts))
        self._loaded = msgspec.structs.replace(found.loaded, choices=choices)
        self._node_id = server.node_id()
        self._held: set[str] = set()

    def prepare(self) -> None:
        """Store the images, have the managers try the deployment, and take directories over."""
        server = self._server
        client = self._client
        facts = self._facts
        _check_cluster(client, facts, self._node_id)
        held = placement.services_to_hold(facts, client.node(self._node_id))
        if len(client.nodes()) > 1:
            self._held = held
        say(phases.STORING)
        stored = store_images(server.engine, client, facts)
        self._images = StoredImages(stored)
        say(phases.PREPARING)
        wanted = server.translate(self._loaded)
        self._try(wanted)
        names = (one["Name"] for one in wanted.networks)
        record = Record(
            project=server.project,
            directory=facts.directory,
            home=self._loaded.environment["HOME"],
            phase="preparing",
            containers=facts.containers,
            needs=needs_of(facts),
            networks=old_containers.local_networks(server.engine, names),
            anonymous=tuple(anonymous_volumes(facts)),
            images={name: one.digest for name, one in stored.items()},
            mounts=_mounts(facts, wanted),
            advice=tuple(report.advice(facts, make_plan(facts), len(client.nodes()))),
        )
        self.record = enter_phase(record, "preparing")
        # A single file is copied, so it has to wait until nothing writes to it.
        directories = tuple(one for one in wanted.take_overs if not one.is_file)
        early = msgspec.structs.replace(wanted, take_overs=directories)
        print_warnings(take_over(client, early, lease_token=""))
        if wanted.send_packs is not None:
            wanted.send_packs()
        self._check_unchanged()

    def carry_out(self) -> None:
        """Stop the old containers, and deploy the stack."""
        server = self._server
        self.record = enter_phase(self.record, "switching")
        say(phases.STOPPING)
        old_containers.stop_containers(server.engine, self.record)
        say(phases.DEPLOYING)
        old_containers.remove_networks(server.engine, self.record)
        take_logs(server.engine, carried_files(self._facts.containers, data_files(self._facts)))
        forget_recorded_names(server.engine, self._facts)
        anonymous_data.hand_over(server.engine, self.record)
        wanted = server.translate(self._loaded)  # again, as containers have written until now
        if _mounts(self._facts, wanted) != self.record.mounts:
            changed = msgspec.structs.replace(self.record, mounts=_mounts(self._facts, wanted))
            self.record = enter_phase(changed, "switching")
        options = DeployOptions(
            images=self._images,
            waiting=WaitOptions(server.timeout_s, _STABLE_S),
            stack=StackOptions(atomic=True, no_backup=True),  # only a deployed service has backups
        )
        wanted = placement.held_on(wanted, self._held, self._node_id)
        wanted = with_host_names(wanted, self._facts)
        Deployment(self._client, wanted, Output().show, options, Poller()).run()

    def _try(self, wanted: StackSpec) -> None:
        """Fail if the managers would refuse the stack, or if no node could run a task."""
        _, verdict = try_stack(self._client, self._images.pinned(wanted), beside_compose=True)
        if lacks := [one.message for one in verdict.lacks if one.failure]:
            raise StackError("\n".join(lacks))
        check_take_overs(self._client, wanted)

    def _check_unchanged(self) -> None:
        """Fail if Compose has replaced containers since they were read."""
        present = old_containers.present_containers(self._server.engine, self._server.project)
        if {one.id for one in present} != {one.id for one in self._facts.containers}:
            raise StackError(
                "the project's containers have changed meanwhile: run the command again"
            )


def _mounts(facts: Facts, wanted: StackSpec) -> Mounts:
    """Return what a stack mounts for writing, with the VOLUMEs of its images."""
    mounts = written_mounts(wanted.services)
    for volume in anonymous_volumes(facts):
        mounts[volume.service][volume.target] = ""
    return mounts


def _check_cluster(client: EngineClient, facts: Facts, node_id: str) -> None:
    """Refuse if the cluster has a stack or data that would be used in place of Compose's."""
    stack = facts.compose.name
    if client.services({"label": stack_label(stack)}):
        raise StackError(f"the cluster has a stack {stack} already: 'stack rm {stack}' removes it")
    kinds = {one.volume: one.kind for one in make_plan(facts).storage if one.kind != "remote"}
    for one in client.volumes()["Volumes"]:
        name = one["Name"]
        if name not in kinds or one["Use"] == "copy" or one.get("Content") in UNWRITTEN:
            continue
        is_home = one["Use"] == "data" or "IsHome" in one
        is_here = one["NodeID"] == node_id
        is_in_place = is_here and one.get("Directory") in facts.paths
        is_foreign = is_home and not is_here if kinds[name] == "named" else not is_in_place
        if is_foreign:
            raise StackError(
                f"the cluster has other data in the volume {name} on {one['Node']}: save it with"
                f" 'stack volume save', and remove it with 'stack volume rm --node {one['Node']}"
                f" {name}'"
            )

"""Carries out the steps of a `switch` that concern a single project, on the server."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from stack.compose.loader import Loaded
from stack.compose.path_choices import PathChoices
from stack.compose.types import Network
from stack.console.command_context import print_warnings
from stack.console.output.deploy_output import Output
from stack.deploy.data.path_table import check_take_overs, take_over
from stack.deploy.deployment import Deployment, DeployOptions
from stack.deploy.images.image_digests import Distribution
from stack.deploy.options import StackOptions, WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.trial import try_stack
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.errors import StackError
from stack.features.migrate import anonymous_data, old_containers, placement, report
from stack.features.migrate.containers import carried_files
from stack.features.migrate.facts import Facts
from stack.features.migrate.front_proxy import is_only_proxy
from stack.features.migrate.groups import start_stages
from stack.features.migrate.host_names import forget_recorded_names, with_host_names
from stack.features.migrate.images import StoredImages, store_images
from stack.features.migrate.network_names import networks_of
from stack.features.migrate.plan import anonymous_volumes, data_files, make_plan, needs_of
from stack.features.migrate.record import (
    Record,
    enter_phase,
)
from stack.features.migrate.returned_data import UNWRITTEN
from stack.features.migrate.shared_networks import with_own_networks
from stack.features.migrate.sqlite_logs import take_logs
from stack.features.migrate.stack_changes import Mounts, written_mounts
from stack.features.migrate.survey import Survey
from stack.hosts.host import Host
from stack.translate.stack_spec import StackSpec

_STABLE_S: Final = 5.0
"""How long all tasks must stay up, as with ``stack deploy``. The site serves during this time."""


@dataclass(frozen=True)
class Server:
    """The server on which this process runs, and the group of projects that it works on.

    `client` is connected to the server's own stackd, and `translate` makes a stack of a project as
    ``stack deploy`` does.
    """

    host: Host
    engine: LocalEngine
    client: EngineClient
    translate: Callable[[Loaded], StackSpec]
    projects: tuple[str, ...]
    timeout_s: float

    def node_id(self) -> str:
        """Return the ID of the server's node."""
        return str(self.client.info()["Swarm"]["NodeID"])


class ProjectSwitch:
    """One attempt for a project of a group. Its methods are called in their order here."""

    _record: Record
    _stored: dict[str, Distribution]

    def __init__(
        self, server: Server, found: Survey, group: Sequence[Facts], shared: Mapping[str, Network]
    ) -> None:
        self.facts = found.facts
        self._project = found.facts.compose.name
        self.stage = start_stages(group)[self._project]
        self._server = server
        self._client = server.client
        self._shared = shared
        choices = PathChoices(data_files=data_files(found.facts))
        self._loaded = msgspec.structs.replace(found.loaded, choices=choices)
        self._node_id = server.node_id()
        self._held: set[str] = set()

    def check_cluster(self) -> None:
        """Fail if the stack could not run on the server, with the server's data."""
        _check_cluster(self._client, self.facts, self._node_id)
        held = placement.services_to_hold(self.facts, self._client.node(self._node_id))
        if len(self._client.nodes()) > 1:
            self._held = held

    def store_images(self) -> None:
        """Give the cluster the images that the containers run."""
        self._stored = store_images(self._server.engine, self._client, self.facts)

    def prepare(self) -> None:
        """Have the managers try the deployment, write the record, and take directories over."""
        wanted = self._server.translate(with_own_networks(self._loaded, self._shared))
        self._try(wanted)
        self._record = enter_phase(self._new_record(wanted), "preparing")
        # A single file is copied, so it has to wait until nothing writes to it.
        directories = tuple(one for one in wanted.take_overs if not one.is_file)
        early = msgspec.structs.replace(wanted, take_overs=directories)
        print_warnings(take_over(self._client, early, lease_token=""))
        if wanted.send_packs is not None:
            wanted.send_packs()

    def check_unchanged(self) -> None:
        """Fail if Compose has replaced containers since they were read."""
        present = old_containers.present_containers(self._server.engine, self._project)
        if {one.id for one in present} != {one.id for one in self.facts.containers}:
            raise StackError(
                f"the containers of {self._project} have changed meanwhile: run the command again"
            )

    def deploy(self) -> None:
        """Hand the data of the stopped containers over, and begin an atomic deployment."""
        server = self._server
        facts = self.facts
        take_logs(server.engine, carried_files(facts.containers, data_files(facts)))
        forget_recorded_names(server.engine, facts)
        anonymous_data.hand_over(server.engine, self._record)
        wanted = server.translate(self._loaded)  # again, as containers have written until now
        if _mounts(facts, wanted) != self._record.mounts:
            changed = msgspec.structs.replace(self._record, mounts=_mounts(facts, wanted))
            self._record = enter_phase(changed, "switching")
        options = DeployOptions(
            images=StoredImages(self._stored),
            waiting=WaitOptions(server.timeout_s, _STABLE_S, is_detached=True),
            stack=StackOptions(atomic=True, no_backup=True),  # Compose has had the data so far
        )
        wanted = placement.held_on(wanted, self._held, self._node_id)
        wanted = with_host_names(wanted, facts)
        Deployment(self._client, wanted, Output().show, options, Poller()).run()

    def _new_record(self, wanted: StackSpec) -> Record:
        facts = self.facts
        partners = tuple(name for name in self._server.projects if name != self._project)
        names = networks_of(facts.compose)
        return Record(
            project=self._project,
            directory=facts.directory,
            home=self._loaded.environment["HOME"],
            phase="preparing",
            containers=facts.containers,
            needs=needs_of(facts),
            networks=old_containers.local_networks(self._server.engine, names),
            anonymous=tuple(anonymous_volumes(facts)),
            images={name: one.digest for name, one in self._stored.items()},
            mounts=_mounts(facts, wanted),
            advice=tuple(report.advice(facts, make_plan(facts))),
            partners=partners,
            shared_networks=tuple(sorted(names & self._shared.keys())),
            stage=self.stage,
            is_only_proxy=is_only_proxy(facts),
        )

    def _try(self, wanted: StackSpec) -> None:
        """Fail if the managers would refuse the stack, or if no node could run a task."""
        pinned = StoredImages(self._stored).pinned(wanted)
        _, verdict = try_stack(self._client, pinned, beside_compose=True)
        if lacks := [one.message for one in verdict.lacks if one.failure]:
            raise StackError("\n".join(lacks))
        check_take_overs(self._client, wanted)


def _mounts(facts: Facts, wanted: StackSpec) -> Mounts:
    """Return what a stack mounts for writing, with the VOLUMEs of its images."""
    mounts = written_mounts(wanted.services)
    for volume in anonymous_volumes(facts):
        mounts[volume.service][volume.target] = ""
    return mounts


def _check_cluster(client: EngineClient, facts: Facts, node_id: str) -> None:
    """Refuse if the cluster has a stack or data that would be used in place of Compose's."""
    stack = facts.compose.name
    if client.stack_services(stack):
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

"""Directs a migration from the user's machine: says what will happen, asks, and has it done.

Each action first waits for the process of an earlier run on the server, and then reads the
`record` there. So running a command again finishes an interrupted one.
"""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from stack.console.command_context import print_warnings
from stack.console.confirmation import confirm
from stack.console.output.deploy_output import Output
from stack.console.terminal import say
from stack.deploy.options import WaitOptions
from stack.deploy.waiting.converge import converge
from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.engine_api import proxy
from stack.engine_api.losses import Consent
from stack.errors import StackError
from stack.features.migrate import leaving, phases, report, roles
from stack.features.migrate.announcement import Announcement
from stack.features.migrate.containers import container_of
from stack.features.migrate.departure.command import ReturnToCompose
from stack.features.migrate.groups import running_projects
from stack.features.migrate.production.overrides import write_overrides
from stack.features.migrate.record import SERVED_BY_STACK, Record, read_records, recorded_projects
from stack.features.migrate.server_process import (
    ConnectionLost,
    run_on_server,
    wait_for_earlier_run,
)
from stack.features.migrate.stack_changes import unknown_to_compose
from stack.features.migrate.survey import inspect_containers
from stack.features.migrate.unused_data import how_to_remove
from stack.hosts.destination import Destination, remembered_destination
from stack.hosts.host import Host
from stack.hosts.steps import membership, node_of, step


class Cluster(Protocol):
    """The cluster that the user's commands go to."""

    def client(self) -> EngineClient | None:
        """Return a connection to a manager; None while there is no cluster."""
        ...

    def is_known(self) -> bool:
        """Whether later commands go to this cluster too."""
        ...

    def add(self, destination: Destination, *, as_manager: bool) -> None:
        """Add a host as ``stack node add`` does, which founds a cluster if there is none."""
        ...

    def uninstall(self, destination: Destination) -> None:
        """Remove a host as ``stack node uninstall --volumes move`` does."""
        ...


@dataclass(frozen=True)
class Request:
    """What the user has asked for; without `projects`, that is all of them."""

    login: str  # the server, as it was typed
    projects: tuple[str, ...]
    timeout_s: float
    discards_files: bool
    yes: bool
    consent: Consent


class Migration:
    """One run of ``stack migrate``, for projects on a host."""

    def __init__(self, host: Host, cluster: Cluster, request: Request) -> None:
        self._host = host
        self._cluster = cluster
        self._request = request
        names = request.projects or ("--all",)
        self._command = shlex.join(["stack", "migrate", host.name, *names])
        self._announcement = Announcement(
            host, cluster.client(), request.consent, discards_files=request.discards_files
        )

    def rehearse(self) -> None:
        """Say what `migrate` would do, and fail if it would be refused. Nothing changes."""
        projects = self._with_partners(self._request.projects or self._all_projects())
        records = self._records(projects)
        begun = {name for one in records if one.phase != "migrated" for name in one.group}
        waiting = [name for name in self._unmigrated(projects) if name not in begun]
        for name in projects:
            if name in begun:
                say(f"A migration of {name} has not ended: '{self._command}' continues it.")
            elif name not in waiting:
                say(f"{name} runs on the cluster.")
        if waiting:
            self._announce(waiting)
        say("Nothing was changed.")

    def migrate(self) -> None:
        """Take the projects over."""
        projects = self._choose(self._all_projects)
        for group in self._groups(projects):
            if all(record.phase in SERVED_BY_STACK for record in self._records(group)):
                self._check_migrated(group)
                self._run("settle", group)
                self._demote_again()
            else:
                self._run_as_manager("settle", [group])
        if waiting := self._unmigrated(projects):
            groups = self._announce(waiting)
            confirm(f"Migrate {', '.join(waiting)}?", yes=self._request.yes)
            self._join()
            self._run_as_manager("migrate", groups)
        say(f"{report.runs(projects)} on the cluster.")
        if records := self._records(projects):
            self._say_what_follows(records)

    def write_overrides(self) -> None:
        """Write the files with the steps to production, and print the commands that apply them."""
        projects = self._choose(self._begun_projects)
        self._check_migrated(projects)
        records = [one for one in self._records(projects) if one.phase == "migrated"]
        if not records:
            raise StackError(
                f"the migration of {', '.join(projects)} is finished, and only its old containers"
                " have named the compose files:"
                ' see "Steps to production" in docs/reference/migrate.md'
            )
        write_overrides(self._host, self._client(), self._own_node(), records, self._managers())

    def undo(self) -> None:
        """Return the projects to Compose."""
        projects = self._choose(self._begun_projects)
        records = self._records(projects)
        migrated = [record.project for record in records]
        if ended := sorted({*projects} - {*migrated, *self._running_projects()}):
            raise StackError(
                f"{self._host.name} has no migration of {', '.join(ended)} to undo: there was none,"
                " or --finish has ended it; --to-compose returns any stack"
            )
        for record in records:
            services = self._client().stack_services(record.project)
            specs = (one["Spec"] for one in services)
            print_warnings(unknown_to_compose(record.mounts, record.images, specs))
        if records:
            names = ", ".join(migrated)
            question = f"Remove {names} from the cluster, and start the containers of Compose?"
            confirm(question, yes=self._request.yes)
            self._run_as_manager("undo", self._groups(projects))
        else:
            self._demote_again()
        say(f"{report.runs(projects)} with Compose again.")

    def finish(self) -> None:
        """Remove the old containers."""
        projects = self._choose(self._begun_projects)
        self._check_migrated(projects)
        names = ", ".join(projects)
        question = f"Remove the old containers of {names}, with their logs and --undo?"
        records = self._records(projects)
        unnamed = self._unnamed_containers(projects)
        self._finish(projects, lambda: confirm(question, yes=self._request.yes, unnamed=unnamed))
        say(f"The migration of {names} is finished.")
        for line in how_to_remove(self._client(), records):
            say(line)

    def leave(self) -> None:
        """Finish the migration, move the data to other nodes, and remove the server."""
        host = self._host
        projects = self._choose(lambda: [*recorded_projects(host), *self._running_projects()])
        self._check_migrated(projects)
        if others := [one for one in recorded_projects(host) if one not in projects]:
            raise StackError(
                f"first end the migration of {', '.join(others)} with --finish or --undo, or give"
                " --all in place of the names"
            )
        client = self._client()
        node = self._node() or self._listed_node()
        stacks = set(projects)
        successor = None
        if node is not None:
            leaving.check_can_leave(client, node)
            successor = leaving.successor_of(client, node)
            if not self._request.projects:  # finished migrations have no record
                stacks |= leaving.stacks_on(client, node)
        confirm(
            f"Move all data from {host.name} to other nodes, and uninstall Stackyard there? Its"
            " published ports close, so visitors must use the other nodes by now. There is no"
            " --undo after that.",
            yes=self._request.yes,
            unnamed=self._unnamed_containers(projects),
        )
        records = self._records(projects)
        self._finish(projects, lambda: None)
        say(phases.LEAVING)
        if successor is not None:
            self._cluster.add(successor, as_manager=True)
            leaving.wait_for_images(client, successor, self._request.timeout_s)
        if node is not None:
            leaving.move_idle_volumes(client, node, stacks)
        self._cluster.uninstall(host.destination)
        for stack in sorted(stacks):
            self._wait_for_stack(stack)
        say(
            f"{host.name} has left the cluster. Its ports are closed: point DNS at the other nodes."
        )
        say(
            "The projects' directories are still there: keep their compose files, .env and"
            " certificates."
        )
        for line in how_to_remove(self._client(), records):
            say(line)

    def to_compose(self, parent: str, *, dry_run: bool) -> None:
        """Return stacks to Compose, each in a directory of `parent`; none needs a migration."""
        request = self._request
        node = self._own_node()
        returning = ReturnToCompose(
            self._host, self._client(), node, request.projects, parent, request.timeout_s
        )
        if dry_run:
            returning.rehearse()
        else:
            returning.run(lambda projects: self._finish(projects, lambda: None), yes=request.yes)

    def _choose(self, every: Callable[[], Sequence[str]]) -> list[str]:
        """Return the projects of this run once no other run works on them; `every` serves --all."""
        projects = self._request.projects or every()
        for project in projects:
            wait_for_earlier_run(self._host, project)
        return self._with_partners(projects)

    def _all_projects(self) -> list[str]:
        projects = [*self._running_projects(), *recorded_projects(self._host)]
        if not projects:
            raise StackError(
                f"{self._host.name} has neither a running Compose project nor a migration that has"
                " not ended: 'docker compose ls' there and 'stack ls' show what runs"
            )
        return projects

    def _begun_projects(self) -> list[str]:
        return recorded_projects(self._host) or self._all_projects()

    def _with_partners(self, projects: Sequence[str]) -> list[str]:
        """Add the projects that were migrated in a group with these."""
        chosen = set(projects)
        for record in self._records(recorded_projects(self._host)):
            if not chosen.isdisjoint(record.group):
                chosen.update(record.group)
        if added := sorted(chosen.difference(projects)):
            say(f"This also applies to {', '.join(added)}, as these projects switch together.")
        return sorted(chosen)

    def _unnamed_containers(self, projects: Sequence[str]) -> list[str]:
        """Describe the old containers of the projects that only `_with_partners` has added."""
        named = self._request.projects or projects
        return [f"the old containers of {name}" for name in projects if name not in named]

    def _records(self, projects: Sequence[str]) -> list[Record]:
        return read_records(self._host, projects)

    def _groups(self, projects: Sequence[str]) -> list[tuple[str, ...]]:
        """Return the groups among the projects whose migration has begun and not ended."""
        return sorted({record.group for record in self._records(projects)})

    def _unmigrated(self, projects: Sequence[str]) -> list[str]:
        recorded = {name for group in self._groups(projects) for name in group}
        return [name for name in projects if name not in recorded and not self._is_finished(name)]

    def _announce(self, projects: Sequence[str]) -> list[tuple[str, ...]]:
        say(self._joining())
        return self._announcement.announce(projects, self._request.login)

    def _joining(self) -> str:
        """Check that the server can be a node, and return a sentence about its role."""
        name = self._host.name
        swarm = membership(self._host)
        has_cluster = self._cluster.client() is not None
        if has_cluster or not swarm.get("ControlAvailable"):
            self._node()  # refuses a node of another cluster
        if swarm.get("ControlAvailable"):
            return f"{name} is a manager of the cluster."
        if swarm:
            return f"{name} is a worker, and becomes a manager while this command runs."
        step(self._host, "check", "0")
        if has_cluster:
            return (
                f"{name} joins the cluster as a worker, and is a manager while this command runs."
            )
        return f"{name} gets Stackyard, and founds a cluster."

    def _join(self) -> None:
        """Make the server a node, or finish that for an interrupted run."""
        node = self._node()
        if node is None or not remembered_destination(node) or not self._cluster.is_known():
            say(phases.JOINING)
            self._cluster.add(self._host.destination, as_manager=False)

    def _finish(self, projects: Sequence[str], ask: Callable[[], None]) -> None:
        groups = self._groups(projects)
        if groups:
            ask()
        for group in groups:
            self._run("finish", group)
        self._demote_again()

    def _wait_for_stack(self, stack: str) -> None:
        client = self._client()
        ids = [one["ID"] for one in client.stack_services(stack)]
        waiting = WaitOptions(self._request.timeout_s, stable_s=0.0)
        converge(client, ids, waiting, Output().show)

    def _say_what_follows(self, records: Sequence[Record]) -> None:
        say(f"  {self._command} --undo      returns to Compose, on the current data")
        say(f"  {self._command} --finish    removes the old containers")
        say(f"  {self._command} --leave     also moves the data, and removes the server")
        say("Do not run 'docker compose up' there any more, not even from a script or a unit.")
        say("'docker compose down' and 'docker system prune' would remove the way back.")
        for record in records:
            for line in record.advice:
                say(line)
        say("Steps to production, before --finish:")
        for line in report.further_servers(self._managers()):
            say(line)
        say("# This writes a file for each project, with backups, automatic failover and domains:")
        say(f"{self._command} --write-overrides")

    def _check_migrated(self, projects: Sequence[str]) -> None:
        """Refuse unless the cluster serves the projects."""
        records = {record.project: record for record in self._records(projects)}
        if any(record.phase not in SERVED_BY_STACK for record in records.values()):
            raise StackError(f"an earlier run was interrupted: run '{self._command}' first")
        running = self._running_projects()
        in_groups = {name for record in records.values() for name in record.group}
        for name in (one for one in projects if one not in in_groups):
            if name in running:
                raise StackError(f"{name} still runs with Compose: run '{self._command}' first")
            if not self._is_deployed(name):
                raise StackError(f"the cluster has no stack {name}: leave it out, or give --all")
        for name, record in records.items():
            is_replaced = record.is_only_proxy and self._is_deployed(proxy.STACK)
            if not is_replaced and not self._is_deployed(name):
                raise StackError(
                    f"the cluster has no stack {name}: deploy it again, or run"
                    f" '{self._command} --undo'"
                )

    def _is_finished(self, project: str) -> bool:
        """Whether a project without a record has been migrated."""
        return self._is_deployed(project) and project not in self._running_projects()

    def _is_deployed(self, stack: str) -> bool:
        client = self._cluster.client()
        return client is not None and bool(client.stack_services(stack))

    def _running_projects(self) -> list[str]:
        return running_projects(map(container_of, inspect_containers(self._host)))

    def _managers(self) -> int:
        return sum(node["Spec"]["Role"] == "manager" for node in self._client().nodes())

    def _client(self) -> EngineClient:
        client = self._cluster.client()
        if client is None:
            raise StackError("no cluster is known here: run 'stack cluster use USER@MANAGER'")
        return client

    def _node(self) -> Node | None:
        """Return the server's node; None if the server is in no cluster."""
        client = self._cluster.client()
        return node_of(self._host, membership(self._host), client.nodes() if client else ())

    def _listed_node(self) -> Node | None:
        """Return the node of a server that has left the cluster, if it is still listed."""
        for node in self._client().nodes():
            destination = remembered_destination(node)
            if destination is not None and destination.is_same_host(self._host.destination):
                return node
        return None

    def _own_node(self) -> Node:
        node = self._node()
        if node is None:
            raise StackError(
                f"{self._host.name} is no node: run 'stack node add {self._host.name}'"
            )
        return node

    def _run_as_manager(self, action: str, groups: Sequence[Sequence[str]]) -> None:
        """Carry an action out for one group after the other, until one fails."""
        client = self._client()
        done: list[str] = []
        with roles.as_manager(client, self._host, self._own_node()["ID"], self._request.timeout_s):
            for group in groups:
                try:
                    self._run(action, group)
                except StackError as error:
                    if done:
                        error.add_note(f"The command has succeeded for {', '.join(done)}.")
                    raise
                done += group

    def _demote_again(self) -> None:
        client = self._cluster.client()
        node = self._node() if client else None
        if client is not None and node is not None:
            roles.demote_again(client, self._host, node["ID"], self._request.timeout_s)

    def _run(self, action: str, group: Sequence[str]) -> None:
        arguments = [action, f"--timeout={self._request.timeout_s:f}"]
        if self._request.discards_files:
            arguments.append("--discard-files")
        arguments += (f"--accept={name}" for name in sorted(self._request.consent.names))
        try:
            run_on_server(self._host, arguments, group, self._announcement.shown)
        except ConnectionLost:
            raise
        except StackError as error:
            if {one.phase for one in self._records(group)} - {"preparing", *SERVED_BY_STACK}:
                error.add_note(f"{', '.join(group)} may be down: run the same command again")
            raise

"""Directs a migration from the user's machine: says what will happen, asks, and has it done.

Each action first waits for the process of an earlier run on the server, and then reads the
`record` there. So running a command again finishes an interrupted one.
"""

import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from stack.check.deploy_warnings import deploy_warnings
from stack.check.project import Project
from stack.check.refusals import refusals, translated
from stack.check.rules import RULES
from stack.compose.loader import Loaded
from stack.console.command_context import print_warnings
from stack.console.confirmation import confirm
from stack.console.output.deploy_output import Output
from stack.console.terminal import one_line, say
from stack.deploy.converge import converge, list_ended
from stack.deploy.options import WaitOptions
from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.errors import StackError
from stack.features.migrate import leaving, phases, report, roles
from stack.features.migrate.containers import project_of
from stack.features.migrate.obstacles import cautions, obstacles
from stack.features.migrate.plan import make_plan
from stack.features.migrate.record import SERVED_BY_STACK, Record, read_record, recorded_projects
from stack.features.migrate.server_process import (
    ConnectionLost,
    run_on_server,
    wait_for_earlier_run,
)
from stack.features.migrate.stack_changes import unknown_to_compose
from stack.features.migrate.survey import Survey, inspect_containers, survey
from stack.features.migrate.taken_ports import taken_ports
from stack.features.migrate.written_files import files_outside_volumes
from stack.hosts.destination import Destination, remembered_destination
from stack.hosts.host import Host
from stack.hosts.steps import membership, node_of, step
from stack.translate.object_names import scoped, stack_label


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
    """What the user has asked for."""

    project: str
    timeout_s: float
    discards_files: bool
    yes: bool


class Migration:
    """One run of ``stack migrate``, for a project on a host."""

    def __init__(self, host: Host, cluster: Cluster, request: Request) -> None:
        self._host = host
        self._cluster = cluster
        self._request = request
        self._project = request.project
        self._command = shlex.join(["stack", "migrate", host.name, request.project])
        self._shown: set[str] = set()  # the warnings, which the server would repeat

    def rehearse(self) -> None:
        """Say what `migrate` would do, and fail if it would be refused. Nothing changes."""
        record = read_record(self._host, self._project)
        if record is not None and record.phase != "migrated":
            say(f"A migration of {self._project} has not ended: '{self._command}' continues it.")
        elif record is not None or self._is_finished():
            say(f"{self._project} runs on the cluster.")
        else:
            self._announce()
        say("Nothing was changed.")

    def migrate(self) -> None:
        """Take the project over."""
        wait_for_earlier_run(self._host, self._project)
        record = read_record(self._host, self._project)
        if record is not None and record.phase in SERVED_BY_STACK:
            self._check_deployed()
            self._run("settle")
            self._demote_again()
        elif record is not None:
            self._run_as_manager("settle")
        if read_record(self._host, self._project) is None and not self._is_finished():
            self._announce()
            confirm(f"Migrate {self._project}?", yes=self._request.yes)
            self._join()
            self._run_as_manager("migrate")
        say(f"{self._project} runs on the cluster.")
        if record := read_record(self._host, self._project):
            self._say_what_follows(record)

    def undo(self) -> None:
        """Return the project to Compose."""
        wait_for_earlier_run(self._host, self._project)
        if record := read_record(self._host, self._project):
            services = self._client().services({"label": stack_label(self._project)})
            specs = (one["Spec"] for one in services)
            print_warnings(unknown_to_compose(record.mounts, record.images, specs))
            question = f"Remove the stack {self._project}, and start the containers of Compose?"
            confirm(question, yes=self._request.yes)
            self._run_as_manager("undo")
        elif self._runs_with_compose():
            self._demote_again()
        else:
            raise StackError(
                f"{self._host.name} has no migration of {self._project} to undo: there was none,"
                " or --finish has ended it"
            )
        say(f"{self._project} runs with Compose again.")

    def finish(self) -> None:
        """Remove the old containers."""
        wait_for_earlier_run(self._host, self._project)
        self._check_migrated()
        question = f"Remove the old containers of {self._project}, with their logs and --undo?"
        self._finish(lambda: confirm(question, yes=self._request.yes))
        say(f"The migration of {self._project} is finished.")

    def leave(self) -> None:
        """Finish the migration, move the data to other nodes, and remove the server."""
        host = self._host
        wait_for_earlier_run(host, self._project)
        self._check_migrated()
        if others := [one for one in recorded_projects(host) if one != self._project]:
            raise StackError(f"first end the migration of {', '.join(others)}: --finish or --undo")
        client = self._client()
        node = self._node() or self._listed_node()
        successor = None
        if node is not None:
            leaving.check_can_leave(client, node)
            successor = leaving.successor_of(client, node)
        confirm(
            f"Move all data from {host.name} to other nodes, and uninstall Stackyard there? Its"
            " published ports close, so visitors must use the other nodes by now. There is no"
            " --undo after that.",
            yes=self._request.yes,
        )
        self._finish(lambda: None)
        say(phases.LEAVING)
        if successor is not None:
            self._cluster.add(successor, as_manager=True)
            leaving.wait_for_images(client, successor, self._request.timeout_s)
        if node is not None:
            leaving.move_idle_volumes(client, node, self._project)
        self._cluster.uninstall(host.destination)
        self._wait_for_stack()
        say(
            f"{host.name} has left the cluster. Its ports are closed: point DNS at the other nodes."
        )
        say(
            "The project's directory is still there: keep its compose files, .env and certificates."
        )

    def _announce(self) -> None:
        """Print the plan and the warnings.

        Raises:
            StackError: there are obstacles.
        """
        found = survey(self._host, self._project, inspect_containers(self._host))
        plan = make_plan(found.facts)
        say(one_line(f"Project {self._project} on {self._host.name}, in {found.facts.directory}"))
        say(self._joining())
        for line in report.announcement(plan):
            say(line)
        discards_files = self._request.discards_files
        refused = obstacles(found.facts, discards_files=discards_files)
        refused += self._check_files(found)
        print_warnings(cautions(found.facts))
        if discards_files:
            print_warnings(files_outside_volumes(found.facts))
        if client := self._cluster.client():
            refused += taken_ports(client, self._project, found.facts.containers)
        if self._is_deployed():
            refused.append(
                f"the cluster has a stack {self._project} already: 'stack rm' removes it"
            )
        if refused:
            raise StackError("\n".join([*map(one_line, refused), "nothing was changed"]))

    def _check_files(self, found: Survey) -> list[str]:
        """Warn as a deployment of the compose files does, and return what any cluster refuses."""
        wanted = translated(found.loaded)
        names = [scoped(self._project, one.name) for one in found.facts.services]
        client = self._cluster.client()
        nodes = len(client.nodes()) if client else 1
        warnings = [str(one) for one in (*found.loaded.notices, *wanted.notes) if one.in_deploy]
        warnings += deploy_warnings(wanted, names, (), lambda: nodes)
        warnings += _traefik_routes(found.loaded)
        print_warnings(warnings)
        self._shown.update(f"warning: {one_line(text)}" for text in warnings)
        return list(map(str, refusals(wanted)))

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

    def _finish(self, ask: Callable[[], None]) -> None:
        if read_record(self._host, self._project) is not None:
            ask()
            self._run("finish")
        self._demote_again()

    def _wait_for_stack(self) -> None:
        client = self._client()
        services = client.services({"label": stack_label(self._project)})
        ids = [one["ID"] for one in services]
        waiting = WaitOptions(self._request.timeout_s, stable_s=0.0)
        ended = list_ended(client, self._project)
        converge(client, self._project, ids, ended, waiting, Output().show)

    def _say_what_follows(self, record: Record) -> None:
        say(f"  {self._command} --undo      returns to Compose, on the current data")
        say(f"  {self._command} --finish    removes the old containers")
        say(f"  {self._command} --leave     also moves the data, and removes the server")
        say("Do not run 'docker compose up' for it any more, not even from a script or a unit.")
        say("'docker compose down' and 'docker system prune' would remove the way back.")
        for line in record.advice:
            say(line)

    def _check_migrated(self) -> None:
        """Refuse unless the cluster serves the project."""
        record = read_record(self._host, self._project)
        if record is None and self._runs_with_compose():
            raise StackError(
                f"{self._project} still runs with Compose: run '{self._command}' first"
            )
        if record is not None and record.phase not in SERVED_BY_STACK:
            raise StackError(f"an earlier run was interrupted: run '{self._command}' first")
        self._check_deployed()

    def _check_deployed(self) -> None:
        if self._is_deployed():
            return
        text = f"the cluster has no stack {self._project}"
        if read_record(self._host, self._project) is not None:
            text += f": deploy it again, or run '{self._command} --undo'"
        raise StackError(text)

    def _is_finished(self) -> bool:
        """Whether a project without a record has been migrated."""
        return self._is_deployed() and not self._runs_with_compose()

    def _is_deployed(self) -> bool:
        client = self._cluster.client()
        return client is not None and bool(client.services({"label": stack_label(self._project)}))

    def _runs_with_compose(self) -> bool:
        running = (one for one in inspect_containers(self._host) if one["State"]["Running"])
        return self._project in map(project_of, running)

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

    def _run_as_manager(self, action: str) -> None:
        client = self._client()
        node = self._node()
        if node is None:
            raise StackError(
                f"{self._host.name} is no node: run 'stack node add {self._host.name}'"
            )
        with roles.as_manager(client, self._host, node["ID"], self._request.timeout_s):
            self._run(action)

    def _demote_again(self) -> None:
        client = self._cluster.client()
        node = self._node() if client else None
        if client is not None and node is not None:
            roles.demote_again(client, self._host, node["ID"], self._request.timeout_s)

    def _run(self, action: str) -> None:
        arguments = [action, self._project, f"--timeout={self._request.timeout_s:f}"]
        if self._request.discards_files:
            arguments.append("--discard-files")
        try:
            run_on_server(self._host, arguments, self._shown)
        except ConnectionLost:
            raise
        except StackError as error:
            record = read_record(self._host, self._project)
            if record is not None and record.phase not in {"preparing", *SERVED_BY_STACK}:
                error.add_note(f"{self._project} may be down: run the same command again")
            raise


def _traefik_routes(loaded: Loaded) -> Iterator[str]:
    """Yield the findings of ``stack check`` on routes in labels, which no node reads."""
    rule = next(one for one in RULES if one.id == "traefik-route")
    for found in rule.find(Project(loaded.root, read_file=lambda _: None)):
        one = rule.finding(*found)
        yield f"{one.mark}: {one.path}: {one.message}. Instead: {one.instead}"

"""Directs a return to Compose from the user's machine: announces it, asks, and has it done."""

import shlex
from collections.abc import Callable, Sequence

from stack.console.command_context import print_warnings
from stack.console.confirmation import confirm
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.engine_api import proxy
from stack.errors import RolledBack, StackError
from stack.features.migrate import report as migration_report
from stack.features.migrate import roles
from stack.features.migrate.departure import record, report, switch_over
from stack.features.migrate.departure.facts import ClusterFacts, stack_of
from stack.features.migrate.departure.obstacles import is_preview, unfit_stacks
from stack.features.migrate.departure.plan import StackPlan, make_plans
from stack.features.migrate.departure.survey import find_obstacles, read_cluster
from stack.features.migrate.record import SERVED_BY_STACK, read_records, recorded_projects
from stack.features.migrate.server_process import (
    TO_COMPOSE,
    ConnectionLost,
    run_on_server,
    wait_for_earlier_run,
)
from stack.hosts.host import Host


class ReturnToCompose:
    """One run of ``stack migrate --to-compose``, onto the host of a node.

    Without `stacks`, all of the cluster return. Each project becomes a directory of `parent`.
    """

    def __init__(
        self,
        host: Host,
        client: EngineClient,
        node: Node,
        stacks: Sequence[str],
        parent: str,
        timeout_s: float,
    ) -> None:
        self._host = host
        self._client = client
        self._node = node
        self._named = sorted(set(stacks))
        self._parent = parent
        self._timeout_s = timeout_s

    def rehearse(self) -> None:
        """Say what `run` would do, and fail if it would be refused. Nothing changes."""
        if records := record.unended(self._host, self._named):
            names = ", ".join(name for one in records for name in one.stacks)
            say(f"The return of {names} has not ended: the command without --dry-run continues it.")
        else:
            self._announce()
        say("Nothing was changed.")

    def run(self, finish_migrations: Callable[[Sequence[str]], None], *, yes: bool) -> None:
        """Return the stacks; `finish_migrations` removes the old containers of some projects."""
        for stack in {*self._named, *self._begun()}:
            wait_for_earlier_run(self._host, stack)
        directories = self._begun()
        stacks = sorted(directories)
        if stacks:
            say(f"Continuing the return of {', '.join(stacks)}, which was interrupted.")
        else:
            directories = {plan.stack: plan.directory for plan in self._announce()}
            stacks = sorted(directories)
            confirm(f"Remove {', '.join(stacks)} from the cluster, and start Compose?", yes=yes)
            finish_migrations(self._migrated(stacks))
        self._switch(stacks)
        say(f"{migration_report.runs(stacks)} with Compose on {node_name(self._node)}.")
        for directory in directories.values():
            say(f"  cd {shlex.quote(directory)} && docker compose ps")
        server = node_name(self._node)
        for line in switch_over.steps(self._host, server, directories, self._client.services()):
            say(line)
        self._say_what_remains()
        if left := sorted(set(self._named) - set(stacks)):
            raise StackError(f"{', '.join(left)} is still in the cluster: run the command for it")

    def _begun(self) -> dict[str, str]:
        """Return the directories, by stack, of an interrupted run that this one has to end."""
        records = record.unended(self._host, self._named)
        return dict(records[0].directories) if records else {}

    def _announce(self) -> list[StackPlan]:
        """Print the plans, and return them.

        Raises:
            StackError: there are obstacles.
        """
        facts = read_cluster(
            self._client, self._host, self._node["ID"], self._parent, with_sizes=True
        )
        stacks = self._named or _lasting_stacks(facts)
        if not stacks:
            raise StackError("the cluster has no stack that could return to Compose")
        _refuse(list(unfit_stacks(facts, stacks)))
        plans = make_plans(facts, stacks, self._parent)
        for plan in plans:
            for line in report.announcement(plan):
                say(one_line(line))
            print_warnings(report.what_ends(plan))
        print_warnings(report.of_other_domains(plans))
        if migrated := self._migrated(stacks):
            say(
                f"The migration of {', '.join(migrated)} is finished first, which rules out --undo."
            )
        say("The services are down from their stop until Compose has started them.")
        _refuse(find_obstacles(self._host, plans))
        return plans

    def _migrated(self, stacks: Sequence[str]) -> list[str]:
        """Return the projects whose migration is not finished, among the stacks or beside them.

        Raises:
            StackError: one was interrupted.
        """
        records = read_records(self._host, recorded_projects(self._host))
        affected = [one for one in records if not set(one.group).isdisjoint(stacks)]
        for one in affected:
            if one.phase not in SERVED_BY_STACK:
                command = shlex.join(["stack", "migrate", self._host.name, one.project])
                raise StackError(f"an earlier run was interrupted: run '{command}' first")
        return sorted(one.project for one in affected)

    def _switch(self, stacks: Sequence[str]) -> None:
        arguments = [TO_COMPOSE, f"--timeout={self._timeout_s:f}", f"--directory={self._parent}"]
        with roles.as_manager(self._client, self._host, self._node["ID"], self._timeout_s):
            try:
                run_on_server(self._host, arguments, stacks, set())
            except ConnectionLost, RolledBack:
                raise
            except StackError as error:
                if record.unended(self._host, stacks):
                    error.add_note(f"{', '.join(stacks)} may be down: run the same command again")
                raise

    def _say_what_remains(self) -> None:
        say("Turn off the pipelines that deploy to the cluster, or they create a stack again.")
        if any(stack_of(one) != proxy.STACK for one in self._client.services()):
            return
        names = sorted(map(node_name, self._client.nodes()))
        say("The cluster has no other stack. This removes Stackyard, and keeps all volumes:")
        say(f"  {shlex.join(['stack', 'node', 'uninstall', *names, '--volumes', 'keep'])}")


def _lasting_stacks(facts: ClusterFacts) -> list[str]:
    names = set(map(stack_of, facts.services)) - {"", proxy.STACK}
    return sorted(name for name in names if not is_preview(facts, name))


def _refuse(obstacles: Sequence[str]) -> None:
    if obstacles:
        raise StackError("\n".join([*map(one_line, obstacles), "nothing was changed"]))

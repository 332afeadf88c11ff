"""Reads the projects of a server, prints the plan and the warnings, and refuses for obstacles."""

import functools
import shlex
from collections.abc import Sequence

from stack.check.deploy_warnings import deploy_warnings
from stack.check.refusals import refusals, translated
from stack.console.command_context import print_warnings
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine_api.losses import Consent
from stack.errors import StackError
from stack.features.migrate import front_proxy, report
from stack.features.migrate.containers import Container, container_of
from stack.features.migrate.facts import Facts
from stack.features.migrate.groups import groups_of, missing_partners, running_projects
from stack.features.migrate.obstacles import cautions, obstacles
from stack.features.migrate.plan import make_plan
from stack.features.migrate.server_settings import settings_on_server
from stack.features.migrate.shared_networks import network_obstacles, read_shared_networks
from stack.features.migrate.survey import Survey, inspect_containers, survey
from stack.features.migrate.taken_ports import taken_ports
from stack.features.migrate.written_files import files_of_the_start, files_outside_volumes
from stack.hosts.host import Host
from stack.translate.object_names import scoped


class Announcement:
    """What the user reads before a migration; `client` is None while there is no cluster."""

    def __init__(
        self, host: Host, client: EngineClient | None, consent: Consent, *, discards_files: bool
    ) -> None:
        self.shown: set[str] = set()  # the warnings, which the server would repeat
        self._host = host
        self._client = client
        self._consent = consent
        self._discards_files = discards_files

    def announce(self, projects: Sequence[str], login: str) -> list[tuple[str, ...]]:
        """Print what happens to projects, and return their groups.

        `login` is the server as the user has typed it.

        Raises:
            StackError: there are obstacles.
        """
        shown = inspect_containers(self._host)
        containers = list(map(container_of, shown))
        surveys = {name: survey(self._host, name, shown) for name in projects}
        groups = groups_of(projects, containers)
        refused = []
        for names in groups:
            refused += self._announce_group([surveys[name] for name in names])
        if refused:
            lines = [*map(one_line, dict.fromkeys(refused)), "nothing was changed"]
            raise StackError("\n".join([*lines, *_with_partners(projects, containers, login)]))
        return groups

    def _announce_group(self, surveys: Sequence[Survey]) -> list[str]:
        """Print the plan of a group, and return its obstacles."""
        group = [one.facts for one in surveys]
        shared = read_shared_networks(self._host, group)
        refused = list(network_obstacles(self._client, shared))
        for found in surveys:
            prefix = f"{found.facts.compose.name}: " if len(group) > 1 else ""
            refused += (prefix + line for line in self._announce_project(found, group))
        for line in report.switch_of(group, list(shared)):
            say(line)
        return refused

    def _announce_project(self, found: Survey, group: Sequence[Facts]) -> list[str]:
        facts = found.facts
        name = facts.compose.name
        say(one_line(f"Project {name} on {self._host.name}, in {facts.directory}"))
        for line in (
            *report.announcement(make_plan(facts), front_proxy.tied_services(facts, group)),
            *front_proxy.announcement(facts, group),
        ):
            say(line)
        refused = obstacles(
            facts, group, discards_files=self._discards_files, consent=self._consent
        )
        refused += self._check_files(found)
        print_warnings([*cautions(facts, group), *front_proxy.proxy_cautions(facts, group)])
        print_warnings(files_of_the_start(facts))
        if self._discards_files:
            print_warnings(files_outside_volumes(facts))
        if client := self._client:
            refused += taken_ports(client, name, facts.containers)
            if client.stack_services(name):
                refused.append(f"the cluster has a stack {name} already: 'stack rm' removes it")
        return refused

    def _check_files(self, found: Survey) -> list[str]:
        """Warn as a deployment of the compose files does, and return what any cluster refuses."""
        wanted = translated(found.loaded)
        names = [scoped(wanted.name, one.name) for one in found.facts.services]
        nodes = len(self._client.nodes()) if self._client else 1
        ignored = ["proxy-labels"]  # the plan says what becomes of a front proxy and its sites
        if not front_proxy.has_other_socket_users(found.facts):
            ignored.append("engine-socket")
        warnings = [str(one) for one in (*found.loaded.notices, *wanted.notes) if one.in_deploy]
        on_server = functools.partial(settings_on_server, self._host)
        warnings += deploy_warnings(wanted, names, ignored, lambda: nodes, on_server)
        warnings += found.facts.path_warnings
        print_warnings(warnings)
        self.shown.update(f"warning: {one_line(text)}" for text in warnings)
        return list(map(str, refusals(wanted)))


def _with_partners(
    projects: Sequence[str], containers: Sequence[Container], login: str
) -> list[str]:
    """Return the lines with the command that also takes the projects which these need."""
    partners = missing_partners(projects, containers)
    if not partners:
        return []
    names = sorted({*projects, *partners})
    if names == running_projects(containers):
        names = ["--all"]
    command = shlex.join(["stack", "migrate", login, *names])
    return [f"this command takes {', '.join(partners)} along: {command}"]

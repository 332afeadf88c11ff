"""Defines the types of a rule of ``stack check`` and its findings, and the tables of rules."""

from collections.abc import Callable, Iterator
from enum import Enum

import msgspec

from stack.check.project import KeyLocation, Project, ServicePart
from stack.compose.tree import Mark


class Severity(Enum):
    """Severity, named as in SARIF."""

    ERROR = "error"  # the stack cannot be deployed, or does not work as on one machine
    WARNING = "warning"  # it works differently, or not on every cluster
    NOTE = "note"  # it may need a change, which the files cannot prove


class Finding(msgspec.Struct, frozen=True):
    """A problem at one place of the project."""

    rule: str  # the rule's ID
    severity: Severity
    mark: Mark
    path: str  # "services.web.ports[0]"
    message: str
    instead: str  # the suggested fix


Found = Iterator[tuple[KeyLocation, str] | tuple[KeyLocation, str, str]]
"""Each finding has a place and a message, and may have a fix of its own."""
FoundInService = Iterator[tuple[KeyLocation | str, str]]  # the same; a key stands for its place
InDeploy = bool | Callable[[ServicePart], bool]
_About = tuple[str, Severity, str, str, str]  # the first members of a `Rule`


class Rule(msgspec.Struct, frozen=True):
    """A rule: its ID, severity, texts for users, and the function that applies it.

    With `in_deploy`, ``stack deploy`` warns of its findings too, because the user has to act and no
    other message says so. A function decides that for each service.
    """

    id: str
    severity: Severity
    title: str
    why: str
    instead: str
    find: Callable[[Project], Found] = lambda _: iter(())
    in_deploy: InDeploy = False

    def is_in_deploy(self, service: ServicePart) -> bool:
        """Whether a deployment warns of the rule's findings in a service."""
        return self.in_deploy(service) if callable(self.in_deploy) else self.in_deploy

    def finding(self, place: KeyLocation, message: str, instead: str = "") -> Finding:
        """Make a finding of the rule; `instead` replaces the rule's general fix."""
        fix = instead or self.instead
        return Finding(self.id, self.severity, place.mark, place.path, message, fix)


class RuleTable(list[Rule]):
    """Rules in the order of their functions, which decorators add."""

    def add(
        self, *about: *_About, in_deploy: InDeploy = False
    ) -> Callable[[Callable[[Project], Found]], None]:
        """Add a rule whose function looks at a whole project."""
        return lambda find: self.append(Rule(*about, find, in_deploy))

    def add_for_services(
        self, *about: *_About, in_deploy: InDeploy = False
    ) -> Callable[[Callable[[ServicePart], FoundInService]], None]:
        """Add a rule whose function looks at one service at a time."""

        def add(find: Callable[[ServicePart], FoundInService]) -> None:
            @self.add(*about, in_deploy=in_deploy)
            def _(project: Project) -> Found:
                for service in project.services:
                    for place, message in find(service):
                        yield service.at(place) if isinstance(place, str) else place, message

        return add

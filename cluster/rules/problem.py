"""Defines what a rule finds, and turns it into the error of a request."""

from collections.abc import Iterable
from typing import Final, Literal
lazy import difflib  # most requests have no such word

import msgspec

from cluster.errors import AlreadyExists, ClusterError, InvalidArgument, Unimplemented

Kind = Literal["invalid", "taken", "limit", "unsupported", "fails"]
"""Why something is refused.

- invalid: Docker Swarm refuses it too, or cannot run it.
- taken: the same, for a name.
- limit: a limit of this cluster, which Docker Swarm does not have.
- unsupported: this version cannot do it, but Docker Swarm can.
- fails: every task would be rejected or fail to start. The Engine API's routes only warn of it.
"""

_ERRORS: Final[dict[Kind, type[ClusterError]]] = {
    "taken": AlreadyExists,
    "unsupported": Unimplemented,
}
_SHOWN: Final = 40


class Problem(msgspec.Struct, frozen=True):
    """What is wrong with the member of a request at `place`, such as ``EndpointSpec.Ports[0]``.

    `text` names the value, unless that may be secret, and the remedy. `message` replaces the API's
    usual error "PLACE: TEXT". `may_stay` marks a setting that an earlier release has accepted: a
    service that already has the setting can still be updated.

    `subject` is the kind and name of the object with which `message` begins, if it does so.
    `bad_name` is the name that the problem is about, if that has a wrong form.
    """

    place: str
    text: str
    kind: Kind = "invalid"
    message: str = ""
    may_stay: bool = False
    subject: tuple[str, str] | None = None
    bad_name: str | None = None

    def error(self) -> ClusterError:
        """Return the error with which managers refuse the request."""
        message = self.message or f"{self.place}: {self.text}"
        error = _ERRORS.get(self.kind, InvalidArgument)(message).at(self.place)
        error.subject = self.subject
        return error

    def below(self, place: str) -> Problem:
        """Return the problem of a part that stands at `place`."""
        return msgspec.structs.replace(
            self, place=f"{place}: {self.place}", message=f"{place}: {self.error()}", subject=None
        )


def unplaced(place: str, text: str, kind: Kind = "invalid") -> Problem:
    """Return a problem whose API error omits the place, as Docker Swarm's error does."""
    return Problem(place, text, kind, message=text)


def of_error(error: ClusterError, place: str, advice: str = "") -> Problem:
    """Return the problem that a parser has raised about the text at `place`."""
    message = f"{error}{advice}"
    if not message.startswith(place):
        return Problem(place, message)
    return Problem(place, message.removeprefix(place).lstrip(":, "), message=message)


def refuse(problems: Iterable[Problem]) -> None:
    """Raise the error of the first problem, if there is one; later rules do not run."""
    for problem in problems:
        raise problem.error()


def shown(text: str) -> str:
    """Return a text for a message: quoted, shortened, and without control characters."""
    if len(text) <= _SHOWN:
        return repr(text)
    return f"{text[:_SHOWN]!r}… ({len(text)} characters)"


def suggestion(word: str, known: Iterable[str]) -> str:
    """Return the end of a message about an unknown word: the nearest known one, or all."""
    known = list(known)
    near = difflib.get_close_matches(word[:_SHOWN], known, n=1)
    return f"did you mean {near[0]}?" if near else f"known are {', '.join(known)}"

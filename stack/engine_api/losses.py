"""Says what a change would take from a stack or open, and how a user consents to that.

The managers find the *losses* of a change (`cluster.commands.guard`), and the client adds those
that only the project shows (`stack.deploy.project_losses`). A change with a loss is refused, unless
its request has the user's *consent*, which names the thing that is lost.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal, NamedTuple
lazy from shlex import join

LossKind = Literal[
    "data",  # a service no longer gets what it has written
    "empty",  # a service starts on a new volume in place of one that should exist
    "incomplete",  # a database goes on with the data of an interrupted first start
    "writer",  # data gets a second writer
    "replica",  # a database runs twice on its files
    "backup",  # backups or a failover end
    "domain",
    "password",
    "port",
    "setting",  # a variable, or a file of the project, is not what the stack should get
]

OF_DATA: Final[frozenset[LossKind]] = frozenset(
    {"data", "empty", "incomplete", "writer", "replica", "backup"}
)
"""The kinds that ``--no-protect-data`` accepts."""

OPENING: Final[frozenset[LossKind]] = frozenset({"password", "port"})
"""The kinds that let strangers in."""

ACCEPT_PARAMETER: Final = "accept"
ACCEPT_DATA_PARAMETER: Final = "acceptDataLoss"
"""The parameters of a query that carry the consent: one name a line, and kinds with commas."""


class Loss(NamedTuple):
    """Something that a change takes away or opens.

    `text` says what happens, and how to avoid it. It names nothing of another stack, as a deploy
    token gets it too.
    """

    kind: LossKind
    name: str  # of the volume, port, domain, variable or path, as ``--accept`` takes it
    text: str
    other_names: tuple[str, ...] = ()  # that accept it too, such as the volume's key in the files

    def as_json(self) -> dict[str, Any]:
        """Return the loss as the API shows it."""
        return {"Kind": self.kind, "Name": self.name, "Message": self.text}


class Consent(NamedTuple):
    """The losses that a user has accepted for one command."""

    names: frozenset[str] = frozenset()
    kinds: frozenset[LossKind] = frozenset()  # of `OF_DATA`, whatever the losses are named

    def unaccepted(self, losses: Iterable[Loss]) -> tuple[Loss, ...]:
        """Return the losses that it does not cover, each once."""
        return tuple(loss for loss in dict.fromkeys(losses) if not self._covers(loss))

    def as_query(self) -> dict[str, str]:
        """Return it as parameters of a request."""
        query = {}
        if self.names:
            query[ACCEPT_PARAMETER] = "\n".join(sorted(self.names))
        if self.kinds:
            query[ACCEPT_DATA_PARAMETER] = ",".join(sorted(self.kinds))
        return query

    def _covers(self, loss: Loss) -> bool:
        return loss.kind in self.kinds or not self.names.isdisjoint((loss.name, *loss.other_names))


NO_CONSENT: Final = Consent()


def loss_from(shown: Mapping[str, Any]) -> Loss:
    """Return the loss that `Loss.as_json` has made."""
    return Loss(shown["Kind"], shown["Name"], shown["Message"])


def accept_options(losses: Iterable[Loss]) -> str:
    """Return the options of ``stack`` that accept some losses, quoted for a shell."""
    names = dict.fromkeys(loss.name for loss in losses)
    return join(word for name in names for word in ("--accept", name))


def names_in_files(stack: str, name: str) -> tuple[str, ...]:
    """Return the key by which a stack's files know a volume, for `Loss.other_names`."""
    key = name.removeprefix(f"{stack}_")
    return (key,) if stack and key != name else ()

"""Words the commands that bring services back after a failed update; the managers choose them."""

from contextlib import suppress

from stack.deploy.waiting.deployment_status import stack_state
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotConverged, RolledBack, StackError


def add_way_back(error: StackError, client: EngineClient, stack: str) -> None:
    """Add the commands to the error of a failed deployment or rollback that was not undone."""
    if isinstance(error, NotConverged) and not isinstance(error, RolledBack):
        with suppress(StackError):  # that error matters more
            for line in way_back(stack_state(client, stack)):
                error.add_note(line)


def way_back(state: Json) -> list[str]:
    """Return the lines for a stack; none if no earlier state is known that could run."""
    way = state.get("WayBack", {})
    if number := way.get("Revision"):
        return [f"`stack rollback {state['Name']} {number}` brings back revision {number}"]
    return list(map(service_rollback, way.get("Services", ())))


def service_rollback(name: str) -> str:
    """Return the line that names the rollback of a single service."""
    return f"`stack service rollback {name}` brings back its previous version"

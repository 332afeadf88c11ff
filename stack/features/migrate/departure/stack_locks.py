"""Holds the deployment locks of some stacks during work that does not poll, such as a long copy."""

import contextlib
import threading
from collections.abc import Iterable, Iterator
from typing import Final

from stack.console.terminal import say
from stack.deploy.lease import LEASE_S, StackLease, author
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.errors import StackError

_RENEWAL_S: Final = LEASE_S / 3

Clients = dict[str, EngineClient]
"""By stack, the connection whose requests have the stack's lock."""


@contextlib.contextmanager
def locked_stacks(client: EngineClient, stacks: Iterable[str], wait_s: float) -> Iterator[Clients]:
    """Wait for the deployments of some stacks to end, and let no other one begin."""
    with contextlib.ExitStack() as held:
        clients: Clients = {}
        tokens: dict[str, str] = {}
        has_ended = threading.Event()
        renewal = threading.Thread(target=_renew, args=(client.another(), tokens, has_ended))
        for stack in sorted(stacks):
            clients[stack] = held.enter_context(client.another())
        renewal.start()
        try:
            for stack, own in clients.items():
                lease = StackLease.acquire(own, stack, wait_s=wait_s, poller=Poller(), report=say)
                tokens[stack] = held.enter_context(lease).token
            yield clients
        finally:
            has_ended.set()
            renewal.join()


def _renew(client: EngineClient, tokens: dict[str, str], has_ended: threading.Event) -> None:
    with client:
        while not has_ended.wait(_RENEWAL_S):
            for stack, token in list(tokens.items()):
                with contextlib.suppress(StackError):  # a change of the stack then fails
                    client.lease_stack(stack, author(), LEASE_S, token)

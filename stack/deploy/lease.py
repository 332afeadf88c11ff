"""The lock of a deployment: a lease that keeps other clients from changing the stack.

A lease is short and renewed while the deployment goes on, so that it expires soon after its client
was killed.
"""

import contextlib
import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import Self
lazy import getpass  # the environment usually names the user

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.errors import Conflict, EngineError, EngineUnreachable, Unavailable

LEASE_S = 30
_RENEW_AFTER_S = 10.0
_POLL_S = 0.5


def author() -> str:
    """Return user and host name for the lease and the history."""
    try:
        user = os.environ.get("SUDO_USER") or os.environ.get("USER") or getpass.getuser()
    except KeyError, OSError:  # the account has no name; the audit log says the same
        user = f"uid {os.getuid()}"
    return f"{user}@{os.uname().nodename}"


class StackLease:
    """The lease of a stack, as a context that releases it at the end.

    Leaving the context raises `Conflict` if another user has broken the lease, that is, ended it by
    force.
    """

    def __init__(self, client: EngineClient, stack: str, poller: Poller) -> None:
        self._client = client
        self._stack = stack
        self._holder = author()
        self._poller = poller
        self._renewed = 0.0
        self.token = os.urandom(16).hex()  # chosen here, as the response may be lost
        self.was_waited_for = False  # another client held the lease first

    @classmethod
    def acquire(
        cls,
        client: EngineClient,
        stack: str,
        *,
        wait_s: float,
        poller: Poller,
        report: Callable[[str], None] = lambda _: None,
        reads: Sequence[Callable[[], object]] = (),
    ) -> Self:
        """Acquire the lease of a stack, waiting for another client to release it.

        `report` gets one line when such a wait begins. The `reads` follow the request for the lease
        in its round trip, for an open context of `EngineClient.reading_ahead`.

        Raises:
            Conflict: another client still holds it after `wait_s` seconds.
        """
        lease = cls(client, stack, poller)
        client.is_patient = True
        request = partial(client.lease_stack, stack, lease._holder, LEASE_S, lease.token)
        started = poller.now()
        while True:
            try:
                with client.reading_ahead(request):
                    client.read_ahead(*reads)
                    request()
                break
            except Conflict:
                if poller.now() - started >= wait_s:
                    raise
                if not lease.was_waited_for:
                    report(f"Waiting up to {wait_s:g} s for another deployment of {stack} to end")
                lease.was_waited_for = True
                reads = ()  # each further attempt would read the whole stack
                poller.sleep(_POLL_S)
        client.use_lease(lease.token)
        lease._renewed = poller.now()
        return lease

    @property
    def poller(self) -> Poller:
        """A poller that renews the lease while it sleeps."""
        return self._poller._replace(sleep=self._sleep)

    def _sleep(self, seconds: float) -> None:
        """Sleep, and extend the lease if that is due.

        Raises:
            Conflict: another client holds it now, or another user has broken it.
        """
        self._poller.sleep(seconds)
        now = self._poller.now()
        if now - self._renewed >= _RENEW_AFTER_S:
            with contextlib.suppress(EngineUnreachable, Unavailable):  # the next attempt comes soon
                self._client.lease_stack(self._stack, self._holder, LEASE_S, self.token)
                self._renewed = now

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._client.use_lease("")
        if kind is KeyboardInterrupt:
            self._client.is_patient = False
        try:
            self._client.release_stack(self._stack, self.token)
        except Conflict:
            if kind is None:  # broken by another user, who may have changed the stack
                raise
        except EngineError, EngineUnreachable:
            return  # it expires soon

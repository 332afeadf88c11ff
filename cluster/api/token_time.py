"""Limits how much of a manager's CPU time the requests of each token take.

A manager has one event loop, so everyone waits while it works for a token. `request_handler`
charges each request to its token, and `guarded_store` aborts a transaction that takes too long.
"""

import asyncio
import signal
import threading
import time
import types
from collections import defaultdict
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Final, TypeVar

from cluster.api.token_memory import WAIT_S
from cluster.errors import PermissionDenied, Unavailable
from cluster.model.ids import TokenId
from cluster.model.token import DeployToken

T = TypeVar("T")

SHARE: Final = 0.25  # of the manager's time, which one token may use in the long run
BURST_S: Final = 10.0  # the CPU time that a token may use before it has to wait
TRANSACTION_S: Final = 5.0  # the CPU time of one transaction

_INTERRUPT_AGAIN_S: Final = 0.02  # a signal that arrives inside a library is ignored

_FREE_STEP_S: Final = 0.002  # a followed log must not use up the time for deployments


class TokenTime:
    """The CPU time that each token has used lately.

    Used time is a debt, which is repaid at the rate `SHARE`. Only the moment at which each token
    is free of debt is kept.
    """

    def __init__(self) -> None:
        self._repaid_at_s: defaultdict[TokenId, float] = defaultdict(float)

    async def wait(self, token: DeployToken) -> None:
        """Wait until a token is within its share; raise `Unavailable` if that takes too long."""
        deadline_s = time.monotonic() + WAIT_S
        while True:
            due_s = self._repaid_at_s[token.id] - BURST_S / SHARE
            wait_s = due_s - time.monotonic()
            if wait_s <= 0:
                return
            if due_s > deadline_s:
                raise Unavailable(
                    f"the requests of token {token.name} have used more than {SHARE:.0%} of the"
                    f" manager's time: try again in {int(wait_s) + 1} s"
                )
            await asyncio.sleep(wait_s)

    @types.coroutine
    def charged(self, token: DeployToken, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
        """Await `work`, and charge the token for each step from one suspension to the next."""
        resume: Callable[[Any], Any] = work.send
        value = None
        while True:
            began_s = time.monotonic()
            cpu_s = time.thread_time()
            try:
                awaited = resume(value)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            finally:
                used_s = time.thread_time() - cpu_s
                if used_s > _FREE_STEP_S:
                    since_s = max(self._repaid_at_s[token.id], began_s)
                    self._repaid_at_s[token.id] = since_s + used_s / SHARE
            try:
                resume = work.send
                value = yield awaited
            except BaseException as error:  # noqa: BLE001 - passed on, as `await` does
                resume = work.throw
                value = error


def within_time(token: DeployToken, work: Callable[[], T]) -> T:
    """Run `work`, or raise `PermissionDenied` after `TRANSACTION_S` of CPU time.

    A signal interrupts it anywhere outside libraries, so it must be pure, like a transaction.
    """
    if threading.current_thread() is not threading.main_thread():  # only that one gets signals
        return work()
    end_s = time.thread_time() + TRANSACTION_S

    def interrupt(_: int, frame: types.FrameType | None) -> None:
        is_ours = frame and frame.f_globals.get("__name__", "").startswith(("cluster.", "stack."))
        if is_ours and time.thread_time() >= end_s:  # the timer counts all threads
            raise _Overdue

    signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, TRANSACTION_S, _INTERRUPT_AGAIN_S)
    try:
        try:
            return work()
        finally:
            end_s = float("inf")  # a signal may be on its way
    except _Overdue:
        raise PermissionDenied(
            f"a request of deploy token {token.name} may take {TRANSACTION_S:g} s of the leader's"
            " time, and this one needs more: split the stack, or ask an administrator to send it"
        ) from None
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


class _Overdue(BaseException):
    """Passes all handlers of errors in the interrupted work."""

"""Limits how much of the managers' CPU time the requests of each token take.

`request_handler` runs each request with a token through `TokenTime.charged`. The token then pays
for the request's computations (`cluster.runtime.computation`), and for its steps in the event loop.
A step is what a coroutine does from one suspension to the next.

Used time is a debt, which is repaid at the rate `SHARE`. An account keeps only the moment at which
the token is free of debt. The leader stores that moment in the cluster object when the debt is
large, so the other managers and the next leader know it.
"""

import asyncio
import contextlib
import math
import time
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from typing import Any, Final

from msgspec.structs import replace

from cluster.api.local_node import LocalNode
from cluster.api.tokens.token_memory import WAIT_S
from cluster.errors import ClusterError, PermissionDenied, Unavailable
from cluster.model.ids import TokenId
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.runtime import computation
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup
from cluster.store.transaction import Transaction

SHARE: Final = 0.25  # of the manager's time, which one token may use in the long run
BURST_S: Final = 10.0  # the CPU time that a token may use before it has to wait

COMPUTATION_S: Final = 5.0
"""The CPU time of one computation of a deploy token. Other writes wait during a transaction."""

_FREE_STEP_S: Final = 0.002  # a followed log must not use up the time for deployments

_UNSTORED_S: Final = 2.0
"""The CPU time that a new leader may forget. Storing less would cost a write for each request."""

_LONGEST_DEBT_S: Final = 120.0
"""No token gets so deep into debt, so a later stored moment comes from a clock that was wrong."""

_LOOP_SHARE: Final = 0.5  # of the event loop's time, for the steps of all tokens together
_LOOP_BURST_S: Final = 0.05  # how long such steps may follow each other; half a tick of Raft
_LONGEST_STEP_S: Final = 1.0  # one that seems longer was interrupted, as the process was stopped


class TokenTime:
    """The accounts of all tokens on this manager."""

    def __init__(self, node: LocalNode, clock: Clock, group: TaskGroup) -> None:
        """Start without debts; `group` runs the writes that store them."""
        self._node = node
        self._clock = clock
        self._group = group
        self._accounts: dict[TokenId, _Account] = {}
        self._pace = _Pace()

    async def wait(self, token: DeployToken) -> None:
        """Wait until a token is within its share; raise `Unavailable` if that takes too long."""
        await self._account(token).wait()

    async def charged[T](self, token: DeployToken, work: Coroutine[Any, Any, T]) -> T:
        """Await `work` at the token's expense."""
        account = self._account(token)
        former = computation.budget.set(account)
        try:
            return await _step_by_step(work, account, self._pace)
        finally:
            computation.budget.reset(former)
            self._store_debt(token.id, account)

    def _account(self, token: DeployToken) -> _Account:
        """Return a token's account, which includes the debt that a leader has stored."""
        account = self._accounts.get(token.id)
        if account is None:
            account = _Account(token)
            self._accounts[token.id] = account
        cluster = self._node.replica().view().cluster
        if cluster is not None and token.id in cluster.token_debts:
            account.adopt(cluster.token_debts[token.id], self._clock.now())
        return account

    def _store_debt(self, token_id: TokenId, account: _Account) -> None:
        """Begin to store a debt that has grown; the client may have hung up, so nobody waits."""

        async def store(repaid_at: Timestamp) -> None:
            with contextlib.suppress(ClusterError):  # a follower keeps it to itself
                await self._node.store().update(lambda tx: _write_debt(tx, token_id, repaid_at))

        if repaid_at := account.take_unstored(self._clock.now()):
            self._group.create_task(store(repaid_at))


class _Account:
    """The debt of one token; it is the `computation.Budget` of the token's requests."""

    def __init__(self, token: DeployToken) -> None:
        self._name = token.name
        self._is_read_only = token.is_read_only
        self._repaid_at_s = 0.0
        self._stored_repaid_at_s = 0.0
        self._adopted = Timestamp(0)
        self._computing = asyncio.Lock()

    @property
    def limit_s(self) -> float:
        """A read-only token has no limit: it lists the whole cluster, and holds up no write."""
        return math.inf if self._is_read_only else COMPUTATION_S

    async def wait(self) -> None:
        """Do as `TokenTime.wait`."""
        deadline_s = time.monotonic() + WAIT_S
        while True:
            due_s = self._repaid_at_s - BURST_S / SHARE
            wait_s = due_s - time.monotonic()
            if wait_s <= 0:
                return
            if due_s > deadline_s:
                raise Unavailable(
                    f"the requests of token {self._name} have used more than {SHARE:.0%} of the"
                    f" manager's time: try again in {int(wait_s) + 1} s"
                )
            await asyncio.sleep(wait_s)

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Let one computation run at a time, so that each is paid for before the next begins."""
        async with self._computing:
            await self.wait()
            yield

    def charge(self, cpu_s: float) -> None:
        """Add the CPU time of a step or computation that has just ended."""
        if cpu_s > _FREE_STEP_S:
            since_s = max(self._repaid_at_s, time.monotonic() - cpu_s)
            self._repaid_at_s = since_s + cpu_s / SHARE

    def exceeded(self) -> ClusterError:
        """Return the error for a computation beyond the limit."""
        return PermissionDenied(
            f"a request of deploy token {self._name} may take {COMPUTATION_S:g} s of the leader's"
            " time, and this one needs more: split the stack, or ask an administrator to send it"
        )

    def adopt(self, repaid_at: Timestamp, now: Timestamp) -> None:
        """Take on a stored debt once; the monotonic clock counts it down from then on."""
        if repaid_at == self._adopted:
            return
        self._adopted = repaid_at
        left_s = (repaid_at - now) / SECOND_NS
        if left_s <= _LONGEST_DEBT_S:
            self._stored_repaid_at_s = max(self._stored_repaid_at_s, time.monotonic() + left_s)
            self._repaid_at_s = max(self._repaid_at_s, self._stored_repaid_at_s)

    def take_unstored(self, now: Timestamp) -> Timestamp | None:
        """Return when the debt is repaid if it has outgrown the stored one; it counts as stored."""
        now_s = time.monotonic()
        if self._repaid_at_s - max(self._stored_repaid_at_s, now_s) < _UNSTORED_S / SHARE:
            return None
        self._stored_repaid_at_s = self._repaid_at_s
        self._adopted = after(now, int((self._repaid_at_s - now_s) * SECOND_NS))
        return self._adopted


class _Pace:
    """Keeps the steps of all tokens from filling the event loop, however many are ready at once."""

    def __init__(self) -> None:
        self._rested_at_s = 0.0
        self._queue = asyncio.Lock()

    @property
    def pause_s(self) -> float:
        """How long the next step has to wait."""
        return max(0.0, self._rested_at_s - _LOOP_BURST_S / _LOOP_SHARE - time.monotonic())

    async def wait(self) -> None:
        """Wait until a step may run, after the steps that are waiting already."""
        async with self._queue:
            await asyncio.sleep(self.pause_s)

    def record(self, began_s: float) -> None:
        """Count a step that has just ended."""
        took_s = min(time.monotonic() - began_s, _LONGEST_STEP_S)
        self._rested_at_s = max(self._rested_at_s, began_s) + took_s / _LOOP_SHARE


@types.coroutine
def _step_by_step[T](
    work: Coroutine[Any, Any, T], account: _Account, pace: _Pace
) -> Generator[Any, Any, T]:
    """Await `work`; each step waits for `pace`, and is charged to `account`."""
    resume: Callable[[Any], Any] = work.send
    value = None
    while True:
        if value is None and pace.pause_s:  # an exception, such as a cancellation, does not wait
            try:
                yield from pace.wait().__await__()
            except BaseException as error:  # noqa: BLE001 - passed on, as `await` does
                resume = work.throw
                value = error
        began_s = time.monotonic()
        cpu_s = time.thread_time()
        try:
            awaited = resume(value)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        finally:
            account.charge(time.thread_time() - cpu_s)
            pace.record(began_s)
        try:
            resume = work.send
            value = yield awaited
        except BaseException as error:  # noqa: BLE001 - passed on, as `await` does
            resume = work.throw
            value = error


def _write_debt(tx: Transaction, token_id: TokenId, repaid_at: Timestamp) -> None:
    """Store when a token's debt is repaid, and drop the debts that are."""
    if (cluster := tx.state.cluster) is not None:
        others = {key: at for key, at in cluster.token_debts.items() if at > tx.now}
        tx.update(replace(cluster, token_debts={**others, token_id: repaid_at}))

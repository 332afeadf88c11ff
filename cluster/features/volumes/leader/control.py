"""Carries out the API's operations on the volumes of all nodes: sizes, removal, archives and moves.

It runs on the leader. Transfers take long, so they run as jobs, whose progress clients poll. Jobs
end when this manager stops leading. `transfers` says what that means for the data.

A *fill* creates a new volume from a client's archive before a deployment. A volume's *companions*
are the other volumes that its services need on the same node.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.errors import ClusterError, FailedPrecondition, NotFound, NotLeader, Unavailable
from cluster.features.volumes.first_fills import FillPlan, FirstFill, plan_first_fill, unfinished_on
from cluster.features.volumes.leader import fill_quotas
from cluster.features.volumes.leader.cancellation import Cancellation, of_job
from cluster.features.volumes.leader.drain_moves import DrainMoves
from cluster.features.volumes.leader.old_copies import set_aside_left_over
from cluster.features.volumes.leader.pipes import Write
from cluster.features.volumes.leader.replacements import NewData, Replacement, VolumeReplacements
from cluster.features.volumes.leader.take_overs import TakeOvers
from cluster.features.volumes.leader.transfers import Report, VolumeTransfers, Work
from cluster.features.volumes.rules import companions, lack_of_room, node_to_compare
from cluster.features.volumes.steps import Compare, GetSizes, Remove
from cluster.locality.homes import check_free, forget_home, homes_of, release_all
from cluster.model.ids import NewId, NodeId, TokenId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import SaveOptions, VolumeHome, VolumeJob
from cluster.rpc.bounded_stream import BoundedStream
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, results_of, wait_at_most
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.file_comparison import COMPARE_TIMEOUT_S, Comparison

SIZES_TIMEOUT_S: Final = 60.0
REMOVE_TIMEOUT_S: Final = 60.0
PART_BYTES: Final = 256 << 10
KEPT_JOBS: Final = 100
MAX_CHUNKS: Final = 8
"""Chunks of a client's archive in memory; the client waits when there are so many."""

_MOST_SHOWN_REFUSALS: Final = 5
"""An error gives the reasons of so many nodes, so that it stays readable in a large cluster."""

NEWS_WAIT_S: Final = 5.0
"""How long a request waits for a job's next step; well below any time limit on its way."""

Listing = Callable[
    [ClusterState, Timestamp, Callable[[dict[str, Any]], bool] | None], dict[str, Any]
]
"""Returns further members of the list of volumes; a deploy token gets what passes the filter."""


class BegunFill(NamedTuple):
    """The job that waits for the archive of a new volume, and the node that gets the volume."""

    job_id: str  # "" for a trial
    node: Node


class VolumeControl:
    """Works on volumes through requests to their nodes.

    Other features add `loops`, which run while jobs can be started, and `listings`. The contexts of
    `around_removal` keep their work off a volume, and `on_removal` gets the home that it has had.
    """

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, clock: Clock, new_id: NewId
    ) -> None:
        """Work on the nodes in `store`."""
        self._store = store
        self._requests = requests
        self._clock = clock
        self._new_id = new_id
        self.transfers = VolumeTransfers(store, requests, clock, new_id)
        self.replacements = VolumeReplacements(store, requests, self.transfers, clock, new_id)
        self.take_overs = TakeOvers(store, requests, clock, self.transfers)
        self._quotas = fill_quotas.FillQuotas(clock)
        self.loops: list[Callable[[], Coroutine[Any, Any, None]]] = [self.replacements.run]
        self.loops.append(DrainMoves(store, self.transfers, self, clock).run)
        self.loops.append(partial(set_aside_left_over, store, self._busy_volumes))
        self.listings: list[Listing] = []
        self.around_removal: list[Callable[[Sequence[str]], AbstractContextManager[None]]] = []
        self.on_removal: list[Callable[[Transaction, str, VolumeHome], None]] = []
        self._group: TaskGroup | None = None
        self._jobs: dict[str, _Job] = {}

    async def run(self) -> None:
        """Run jobs until cancelled; run while this manager leads.

        It first releases the volumes of transfers that an earlier leader left unfinished, so that
        their services continue where the data was.
        """
        await self._store.update(release_all)
        try:
            async with TaskGroup() as self._group:
                for loop in self.loops:
                    self._group.create_task(loop(), name="beside volumes")
                await asyncio.Event().wait()
        finally:
            self._group = None
            self._jobs.clear()
            self._requests.end_steps("the leader changed")

    async def sizes(self, name: str = "") -> Mapping[NodeId, Mapping[str, int]]:
        """Return the bytes of one volume, or of all, on the nodes that respond."""
        found: dict[NodeId, Mapping[str, int]] = {}
        ask = partial(self._requests.ask, timeout_s=SIZES_TIMEOUT_S)

        async def query(node: Node) -> None:
            try:
                found[node.id] = await ask(node, GetSizes(volume=name), dict[str, int])
            except ClusterError as error:
                log.info("no sizes of volumes", node=node.id, error=str(error))

        ready = (n for n in self._store.view().nodes if n.status.state == "ready" and n.volumes)
        await results_of(query(node) for node in ready if not name or node.has_volume(name))
        return found

    async def until_at_home(self, names: Sequence[str]) -> None:
        """Wait a moment for volumes that their ready homes have not reported.

        A deployment may end before that report.
        """
        state = self._store.view()
        homes = homes_of(state)
        for name in filter(homes.__contains__, names):
            node = state.node(homes[name].node_id)
            if node is not None and node.status.state == "ready" and not node.has_volume(name):
                await self.transfers.until_reported(node, name, directory=None)

    async def compare(self, name: str, path: str, body: bytes) -> Comparison:
        """Pass a client's request to the node of a volume, and return what that finds."""
        node = node_to_compare(self._store.view(), name, self._clock.now())
        step = Compare(volume=name, path=path)
        async with time_limit(node, COMPARE_TIMEOUT_S), self._requests.open(node, step) as request:
            for start in range(0, len(body), PART_BYTES):
                await request.send(body[start : start + PART_BYTES])
            await request.send_end()
            result = await request.result()
        invalid = f"node {node.shown_name} sent an invalid response"
        with FailedPrecondition.wraps(invalid, msgspec.DecodeError):
            return msgspec.json.decode(result, type=Comparison)

    async def remove(self, name: str, node: Node) -> None:
        """Remove a volume from a node, and forget that its data was there."""
        self.leading()
        check_free(self._store.view(), name)

        def forget(tx: Transaction) -> None:
            forget_home(tx, name, node.id)
            if home is not None and home.node_id == node.id:
                for note in self.on_removal:
                    note(tx, name, home)

        with contextlib.ExitStack() as undisturbed:
            for keep_out in self.around_removal:
                undisturbed.enter_context(keep_out([name]))
            home = homes_of(self._store.view()).get(name)
            await self._requests.carry_out(node, Remove(volume=name), timeout_s=REMOVE_TIMEOUT_S)
            await self._store.update(forget)

    async def save(
        self, names: tuple[str, ...], options: SaveOptions, write: Write, job_id: str = ""
    ) -> None:
        """Pass archives of volumes to `write`, all of one moment.

        If this raises an error, the archives are incomplete.
        """
        self.leading()
        await self.until_at_home(names)
        job = self._add(_Job(job_id or self._new_id(), volumes=(), purpose=""))
        try:
            await self.transfers.save(names, options, write, job.report)
        except ClusterError as error:
            job.change(error=str(error))
            raise
        finally:
            job.change(is_done=True)

    def move(self, name: str, target: Node | None, *, is_mirrored: bool = True) -> str:
        """Begin to move a volume and its companions, and return the ID of the job.

        If a job already moves the volume to the same target, its ID is returned instead.
        """
        names = companions(self._store.view(), name)
        purpose = f"move to {target.id if target is not None else ''}"
        work = partial(self.transfers.move, name, target, is_mirrored=is_mirrored)
        return self.start(names, work, purpose)

    def load(self, name: str, node: Node) -> str:
        """Begin to load a volume, and return the ID of the job, which waits for data."""
        data: BoundedStream[bytes] = BoundedStream(MAX_CHUNKS)
        part = NewData(name, node, {}, partial(self.transfers.receive, node, data))

        async def work(report: Report) -> None:
            await self.replacements.replace(Replacement([part]), report)
            report("loaded")

        return self.start((name,), work, data=data)

    async def first_fill(self, fill: FirstFill, *, is_trial: bool) -> BegunFill | None:
        """Begin to make a volume of a client's archive.

        The caller holds the stack's lease, which only one deployment has at a time. So an earlier
        fill of the volume has lost its client, and is ended. A trial changes nothing and has no
        job. Returns None if the cluster has the volume.

        Raises:
            ClusterError: no node can take the volume, or a node that is away may have it.
        """
        name = fill.volume
        unfinished = unfinished_on(self._store.view(), name) or []
        measures = [await self.transfers.measure(node, (name,)) for node in unfinished]
        if any(measured.sizes.get(name) for measured in measures):
            return None  # a volume gets all its files at once, so that fill was complete
        if not is_trial:
            await self._end_earlier_fills(name)
        if unfinished_on(self._store.view(), name) is None:
            return None
        self._check_quota(fill)
        plan = await compute(lambda: plan_first_fill(self._store.view(), fill, self._new_id))
        node = await self._node_with_room(fill, plan)
        if is_trial:
            return BegunFill("", node)
        for former_node in unfinished:
            with contextlib.suppress(FailedPrecondition):  # its node has removed it
                await self.remove(name, former_node)
        return BegunFill(self._start_fill(fill, plan.labels, node), node)

    async def _end_earlier_fills(self, name: str) -> None:
        for job in list(self._jobs.values()):
            if job.purpose == f"fill {name}" and job.data is not None and job.task is not None:
                job.data.end(Unavailable("another deployment has taken over"))
                await asyncio.wait({job.task})

    async def _node_with_room(self, fill: FirstFill, plan: FillPlan) -> Node:
        """Return the first of the plan's nodes whose disk has room for the volume."""
        refusals = list(plan.refusals)
        for node in plan.nodes:
            refusal = lack_of_room(fill.size_bytes, await self.transfers.measure(node, ()))
            if not refusal:
                return node
            refusals.append(f"{node.shown_name}: {refusal}")
        reasons = "; ".join(refusals[:_MOST_SHOWN_REFUSALS])
        raise FailedPrecondition(f"no node suits volume {fill.volume} ({reasons})")

    def _start_fill(self, fill: FirstFill, labels: Labels, node: Node) -> str:
        self._check_quota(fill)  # others may have begun while the nodes were asked
        most_chunks = MAX_CHUNKS if fill.token is None else fill_quotas.KEPT_CHUNKS
        data: BoundedStream[bytes] = BoundedStream(most_chunks)
        work = partial(self.transfers.load_new, fill.volume, labels, node, data)
        return self.start((fill.volume,), work, f"fill {fill.volume}", data, fill.token)

    def _check_quota(self, fill: FirstFill) -> None:
        if fill.token is not None:
            own = (one for one in self._jobs.values() if one.token_id == fill.token.id)
            running = [one for one in own if one.data is not None and not one.state.is_done]
            others = [one for one in running if fill.volume not in one.volumes]
            self._quotas.check_job(fill.token, fill.size_bytes, len(others))

    async def write(
        self,
        job_id: str,
        offset: int,
        data: bytes,
        *,
        is_end: bool,
        token: DeployToken | None = None,
    ) -> None:
        """Pass a chunk to a job that loads a volume; a chunk that is sent again is ignored.

        A deploy `token` reaches only the jobs that it has begun. If the token exceeds its quota,
        the job fails.
        """
        job = self._find(job_id, token)
        if job.data is None:
            return
        if token is not None:
            try:
                self._quotas.charge(token, len(data))
            except ClusterError as error:
                job.data.end(error)
                raise
        if offset > job.received:
            job.data.end(Unavailable("a part of the data is missing"))
        if offset >= job.received and data:
            job.received += len(data)
            await job.data.put(data)
        if is_end:
            job.data.end()

    def job(self, job_id: str, token: DeployToken | None = None) -> VolumeJob:
        """Return the progress of a job.

        Raises `NotFound` for a job of an earlier leader, and for one that `token` has not begun.
        """
        return self._find(job_id, token).state

    async def until_news(self, job_id: str, seen: int, token: DeployToken | None = None) -> None:
        """Wait a while for a job to end, or to have more than `seen` steps; raises as `job`."""
        job = self._find(job_id, token)
        if len(job.state.steps) <= seen and not job.state.is_done:
            await wait_at_most(NEWS_WAIT_S, job.has_changed.wait())

    def cancel(self, job_id: str, token: DeployToken | None = None) -> Cancellation:
        """Keep a job from replacing or moving data, unless it is decided; raises as `job`."""
        job = self._find(job_id, token)
        job.cancellation.request()
        return job.cancellation

    def start(
        self,
        names: tuple[str, ...],
        work: Work,
        purpose: str = "",
        data: BoundedStream[bytes] | None = None,
        token: DeployToken | None = None,
    ) -> str:
        """Begin work that replaces the data of volumes, and return the ID of its job.

        If a job with the same `purpose` already works on the first volume, its ID is returned. A
        deploy `token` can follow only the jobs that it has begun.

        Raises:
            FailedPrecondition: another job works on one of the volumes.
        """
        group = self.leading()
        for other in self._jobs.values():  # two transfers would write to the same files
            shared = set(names).intersection(other.volumes)
            if other.state.is_done or not shared:
                continue
            has_same_purpose = bool(purpose) and other.purpose == purpose
            can_be_joined = not other.data and not other.cancellation.is_requested
            if has_same_purpose and names[0] in shared and can_be_joined:
                return other.id
            raise FailedPrecondition(
                f"volume {min(shared)} is being copied: wait until that has ended"
            )
        job = self._add(_Job(self._new_id(), names, purpose, data))
        job.token_id = token.id if token is not None else None
        job.task = group.create_task(_carry_out(job, work), name="volume job")
        return job.id

    def _busy_volumes(self) -> set[str]:
        running = (job for job in self._jobs.values() if not job.state.is_done)
        return {name for job in running for name in job.volumes}

    def _find(self, job_id: str, token: DeployToken | None) -> _Job:
        job = self._jobs.get(job_id)
        if job is None or (token is not None and job.token_id != token.id):
            raise NotFound("the leader has changed since, and the transfer has ended: run it again")
        return job

    def _add(self, job: _Job) -> _Job:
        """Register a job, and forget the ended jobs that are not among the last `KEPT_JOBS`."""
        if job.id in self._jobs:
            raise FailedPrecondition(f"job {job.id} exists: choose another ID")
        self._jobs[job.id] = job
        for old in list(self._jobs)[:-KEPT_JOBS]:
            if self._jobs[old].state.is_done:
                del self._jobs[old]
        return job

    def leading(self) -> TaskGroup:
        """Return the group in which jobs run, or raise `NotLeader`."""
        if self._group is None:
            raise NotLeader("this manager is not the leader")
        return self._group


@dataclass(eq=False, repr=False)
class _Job:
    """A job that runs or has ended."""

    id: str
    volumes: tuple[str, ...]  # those that it changes
    purpose: str  # a request with the same purpose joins this job; "" for none
    data: BoundedStream[bytes] | None = None  # the archive of a client, if it sends one
    received: int = 0  # the bytes of that archive that have arrived
    token_id: TokenId | None = None  # of the deploy token that has begun it
    task: asyncio.Task[None] | None = None
    state: VolumeJob = field(default_factory=VolumeJob)
    cancellation: Cancellation = field(default_factory=Cancellation)
    has_changed: asyncio.Event = field(default_factory=asyncio.Event)  # a new one for each state

    def report(self, text: str) -> None:
        """Tell the client what happens."""
        self.change(steps=(*self.state.steps, text))

    def change(self, **members: object) -> None:
        """Change the state, and wake the requests that wait for that."""
        self.state = replace(self.state, **members)
        self.has_changed.set()
        self.has_changed = asyncio.Event()


async def _carry_out(job: _Job, work: Work) -> None:
    of_job.set(job.cancellation)
    try:
        await work(job.report)
    except ClusterError as error:
        log.warning("a job on a volume failed", error=str(error))
        job.change(error=str(error), is_done=True)
    else:
        job.change(is_done=True)
    finally:
        job.has_changed.set()  # also if this manager has stopped leading
        if job.data is not None:
            job.data.end(Unavailable("the transfer has ended"))

"""Rehearses the restore of a cluster: reads its state, gets each image, and tests each volume.

The destination is only read, and without locks, so the real cluster's backups go on. The only
containers are those of restore tests, which have no network (`node.restore_tests`). A *group* is
the volumes that tasks need together. One group is on the disk at a time.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from cluster.errors import ClusterError, FailedPrecondition, NotFound
from cluster.features.backups.leader.offsite_fetches import fetch_cluster
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.node.restore_tests import fetch_for_test
from cluster.features.backups.rehearsal.spare_node import SpareNode
from cluster.features.backups.rules.groups import BackupGroup, BackupSet
from cluster.features.backups.rules.health import with_data
from cluster.features.backups.rules.lost_volumes import age_of
from cluster.features.backups.rules.offsite import groups_with
from cluster.features.backups.rules.offsite_choice import choose
from cluster.features.backups.rules.offsite_gaps import OFFSITE_ADVICE, offsite_gaps
from cluster.features.backups.rules.restore_test_orders import (
    fetched_set,
    judge_start,
    order_for,
    tested_slots,
)
from cluster.features.backups.rules.restore_tests import time_limit_s
from cluster.features.volumes.leader.transfers import Report
from cluster.model.ids import NewId, NodeId
from cluster.model.images.image_origin import registry_host
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import runs_of
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.model.volumes.volume import RestoreTest
from cluster.runtime.clock import Clock
from cluster.store.previews import preview_of
from cluster.store.state import ClusterState


class Rehearsal:
    """One rehearsal. It goes on after a failure, so that the user learns of all."""

    def __init__(
        self, node: SpareNode, source: Destination, clock: Clock, new_id: NewId, report: Report
    ) -> None:
        self._node = node
        self._source = source
        self._clock = clock
        self._new_id = new_id
        self._report = report
        self._failed: list[str] = []

    async def run(self, snapshot_id: str) -> None:
        """Rehearse with a snapshot of the cluster's state, "" for the newest.

        Raises:
            ClusterError: the state cannot be read, or something would not come back.
        """
        began_s = self._clock.monotonic_s()
        state = await fetch_cluster(self._source, snapshot_id, self._report, self._node.directories)
        async with self._node.serving_images(self._clock):
            for image, login in _images_of(state).items():
                await self._try(f"image {image}", partial(self._pull, image, login))
            for whole in groups_with(state, ()):
                group = with_data(state, whole)
                if group.names:
                    await self._try(
                        f"volume {', '.join(group.names)}", partial(self._test, state, group)
                    )
        for gap in offsite_gaps(state):
            if gap.kind == "forgotten":
                self._fail(f"volume {gap.name}", f"it has no off-site backup: {OFFSITE_ADVICE}")
            elif gap.has_data:
                self._report(f"warning: {gap.name} has no off-site backup ({gap.kind})")
        self._report(f"the rehearsal took {self._clock.monotonic_s() - began_s:.0f} s")
        if self._failed:
            raise FailedPrecondition(f"this would not come back: {'; '.join(self._failed)}")

    async def _try(self, subject: str, work: Callable[[], Awaitable[str]]) -> None:
        try:
            self._report(f"{subject}: {await work()}")
        except ClusterError as error:
            self._fail(subject, error.text)
        except TimeoutError:
            self._fail(
                subject, "its test did not finish: check that restore and the health check end"
            )

    def _fail(self, subject: str, reason: str) -> None:
        self._failed.append(subject)
        self._report(f"{subject}: FAILED: {reason}")

    async def _pull(self, image: str, login: RegistryAuth | None) -> str:
        try:
            await self._node.parts.images.pull(image, login)
        except NotFound:
            if "@" in image or await self._node.parts.engine.image_origin(image) is None:
                raise
            return "warning: this host has it, but it is neither in the backup nor in a registry"
        return "is there"

    async def _test(self, state: ClusterState, group: BackupGroup) -> str:
        transfer_id = self._new_id()
        try:
            try:
                chosen = await self._fetch(group, transfer_id)
            except FailedPrecondition:  # the real cluster may have pruned the repository meanwhile
                await self._node.backups.tidy()
                chosen = await self._fetch(group, transfer_id)
            here = Node(
                id=NodeId("spare"), meta=Meta(), description=await self._node.parts.describe()
            )
            fetched = fetched_set(state, here, chosen, transfer_id)
            summary = await self._start_services(state, group, fetched)
        finally:
            await self._node.backups.tidy()
        return f"the snapshot is {age_of(fetched.taken_at, self._clock.now()).text} old; {summary}"

    async def _fetch(self, group: BackupGroup, transfer_id: str) -> dict[str, OffsiteSnapshot]:
        cache = self._node.directories.tasks
        repositories = {name: Restic(self._source.repository(name), cache) for name in group.names}
        chosen = choose({name: await one.snapshots() for name, one in repositories.items()}, "")
        (await self._node.backups.top()).mkdir(mode=0o700, exist_ok=True)
        for name, snapshot in chosen.items():
            incoming = await self._node.backups.incoming(name, transfer_id)
            incoming.mkdir(parents=True)
            await fetch_for_test(repositories[name], snapshot, incoming)
        return chosen

    async def _start_services(
        self, state: ClusterState, group: BackupGroup, fetched: BackupSet
    ) -> str:
        """Start the services of a group on its snapshots, and say what that has shown."""
        summaries = []
        is_wanted = all(desired.policy.verify for desired in group.members.values())
        for service, slot in tested_slots(state, group) if is_wanted else ():
            if service.ends_by_itself:
                continue
            order = order_for(state, group, fetched, service, slot, self._new_id())
            async with asyncio.timeout(time_limit_s(fetched)):
                test = judge_start(state, service, fetched, await self._node.tests.run_test(order))
            if test.error:
                raise FailedPrecondition(test.error)
            summaries.append(test.summary)
        return (
            "; ".join(dict.fromkeys(summaries))
            or RestoreTest(note="no service was started").summary
        )


def _images_of(state: ClusterState) -> dict[str, RegistryAuth | None]:
    """Return the images of all services and their steps, each with its login; none of previews."""
    images: dict[str, RegistryAuth | None] = {}
    for service in sorted(state.services, key=lambda one: one.spec.name):
        if preview_of(state, stack_of(service.spec.labels)) is not None:
            continue
        for run in runs_of(service.spec):
            image = run.spec.image
            is_of_login = registry_host(image) == registry_host(service.spec.image)
            images[image] = images.get(image) or (service.registry_auth if is_of_login else None)
    return images

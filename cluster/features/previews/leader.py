"""Ends the previews that have expired, and removes what is left of those that have ended.

It keeps nothing in memory: each pass reads from the state what `rules` says is still to do. The
features that own volumes, images, logs and certificates do the removing.
"""

from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.commands.cluster import the_cluster
from cluster.commands.deployments.previews import nodes_to_clean
from cluster.errors import ClusterError, FailedPrecondition, NotLeader, Unavailable
from cluster.features.interface import ManagerContext
from cluster.features.logs.leader import NodeLogs
from cluster.features.previews import rules
from cluster.features.previews.steps import FindRemains, Remains
from cluster.features.proxy.previews import remove_certificates
from cluster.features.registry.leader import NodeImages
from cluster.features.registry.storage.replication import ImageReplication
from cluster.features.volumes.leader.control import VolumeControl
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.stack import Preview, Stack
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.task_group import results_of
from cluster.store.audit_log import printable
from cluster.store.previews import preview_of, previews_in
from cluster.store.transaction import Transaction

_PERIOD_S: Final = 1.0
_REMAINS_TIMEOUT_S: Final = 15.0


class PreviewRemover:
    """Removes previews while this manager leads."""

    def __init__(self, manager: ManagerContext) -> None:
        self._store = manager.store
        self._clock = manager.clock
        self._requests = manager.requests
        self._volumes = manager.part(VolumeControl)
        self._images = manager.part(ImageReplication)
        self._node_images = manager.part(NodeImages)
        self._logs = manager.part(NodeLogs)

    async def expire(self) -> None:
        """End previews on time until cancelled, however long the removal of others takes."""
        while True:
            await next_period(_PERIOD_S)
            with log.warning_on(ClusterError, event="cannot end a preview"):
                while self._is_any_due():
                    await self._store.compute_update(rules.expire_preview)
                if rules.is_list_for_logs_outdated(self._store.view()):
                    await self._store.update(rules.list_for_logs)

    async def remove(self) -> None:
        """Go on with the removal of each preview that has ended, until cancelled."""
        while True:
            await next_period(_PERIOD_S)
            for stack, preview in list(previews_in(self._store.view())):
                if preview.has_ended:
                    with log.warning_on(ClusterError, event="cannot store a preview's removal"):
                        await self._go_on(stack, preview)

    def _is_any_due(self) -> bool:
        now = self._clock.now()
        return any(rules.is_due(stack, now) for stack, _ in previews_in(self._store.view()))

    async def _go_on(self, stack: Stack, preview: Preview) -> None:
        """Do what can be done now, and record the first failure for users."""
        try:
            if not preview.is_only_on_nodes:
                await self._clear_managers(stack.name, preview)
            error = await self._clean_nodes(stack)
        except NotLeader:
            raise
        except ClusterError as failure:
            error = failure.text
        error = printable(error)
        if error != preview.error:
            if error:
                log.warning("cannot remove a preview", stack=stack.name, error=error)
            await self._store.update(partial(rules.note_error, stack=stack, error=error))
        present = self._present(stack)
        if present is not None and rules.is_finished(self._store.view(), present):
            await self._store.update(partial(rules.finish_removal, name=stack.name))
            log.info("preview removed", stack=stack.name)

    async def _clear_managers(self, name: str, preview: Preview) -> None:
        """Remove what the managers have of a preview, once its tasks have stopped."""
        state = self._store.view()
        pushed = self._images.images
        if not await compute(lambda: rules.has_stopped(state, name)):
            return
        images = await compute(lambda: rules.images_to_remove(state, name, pushed))
        await self._store.update(partial(rules.note_images, name=name, images=images))
        await self._images.remove(images)

        def clear(tx: Transaction) -> None:
            remove_certificates(tx, preview)
            rules.clear_state(tx, name)

        await self._store.compute_update(clear)

    async def _clean_nodes(self, stack: Stack) -> str:
        """Clean the nodes that are ready, and return the first failure, or ""."""
        preview = self._present(stack)
        if preview is None or not preview.is_only_on_nodes:
            return ""

        async def failure_on(node: Node) -> str:
            try:
                await self._clean(stack, preview, node.id)
            except ClusterError as error:
                return f"on node {node.shown_name}: {error.text}"
            return ""

        nodes = nodes_to_clean(self._store.view(), preview)
        ready = (node for node in nodes if node.status.state == "ready")
        return next(filter(None, await results_of(map(failure_on, ready))), "")

    async def _clean(self, stack: Stack, preview: Preview, node_id: NodeId) -> None:
        """Remove the volumes, logs and images of a preview from a node, once it is quiet there."""
        remains = await self._remains(stack.name, self._node(node_id))
        node = self._node(node_id)
        is_reported = not node.is_unreported and all(map(node.has_volume, remains.volumes))
        if remains.has_containers or not is_reported:
            return  # the node removes its containers and reports its volumes by itself
        for volume in rules.volumes_to_remove(stack, node):
            if self._present(stack) is None:
                return
            await self._volumes.remove(volume, node)
        if self._present(stack) is None:
            return
        await self._remove_logs(stack.name, preview, node)
        if preview.images:
            state = self._store.view()
            used = await compute(lambda: rules.images_of_others(state, stack.name))
            await self._node_images.remove_from(node, preview.images, used)
        await self._store.update(partial(rules.note_cleaned, stack=stack, node_id=node_id))

    async def _remains(self, name: str, node: Node) -> Remains:
        """Ask a node what it has."""
        step = FindRemains(stack=name)
        return await self._requests.ask(node, step, Remains, timeout_s=_REMAINS_TIMEOUT_S)

    async def _remove_logs(self, name: str, preview: Preview, node: Node) -> None:
        """Have a node delete logs, without a place in the cluster's short list of deletions."""
        retention = the_cluster(self._store.view()).log_retention
        deleted = {**retention.deleted, name: preview.known_until or self._clock.now()}
        if await self._logs.prune([node], replace(retention, deleted=deleted)):
            raise FailedPrecondition("its logs could not be removed")

    def _present(self, stack: Stack) -> Preview | None:
        """Return the newest state of a stack's preview; None if it is gone, or has a successor."""
        preview = preview_of(self._store.view(), stack.name)
        return preview if preview is not None and rules.is_same(preview, stack.preview) else None

    def _node(self, node_id: NodeId) -> Node:
        node = self._store.view().node(node_id)
        if node is None:
            raise Unavailable("it has been removed")
        return node

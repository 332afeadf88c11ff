"""Keeps a token for previews away from ordinary stacks, and within the limits of its previews.

Such a token's patterns may also match ordinary stacks. So the stored token covers no stack at all,
and each use derives one that fits the state: `narrowed` for reading, which covers the previews and
the names that are still free, and `for_changes`, which covers only the previews. `token_scope` and
`token_quota` then judge it like any other token.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache

from msgspec.structs import asdict, replace

from cluster.errors import PermissionDenied
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import Stack, plain_name, stack_of
from cluster.model.tasks.hooks import Run, runs_of
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS
from cluster.store.previews import preview_of, previews_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.previews import lifetime_text


class _NarrowedToken(DeployToken, frozen=True, kw_only=True, gc=False):
    """A token for previews with what one request knows of the stacks; it is never stored."""

    ordinary: frozenset[str] = frozenset()
    only: frozenset[str] | None = None  # if set, it covers no other stacks

    def covers(self, stack: str) -> bool:
        """Whether a stack matches the token's patterns, and is no ordinary one."""
        is_listed = self.only is None or stack in self.only
        return is_listed and stack not in self.ordinary and self.matches(stack)


def narrowed(token: DeployToken, state: ClusterState) -> DeployToken:
    """Return a token for previews that covers no ordinary stack of a state; others as they are.

    A token that was narrowed before never becomes wider, so `state` may be a part of the state.
    """
    if token.previews is None:
        return token
    if isinstance(token, _NarrowedToken):
        return replace(token, ordinary=token.ordinary | _ordinary_stacks(state))
    return _NarrowedToken(**asdict(token), ordinary=_ordinary_stacks(state))


def for_changes(token: DeployToken, before: ClusterState, state: ClusterState) -> DeployToken:
    """Return the token as it judges the changes from `before` to `state`."""
    token = narrowed(token, before)
    if not isinstance(token, _NarrowedToken):
        return token
    previews = (stack.name for stack, _ in (*previews_in(before), *previews_in(state)))
    return replace(token, only=frozenset(previews))


def preview_count(token: DeployToken, state: ClusterState) -> int:
    """Count the previews that a token covers, apart from those that are being removed."""
    running = (stack for stack, preview in previews_in(state) if not preview.has_ended)
    return sum(token.covers(stack.name) for stack in running)


def memory_of_task(spec: ServiceSpec) -> int:
    """Return the most bytes that a task may take; its steps and its container run in turn."""
    return max(map(_memory_limit, runs_of(spec)))


def check_memory_limit(token: DeployToken, run: Run) -> None:
    """Check that a container of a token for previews has a limit, which the quota can count.

    Raises:
        PermissionDenied: it has none.
    """
    if token.previews is not None and not _memory_limit(run):
        raise PermissionDenied(
            f"deploy token {token.name} has a quota of memory, and {run.name} has no limit:"
            " give it a mem_limit"
        ).at("TaskTemplate.Resources")


def check_lifetimes(tx: Transaction, before: ClusterState, token: DeployToken) -> None:
    """Check that a transaction moves the expiry of no preview further than the token may.

    Raises:
        PermissionDenied: it does.
    """
    if token.previews is None:
        return
    longest_ns = token.previews.longest_lifetime_ns
    for stack in _changed_stacks(tx):
        former = preview_of(before, stack.name)
        preview = stack.preview
        if preview is None or (former is not None and former.expires_at == preview.expires_at):
            continue
        if preview.lifetime_ns > longest_ns:
            longest = lifetime_text(longest_ns // SECOND_NS)
            asked = lifetime_text(preview.lifetime_ns // SECOND_NS)
            raise PermissionDenied(
                f"deploy token {token.name} may keep a preview for {longest}, and not for {asked}:"
                f" deploy with --expires {longest}"
            ).naming_no_others()


def _changed_stacks(tx: Transaction) -> Iterable[Stack]:
    return (change.item for change in tx.changes if isinstance(change.item, Stack))


def _memory_limit(run: Run) -> int:
    resources = run.spec.task_template.resources
    return max(0, resources.limits.memory_bytes) if resources and resources.limits else 0


@lru_cache(maxsize=2)
def _ordinary_stacks(state: ClusterState) -> frozenset[str]:
    previews = {stack.name for stack, _ in previews_in(state)}
    return frozenset(_stacks_with_anything(state)) - previews


def _stacks_with_anything(state: ClusterState) -> Iterator[str]:
    """Yield the stacks of which the cluster has anything, also the data of removed ones.

    An ordinary token counts too, so a stack keeps its name until its first deployment.
    """
    yield from (name for token in state.tokens if token.previews is None for name in token.stacks)
    yield from (plain_name(stack.name) for stack in state.stacks)
    for item in (*state.services, *state.networks, *state.secrets, *state.configs):
        yield stack_of(item.spec.labels)
    yield from (stack_of(task.service_labels) for task in state.tasks)
    for node in state.nodes:
        yield from (stack_of(volume.labels) for volume in node.volumes or ())
        yield from (stack_of(backup.labels) for backup in node.backups)
    if state.cluster is not None:
        yield from state.cluster.project_paths

"""Which images ``stack down --rmi`` removes, and which it leaves to others."""

from msgspec.structs import replace

from cluster.features.registry.removal import plan_removal
from cluster.model.ids import RevisionId
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import ImageBuild, PushedImage
from cluster.model.meta import Meta
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import StackRevision
from stack.engine_api.built_images import run_name
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_service, make_task_spec

DIGEST = "sha256:" + "a" * 64
PINNED = f"shop-web:latest@{DIGEST}"
PUSHED = PushedImage(name=tagged_name("shop-web"), digest=DIGEST, pushed_at=1)
SPEC = ServiceSpec(name="web", task_template=make_task_spec(image=PINNED))


def revision(stack: str) -> StackRevision:
    return StackRevision(id=RevisionId(stack), meta=Meta(), stack=stack, number=1, services=(SPEC,))


def test_the_images_of_the_stacks_own_revisions_and_runs_are_removed() -> None:
    of_run = replace(PUSHED, name=run_name(PUSHED.name))
    other = replace(PUSHED, name=tagged_name("shop-db"))
    state = MemoryStore(revision("shop")).view()
    plan = plan_removal(state, [PUSHED, of_run, other], "shop", ["shop-web"], ["shop-web"])
    assert (plan.records, plan.kept, plan.used) == ((PUSHED, of_run), (), frozenset())
    assert PINNED in plan.of_nodes


def test_an_image_stays_for_a_service_and_for_the_rollback_of_another_stack() -> None:
    for user in (replace(make_service("web"), spec=SPEC), revision("other")):
        plan = plan_removal(MemoryStore(user).view(), [PUSHED], "shop", ["shop-web"], [])
        assert (plan.records, plan.kept, plan.used) == ((), (PUSHED.name,), {PINNED})


def test_an_image_stays_that_was_built_for_another_stack_too() -> None:
    built = replace(PUSHED, builds=(ImageBuild(stack="other", at=1),))
    plan = plan_removal(MemoryStore().view(), [built], "shop", ["shop-web"], [])
    assert (plan.records, plan.kept) == ((), (PUSHED.name,))

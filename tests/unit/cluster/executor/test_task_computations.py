import asyncio
import threading

from msgspec.structs import replace

from cluster.executor.task_computations import TaskComputations
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.executor.tasks import a_task


async def test_the_tasks_of_one_stack_do_not_hold_up_another_stack() -> None:
    computations = TaskComputations()
    shop = replace(a_task(), service_labels={NAMESPACE_LABEL: "shop"})
    blog = replace(a_task(), service_labels={NAMESPACE_LABEL: "blog"})
    has_blog_run = threading.Event()
    async with asyncio.TaskGroup() as group:
        waiting = [
            group.create_task(computations.run(shop, lambda: has_blog_run.wait(20)))
            for _ in range(50)
        ]
        group.create_task(computations.run(blog, has_blog_run.set))
    assert all(task.result() for task in waiting)

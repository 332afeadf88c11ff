"""Expands templates in a service, such as ``{{.Task.Slot}}``, with the values of one task."""

from cluster.model.nodes.node import NodeDescription
from cluster.model.tasks.hooks import owner_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_templates import fill, task_data


class TemplateContext:
    """What the templates of one task can refer to."""

    def __init__(self, task: Task, node: NodeDescription) -> None:
        """Collect the values of a task on a node; a `pre_start` step has those of its task."""
        owner = owner_of(task.id)
        values = {
            ".Service.ID": str(task.service_id),
            ".Service.Name": task.service_name,
            ".Task.ID": owner,
            ".Task.Name": f"{task.name}.{owner}",
            ".Task.Slot": str(task.slot or task.node_id),
            ".Node.ID": str(task.node_id),
            ".Node.Hostname": node.hostname,
            ".Node.Platform.OS": node.platform.os,
            ".Node.Platform.Architecture": node.platform.architecture,
        }
        self.data = task_data(values, task.service_labels)

    def fill(self, text: str, place: str) -> str:
        """Expand every template in `text`, as `cluster.model.tasks.task_templates.fill` does."""
        return fill(text, place, self.data)

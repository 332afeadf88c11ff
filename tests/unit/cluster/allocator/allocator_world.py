"""A state on which tests run the allocator."""

from typing import Any

from msgspec.structs import replace

from cluster.allocator.allocate import Allocator
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import Change, StoredObject
from cluster.store.transaction import Transaction
from tools.support.builders import (
    counting_ids,
    make_state,
    make_task,
    seconds,
)

S = TaskState


class World:
    """A state, and the allocator that is woken by its changes."""

    def __init__(self, *items: StoredObject) -> None:
        self.state = make_state(*items)
        self.allocator = Allocator()
        for key in self.allocator.all_keys(self.state):
            self._reconcile(key)

    def put(self, *items: StoredObject) -> None:
        tx = Transaction(self.state, seconds(1))
        for item in items:
            (tx.update if item.id in tx.state.table_of(item) else tx.create)(item)
        self._take(tx.changes)

    def remove(self, *items: StoredObject) -> None:
        tx = Transaction(self.state, seconds(1))
        for item in items:
            tx.delete(item)
        self._take(tx.changes)

    def move(self, task_id: str, state: TaskState) -> None:
        task = self.task(task_id)
        self.put(replace(task, status=replace(task.status, state=state)))

    def task(self, task_id: str) -> Task:
        task = self.state.tasks.get(task_id)
        assert task is not None
        return task

    def service(self, service_id: str) -> Service:
        service = self.state.services.get(service_id)
        assert service is not None
        return service

    def node(self, node_id: str) -> Node:
        node = self.state.nodes.get(node_id)
        assert node is not None
        return node

    def addresses(self, task_id: str) -> list[str]:
        return [attachment.address for attachment in self.task(task_id).networks]

    def _take(self, changes: tuple[Change, ...]) -> None:
        self.state = self.state.apply(changes)
        keys = [key for change in changes for key in self.allocator.keys_of(change, self.state)]
        for key in dict.fromkeys(keys):
            self._reconcile(key)

    def _reconcile(self, key: str) -> None:
        tx = Transaction(self.state, seconds(1))
        tx.carry_out(self.allocator.reconcile(self.state, key, seconds(1), counting_ids()))
        if tx.changes:
            self._take(tx.changes)


def new(task_id: str, service: Service, **options: Any) -> Task:
    return make_task(task_id, service, state=S.NEW, **options)

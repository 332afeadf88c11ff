"""An API with tasks that commands can name."""

from contextlib import nullcontext
from typing import Any

from stack.engine_api.well_known import NAMESPACE_LABEL


class Api:
    """The services and tasks of a cluster."""

    def reading_ahead(self, *_: object) -> nullcontext[None]:
        return nullcontext()

    def services(self) -> list[dict[str, Any]]:
        return [
            _service("shop_web", "shop"),
            _service("blog_web", "blog"),
            _service("shop_agent", "shop"),
            _service("plain", ""),
        ]

    def tasks(self, filters: dict[str, str]) -> list[dict[str, Any]]:
        name = filters["service"]
        if name == "shop_agent":
            return [_task(name, 0, "n1"), _task(name, 0, "n2")]
        return [_task(name, 3, "n1"), _task(name, 2, "n2"), _task(name, 1, "n1", "starting")]

    def node(self, node_id: str) -> dict[str, Any]:
        return {"ID": node_id, "Description": {"Hostname": f"host-{node_id}.example.net"}}

    def info(self) -> dict[str, Any]:
        return {"Name": "host-n1.example.net"}


def _service(name: str, stack: str) -> dict[str, Any]:
    labels = {NAMESPACE_LABEL: stack} if stack else {}
    return {"ID": f"id-{name}", "Spec": {"Name": name, "Labels": labels}}


def _task(service: str, slot: int, node: str, state: str = "running") -> dict[str, Any]:
    container = {"ContainerID": f"{service}-{slot or node}"}
    status = {"State": state, "ContainerStatus": container}
    return {"Slot": slot, "NodeID": node, "Status": status}

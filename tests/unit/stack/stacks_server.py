"""A fake Engine API with stacks, whose deployments end as a test demands."""

from collections.abc import Callable
from typing import Any

from tests.unit.stack.engine_server import EngineServer, Failure


class StacksServer(EngineServer):
    """Records deployments, and returns the rollout and lease that a test has set.

    Attributes:
        rollouts: what is shown, one after the other, and then the last.
        lease: what is shown of who is deploying, if anybody is.
        history: the revisions, the newest first.
        refused_leases: how often another client still has the lease.
        asked_registries: images, in the order in which their registries were asked.
        on_refused_deployment: if there is one, the next deployment comes too late after it.
    """

    def __init__(self) -> None:
        super().__init__()
        self.rollouts: list[dict[str, Any]] = [{}]
        self.lease: dict[str, str] = {}
        self.history: list[dict[str, Any]] = []
        self.refused_leases = 0
        self.asked_registries: list[str] = []
        self.on_refused_deployment: Callable[[], None] | None = None

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if "/distribution/" in path:
            self.asked_registries.append(path.partition("/distribution/")[2].removesuffix("/json"))
        if path.endswith("/stacks/shop/lease"):
            if method == "POST" and self.refused_leases:
                self.refused_leases -= 1
                raise Failure(409, "stack shop is being deployed by somebody else")
            return {"Token": "l1", "Until": ""} if method == "POST" else None
        if path.endswith("/stacks/shop/deploy"):
            self.deployments.append(body)
            if self.on_refused_deployment is not None:
                self.on_refused_deployment()
                self.on_refused_deployment = None
                raise Failure(500, "update out of sequence")
            ids = [f"s{number}" for number, _ in enumerate(body.get("Services", ()))]
            return {"Services": ids, "Revision": 5, "FormerRevision": 4, "IsWatched": True, "Warnings": []}  # fmt: skip
        if path.endswith("/stackyard/wait"):  # a deployment has created no service here
            ids = filter(None, query.get("services", "").split(","))
            services = [self._with_status({"ID": key, "Spec": {"Name": key}}) for key in ids]
            return {"Began": 1, "Since": 1, "Services": services, "Verdict": {"State": "succeeded"}}
        if path.endswith("/stacks/shop/revisions"):
            return self.history
        if path.endswith("/stacks/shop/rollout"):
            rollout = self.rollouts.pop(0) if len(self.rollouts) > 1 else self.rollouts[0]
            usual = {"IsLeft": False, "Kept": [], "Task": ""}
            return {"Rollout": usual | rollout if rollout else None, "HasServices": True, "Services": []}  # fmt: skip
        if path.endswith("/stacks/shop") and "try" not in query:
            rollout = self.rollouts.pop(0) if len(self.rollouts) > 1 else self.rollouts[0]
            shown = {"Name": "shop", "Revision": 5, "Rollout": rollout}
            return shown | ({"Lease": self.lease} if self.lease else {})
        return super().answer(method, path, query, body)

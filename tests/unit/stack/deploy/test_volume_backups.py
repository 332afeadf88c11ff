"""Which deployments begin with a backup, and of which volumes."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest

from stack.deploy.plan import ObservedStack, Step
from stack.deploy.volume_backups import volumes_at_risk
from stack.engine_api.backup_policy import BackupPolicy
from stack.translate.stack_spec import StackSpec


def service(name: str, **volumes: bool) -> dict[str, Any]:
    """A spec that mounts volumes with backups, each with its value of `before_deploy`."""
    mounts = [
        {"Source": source, "VolumeOptions": {"Labels": policy.labels()}}
        for source, is_set in volumes.items()
        for policy in [BackupPolicy(backups=1, before_deploy=is_set)]
    ]
    container = {"Image": "old", "Mounts": mounts}
    return {"Name": name, "Mode": {"Replicated": {}}, "TaskTemplate": {"ContainerSpec": container}}


DEPLOYED = {
    "db": service("db", rows=True, cache=False),
    "search": service("search", index=True),
    "web": service("web"),
    "migrate": service("migrate"),
}


def at_risk(name: str, **changes: Any) -> list[str]:
    """Deploy only this service, as `stack up --no-deps` does."""
    current = deepcopy(DEPLOYED[name])
    request = deepcopy(current)
    request["TaskTemplate"]["ContainerSpec"] |= changes
    wanted = StackSpec("shop", (), (), (request,), pre_deploy=("migrate",))
    observed = ObservedStack({key: {"Spec": spec} for key, spec in DEPLOYED.items()}, {})
    return volumes_at_risk(
        wanted, observed, [Step("update", "service", name, request, {"Spec": current})]
    )


@pytest.mark.parametrize(
    ("name", "changes", "expected"),
    [
        ("migrate", {"Image": "new"}, ["index", "rows"]),
        ("migrate", {}, ["index", "rows"]),  # a retry
        ("db", {"Image": "new"}, ["rows"]),
        ("db", {"Env": ["A=1"]}, []),
        ("web", {"Image": "new"}, []),
    ],
)
def test_a_migration_risks_all_volumes_and_an_image_its_own(
    name: str, changes: dict[str, Any], expected: list[str]
) -> None:
    assert at_risk(name, **changes) == expected

"""Which deployments begin with a backup, and of which volumes."""

from copy import deepcopy
from typing import Any
from unittest.mock import Mock

import pytest

from stack.deploy.data.volume_backups import AtRisk, back_up, volumes_at_risk
from stack.deploy.planning.plan import ObservedStack, Step
from stack.engine_api.backup_policy import DEFAULTS_LABEL, BackupPolicy
from stack.errors import NotFound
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
    "seed": service("seed"),  # it has run to its end
    "migrate": service("migrate"),
}


def at_risk(name: str, **changes: Any) -> list[str]:
    """Deploy only this service, as `stack up --no-deps` does."""
    current = deepcopy(DEPLOYED[name])
    request = deepcopy(current)
    request["TaskTemplate"]["ContainerSpec"] |= changes
    wanted = StackSpec("shop", (), (), (request,), pre_deploy=("migrate",))
    observed = ObservedStack(
        {key: {"Spec": spec} for key, spec in DEPLOYED.items()}, {}, completed=frozenset({"seed"})
    )
    step = Step("update", "service", name, request, {"ID": name, "Spec": current})
    found = volumes_at_risk(wanted, observed, [step], list)
    return found.required if found else []


@pytest.mark.parametrize(
    ("name", "changes", "expected"),
    [
        ("migrate", {"Image": "new"}, ["index", "rows"]),
        ("migrate", {}, ["index", "rows"]),  # a retry
        ("db", {"Image": "new"}, ["index", "rows"]),
        ("db", {"Env": ["A=1"]}, []),
        ("web", {"Image": "new"}, ["index", "rows"]),
        ("seed", {"Env": ["A=1"]}, ["index", "rows"]),
        ("seed", {}, []),  # only a label changes
    ],
)
def test_any_new_image_and_any_job_risks_all_volumes(
    name: str, changes: dict[str, Any], expected: list[str]
) -> None:
    assert at_risk(name, **changes) == expected


@pytest.mark.parametrize("is_default", [True, False])
def test_only_a_volumes_own_key_demands_a_backup_that_is_not_deployed_yet(is_default: bool) -> None:
    current = service("db")
    request = service("db", rows=True)
    request["TaskTemplate"]["ContainerSpec"]["Image"] = "new"
    if is_default:
        request["Labels"] = {DEFAULTS_LABEL: '{"copies":1,"before_deploy":true}'}
    found = volumes_at_risk(
        StackSpec("shop", (), (), (request,)),
        ObservedStack({"db": {"Spec": current}}, {}),
        [Step("update", "service", "db", request, {"Spec": current})],
        list,
    )
    assert found == (AtRisk([], ["rows"], []) if is_default else AtRisk(["rows"], [], []))


@pytest.mark.parametrize("image", ["old", "new"])
def test_the_managers_are_asked_for_default_volumes_only_before_a_release(image: str) -> None:
    current = service("db")
    request = service("db")
    request["TaskTemplate"]["ContainerSpec"]["Image"] = image
    ask = Mock(return_value=["rows"])
    found = volumes_at_risk(
        StackSpec("shop", (), (), (request,)),
        ObservedStack({"db": {"Spec": current}}, {}),
        [Step("update", "service", "db", request, {"Spec": current})],
        ask,
    )
    assert ask.called == (image == "new")
    assert found == (AtRisk([], [], ["rows"], is_asked_for=False) if ask.called else None)


def test_a_backup_that_ends_with_its_leader_is_begun_again() -> None:
    client = Mock()
    client.request.side_effect = [{"ID": "lost"}, {"ID": "next"}]
    done = {"Steps": [], "Error": "", "IsDone": True}
    client.volume_job.side_effect = [NotFound(404, "the leader has changed since"), done]
    assert back_up(client, StackSpec("shop", (), (), ()), AtRisk(["rows"], []), "", Mock(), Mock())
    client.volume_job.assert_called_with("next", 0)


def test_ever_new_leaders_fail_a_deployment_only_if_a_file_asks_for_the_backup() -> None:
    client = Mock()
    client.request.return_value = {"ID": "job", "Volumes": ["rows"]}
    client.volume_job.side_effect = NotFound(404, "the leader has changed since")
    wanted = StackSpec("shop", (), (), ())
    events: list[Any] = []
    back_up(client, wanted, AtRisk([], [], ["rows"], is_asked_for=False), "", events.append, Mock())
    assert events[-1].message == "deploying without a backup of rows: the leader has changed since"
    with pytest.raises(NotFound):
        back_up(client, wanted, AtRisk(["rows"], []), "", events.append, Mock())

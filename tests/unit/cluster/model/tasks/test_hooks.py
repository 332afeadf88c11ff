"""A step has the settings of its service, except for those that it sets itself."""

from typing import Any

import pytest

from cluster.errors import InvalidArgument
from cluster.features.registry.storage.replication import used_images
from cluster.model.services.container import ContainerSpec, Driver, Mount, SecretReference
from cluster.model.services.resources import Limits, ResourceRequirements
from cluster.model.services.service import TaskExtensions, TaskSpec
from cluster.model.tasks.hooks import owner_of, step_name, step_spec, step_task
from stack.engine_api.extensions import ContainerExtensions, PreStartStep
from tools.support.builders import make_service, make_state, make_task

SECRETS = (SecretReference(secret_id="s", secret_name="key"),)
SPEC = TaskSpec(
    container_spec=ContainerSpec(
        image="app:1",
        command=("/entry.sh",),
        env=("A=1", "B=2"),
        mounts=(Mount(source="data", target="/data"),),
        secrets=SECRETS,
    ),
    extensions=TaskExtensions(
        container=ContainerExtensions(privileged=True), pull_policy="never", pre_start=()
    ),
)


def made(**members: Any) -> TaskSpec:
    return step_spec(SPEC, PreStartStep(**members))


def test_a_step_overrides_settings_of_the_service() -> None:
    changes = {"Args": ["migrate"], "Command": None, "Image": "tools:2"}
    spec = made(template={"ContainerSpec": changes}, environment={"B": "3", "C": "4"})
    container = spec.container_spec
    assert container is not None
    assert (container.image, container.command, container.args) == ("tools:2", (), ("migrate",))
    assert container.env == ("A=1", "B=3", "C=4")
    assert container.secrets == SECRETS
    assert [mount.target for mount in container.mounts] == ["/data"]
    assert spec.extensions == TaskExtensions(pull_policy="never")


def test_a_step_can_have_its_own_limits_and_log_driver() -> None:
    template = {"Resources": {"Limits": {"MemoryBytes": 5}}, "LogDriver": {"Name": "local"}}
    spec = made(template=template)
    assert spec.resources == ResourceRequirements(limits=Limits(memory_bytes=5))
    assert spec.log_driver == Driver(name="local")


@pytest.mark.parametrize(
    ("template", "problem"),
    [
        ({"Networks": []}, r"template\.Networks: a step has no such setting"),
        ({"ContainerSpec": {"Imagee": "x"}}, r"template\.ContainerSpec\.Imagee: a step has no"),
        ({"ContainerSpec": {"Secrets": []}}, r"ContainerSpec\.Secrets: a step has that of its"),
        ({"ContainerSpec": {"Image": 5}}, "template: Expected `str`, got `int`"),
    ],
)
def test_invalid_settings_are_rejected(template: dict[str, Any], problem: str) -> None:
    with pytest.raises(InvalidArgument, match=problem):
        made(template=template)


def test_the_task_of_a_step_refers_to_its_owner() -> None:
    steps = [PreStartStep(), PreStartStep(template={"ContainerSpec": {"Args": ["/bin/seed", "x"]}})]
    task = make_task("t1", make_service("web", steps=steps, host_ports=(80,)), slot=2)
    step = step_task(task, 1)
    assert step.container_name == "web.2.t1.pre_start.2"
    assert owner_of(step.id) == owner_of(task.id) == "t1"
    assert step.endpoint_spec is None
    assert step_name(task.spec, 0) == "pre_start step 1 of 2"
    assert step_name(task.spec, 1) == "pre_start step 2 of 2 (seed)"


def test_images_of_steps_count_as_used() -> None:
    steps = [
        PreStartStep(),
        PreStartStep(template={"ContainerSpec": {"Image": "tools:1@sha256:a"}}),
    ]
    state = make_state(make_service("web", steps=steps))
    assert used_images(state).all == {"web:1", "tools:1@sha256:a"}

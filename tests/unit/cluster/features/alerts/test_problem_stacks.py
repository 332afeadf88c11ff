"""A problem belongs to the stack of the first object that it names."""

import json

import pytest
from msgspec.structs import replace

from cluster.features.alerts.problem_stacks import stack_of_problem, stacks_by_name
from cluster.model.messages.diagnosis import finding
from cluster.model.meta import Meta
from cluster.model.services.container import Mount
from cluster.model.stack import Stack
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tools.support.builders import make_service, make_state


@pytest.mark.parametrize(
    ("text", "stack"),
    [
        ("service shop_web: 0 of 1 tasks run", "shop"),
        ("a stale backup of volume shop_data is kept", "shop"),
        ("domain shop.test has no certificate yet", "shop"),
        ("revision 2 of stack shop has failed and was rolled back", "shop"),
        ("service other: 0 of 1 tasks run: cannot reach shop_web", ""),
        ("volume other has no backup", ""),
    ],
)
def test_each_kind_of_object_leads_to_its_stack(text: str, stack: str) -> None:
    web = make_service("shop_web")
    mounts = tuple(Mount(type="volume", source=one, target="/d") for one in ("shop_data", "volume"))
    template = web.spec.task_template
    template = replace(template, container_spec=replace(template.container_spec, mounts=mounts))
    routes = json.dumps({"http": [{"name": "shop.test", "port": 80}]})
    labels = {NAMESPACE_LABEL: "shop", EXTENSION_LABEL: routes}
    web = replace(web, spec=replace(web.spec, labels=labels, task_template=template))
    state = make_state(web, Stack(id="s", meta=Meta(), name="shop"))
    problem = finding("error", "services", None, text, "")
    assert stack_of_problem(problem, stacks_by_name(state)) == stack

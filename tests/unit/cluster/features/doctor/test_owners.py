"""A finding belongs to the stack of its objects, whatever its text says."""

import json

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.owners import with_stacks
from cluster.model.messages.diagnosis import finding
from cluster.model.services.container import Mount
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tools.support.builders import make_service, make_state


@pytest.mark.parametrize(
    ("objects", "stack"),
    [
        ({"services": ["shop_web"]}, "shop"),
        ({"volumes": ["uploads"]}, "shop"),
        ({"domains": ["shop.test"]}, "shop"),
        ({"stack": "blog"}, "blog"),
        ({"stack": "blog", "services": ["shop_web"]}, "blog"),
        ({"services": ["uploads"]}, ""),
        ({"services": ["shop_web", "other"]}, ""),
        ({}, ""),
    ],
)
def test_each_kind_of_object_leads_to_its_stack(objects: dict, stack: str) -> None:
    web = make_service("shop_web")
    mounts = (Mount(type="volume", source="uploads", target="/d"),)
    template = web.spec.task_template
    template = replace(template, container_spec=replace(template.container_spec, mounts=mounts))
    routes = json.dumps({"http": [{"name": "shop.test", "port": 80}]})
    labels = {NAMESPACE_LABEL: "shop", EXTENSION_LABEL: routes}
    web = replace(web, spec=replace(web.spec, labels=labels, task_template=template))
    problem = finding("error", "volumes.split", None, "service shop_web fails", "").about(**objects)
    [found] = with_stacks(make_state(web), [problem])
    assert found.stack == stack

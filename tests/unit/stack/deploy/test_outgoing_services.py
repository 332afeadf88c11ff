"""Which services keep their published port beside the one that takes it over."""

from typing import Any

import pytest

from stack.deploy.planning.plan import Step, outgoing_services
from stack.engine_api.well_known import EXTENSION_LABEL


def spec(mode: str = "ingress", label: str = "{}", **mount: Any) -> dict[str, Any]:
    return {
        "Labels": {EXTENSION_LABEL: label},
        "EndpointSpec": {"Ports": [{"PublishedPort": 80, "PublishMode": mode}]},
        "TaskTemplate": {"ContainerSpec": {"Mounts": [mount] if mount else []}},
    }


@pytest.mark.parametrize(
    ("both", "stays"),
    [
        (spec(), True),
        (spec(Source="data", ReadOnly=True), True),
        (spec(Source="data"), False),
        (spec(mode="host"), False),
        (spec(label='{"networks":{"n":{"ipv4_address":"10.0.0.9"}}}'), False),
    ],
)
def test_the_old_service_stays_unless_both_need_what_only_one_can_have(
    both: dict[str, Any], stays: bool
) -> None:
    new = Step("create", "service", "new", both)
    old = Step("remove", "service", "old", {}, {"ID": "s1", "Spec": both})
    assert outgoing_services([new], [old]) == ({"s1"} if stays else set())

"""Which services get the label with which they may complete, as a job does."""

import copy
import json

import pytest

from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.deploy.planning.plan import updated_spec
from stack.engine_api.well_known import MAY_COMPLETE_LABEL
from stack.translate.stack_spec import stack_spec


def spec_of(**keys: object) -> dict:
    text = json.dumps({"services": {"seed": {"image": "busybox", **keys}}})
    source = Source((SourceFile("compose.yml", text.encode()),), "/shop", {}, "/root")
    return stack_spec(load(source, "shop").compose).services[0]


def test_only_a_service_that_may_be_a_job_may_complete() -> None:
    assert MAY_COMPLETE_LABEL in spec_of()["Labels"]
    server = {"restart": "always", "deploy": {}, "ports": ["80"], "x-stack": {"http": "a.test:80"}}
    for key, value in server.items():
        assert MAY_COMPLETE_LABEL not in spec_of(**{key: value})["Labels"]


@pytest.mark.parametrize("policy", [{}, {"RestartPolicy": {"Condition": "none"}}])
def test_a_running_service_without_the_label_is_not_changed(policy) -> None:
    wanted = spec_of()
    wanted["TaskTemplate"] |= policy  # as of one whose completion another awaits
    earlier = copy.deepcopy(wanted)
    del earlier["Labels"][MAY_COMPLETE_LABEL]
    assert updated_spec({"Spec": earlier}, wanted) == earlier
    assert updated_spec({"Spec": wanted}, wanted) == wanted


def test_a_service_that_gives_up_its_restart_key_may_complete() -> None:
    assert updated_spec({"Spec": spec_of(restart="always")}, spec_of()) == spec_of()

"""When one of several replicas finds itself under its service's name."""

import pytest
from msgspec.structs import replace

from cluster.dispatcher.compose_names import as_under_compose
from cluster.model.networks.network_view import TaskEndpoint
from cluster.model.services.container import HealthCheck
from tools.support.builders import make_endpoint, make_service, make_task


@pytest.mark.parametrize(
    ("check", "state", "mode", "finds_itself"),
    [
        ("curl -f http://api:8080/", "serving", "vip", "always"),
        ("curl -f ${OWN_URL}/health", "serving", "vip", "always"),
        ("pg_isready -h API", "starting", "dnsrr", "always"),
        ("/health.sh", "starting", "vip", "always"),
        ("/health.sh", "starting", "dnsrr", "if alone"),
        ("curl -f http://localhost/api", "serving", "vip", "if alone"),
        ("api ping", "serving", "vip", "if alone"),
        ("", "starting", "vip", "if alone"),
    ],
)
def test_a_check_that_may_call_its_own_service_reaches_its_own_container(
    check, state, mode, finds_itself
) -> None:
    task = make_task("t", make_service("api"))
    health_check = HealthCheck(test=("CMD-SHELL", check)) if check else None
    container = replace(task.spec.container, health_check=health_check, env=("OWN_URL=http://api",))
    spec = replace(task.spec, container_spec=container)
    task = replace(task, spec=spec, endpoint_spec=make_endpoint((), mode=mode))
    endpoint = TaskEndpoint(task_id=task.id, name="", address="10.0.1.5", node_index=1, state=state)
    assert as_under_compose(endpoint, task).finds_itself == finds_itself

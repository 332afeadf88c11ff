"""What `stack status` says about a reverse proxy that waits for its port."""

from stack.engine_api.proxy import SERVICE
from tests.unit.stack.cli.command_line import DEPLOY, Cli


def test_a_waiting_proxy_is_not_said_to_need_prune(cli: Cli) -> None:
    cli(*DEPLOY)
    service = next(iter(cli.engine.services.values()))
    service["Spec"]["Name"] = SERVICE
    service["Spec"]["EndpointSpec"] = {"Ports": [{"PublishedPort": 80, "TargetPort": 80}]}
    service["Endpoint"] = {}
    assert "gets port 80 when no other service publishes it" in cli("status", "shop")

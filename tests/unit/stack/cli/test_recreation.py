"""``stack up --force-recreate`` on a server whose nodes do not keep anonymous volumes."""

from pathlib import Path

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.compose_verbs import UP, specs


def test_an_unchanged_service_is_not_recreated_at_the_cost_of_its_data(cli: Cli) -> None:
    Path("docker-compose.yml").write_text("services: {db: {image: i}}")
    cli.engine.outcome = lambda _: {"State": "running", "ContainerStatus": {"ContainerID": "c"}}
    cli.engine.mounts["c"] = [{"Name": "a" * 64, "Destination": "/data", "RW": True}]
    cli(*UP)
    before = specs(cli)
    cli(*UP, "--force-recreate", code=1)
    assert "would lose its anonymous volume at /data" in cli.err
    assert specs(cli) == before
    cli(*UP, "--force-recreate", "-V")
    assert specs(cli)["shop_db"]["TaskTemplate"]["ForceUpdate"] == 1

"""Anonymous volumes keep their data as in Compose, until a command is told to discard it."""

from typing import Any

import pytest

from stack.engine_api.anonymous_volumes import anonymous_name
from tools.lab.cluster import Cluster, lean, wait_for
from tools.workloads.checkouts import AT_ONCE, Checkout
from tools.workloads.deploying_machines import laptop, pipeline

DATA = anonymous_name("shop_db", 1, "/data")
START_FIRST = {"order": "start-first", "monitor": "100ms"}


def db(version: str = "1", **deploy: Any) -> dict[str, Any]:
    service = {**lean(restart_policy={"delay": "1s"}, **deploy), "network_mode": "none"}
    return {"db": {**service, "volumes": ["/data", "/unused"], "environment": {"V": version}}}


def files(project: Checkout) -> str:
    return project.inside("db", "ls /data")


def volumes(cluster: Cluster) -> set[str]:
    listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
    return {one["Name"] for one in listed if one["Name"].startswith("shop_db.")}


def test_data_outlasts_every_command_but_down_with_its_option(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = Checkout(machine, "shop")
        project.describe(db(update_config=START_FIRST))
        project.deploy()
        project.inside("db", "touch /data/rows")
        project.describe(db("2", update_config=START_FIRST))
        for command in (
            f"stack deploy {AT_ONCE}",
            "stack rollback shop --stable 0",
            "stack restart --stable 0",
            "stack stop; stack run --rm -T db test -e /data/rows; stack start --stable 0",
        ):
            project.type(command)
            assert files(project) == "rows"

        project.type("stack down")
        wait_for("only the written volume to stay", lambda: volumes(cluster) == {DATA})
        project.type("stack rollback shop --stable 0")
        assert files(project) == "rows"

        assert f"{DATA} on h" in project.type("stack down -v", code=2)
        said = project.type("stack down -v --yes")
        assert "To restore it" not in said
        wait_for("all volumes to go", lambda: not volumes(cluster))
        project.deploy()
        assert files(project) == ""


@pytest.mark.variant(of="test_data_outlasts_every_command_but_down_with_its_option")
def test_a_token_discards_the_data_with_each_command_that_has_the_option(cluster: Cluster) -> None:
    with pipeline(cluster, ["shop"]) as machine:
        project = Checkout(machine, "shop")
        project.describe(db())
        project.deploy()
        project.inside("db", "touch /data/rows")
        project.wait_for_content(DATA, "written")
        said = project.deploy("-V --dry-run", code=None)
        assert "would discard" in said
        project.type("stack stop; stack start --stable 0")
        for command in (
            f"stack up -d -V {AT_ONCE}",
            "stack restart -V --stable 0",
            "stack stop -V; stack start --stable 0",
        ):
            assert files(project) == "rows"
            project.wait_for_content(DATA, "written")
            assert "/data of shop_db" in project.type(command)
            assert files(project) == ""
            project.inside("db", "touch /data/rows")

        project.describe({"db": {**db()["db"], "volumes": ["kept:/kept"]}}, volumes={"kept": {}})
        project.deploy()
        assert "so nothing was removed" in project.type("stack down -v --yes", code=1)
        assert cluster.service_names() == {"shop_db"}
        project.describe(db())
        project.type("stack down -v --yes")
        wait_for("all volumes to go", lambda: not volumes(cluster))

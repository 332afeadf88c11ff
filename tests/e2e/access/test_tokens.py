"""Deploy tokens with both clients, over TLS without a certificate, on real engines."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.access.token_pipeline import CLIENT, Pipeline
from tests.support.file_search import files_with
from tools.lab.cluster import Cluster, idle, wait_for
from tools.workloads.tcp_manager import accepting_tokens

QUICK = {"update_config": {"monitor": "1s", "parallelism": 0}}


@pytest.fixture
def directory(cluster: Cluster) -> Iterator[Path]:
    """A pipeline's directory with the authority's certificate; the manager serves on TCP."""
    with accepting_tokens(cluster) as made:
        yield made


def test_a_token_deploys_only_its_own_stack(cluster: Cluster, directory: Path) -> None:
    stack = str(Path(".venv/bin/stack").absolute())
    text = cluster.stack("token", "create", "ci", "--stack", "shop", "--expires", "1d").stdout
    pipeline = Pipeline(cluster, directory, text.strip())
    (directory / "pass").write_text("canary-of-the-token")
    services = {"web": {**idle(**QUICK), "secrets": ["pass"]}, "api": idle(**QUICK)}
    content = {
        "version": "3.8",
        "services": services,
        "secrets": {"pass": {"file": str(directory / "pass")}},
    }
    file = cluster.compose_file(content)
    cluster.deploy("other", {"web": idle(replicas=0)})
    cluster.deploy("shop_eu", {"web": idle(replicas=0)})

    quick = ("--stable", "0", "--resolve-image", "never")
    pipeline.ok(stack, "deploy", "-c", file, *quick, "shop")
    cluster.wait_running("shop_web", 1)
    assert [one["Author"] for one in cluster.rows("history", "shop")] == ["token ci"]
    assert "shop_web" in pipeline.ok(stack, "services", "shop")
    assert "shop" in pipeline.ok(stack, "ls")
    assert "other" not in pipeline.ok(stack, "ls")
    pipeline.ok(stack, "wait", "shop")
    pipeline.ok(stack, "status", "shop")
    pipeline.ok(stack, "history", "shop")
    pipeline.ok(stack, "ps", "shop")

    # the stock client, with the header
    (directory / "pass").write_text("another")
    pipeline.ok("docker", "stack", "deploy", "-c", file, "--resolve-image", "never", "shop")
    wait_for("the update", lambda: "another" in {
        cluster.docker("exec", one.id, "cat", "/run/secrets/pass", host=one.host, code=None).stdout
        for one in cluster.containers("shop_web")
    })  # fmt: skip
    assert "shop_web" in pipeline.ok("docker", "stack", "services", "shop")
    assert "shop_web" in pipeline.ok("docker", "stack", "ps", "shop")
    assert "other_web" not in pipeline.ok("docker", "service", "ls")

    # what is not the pipeline's
    may_not = "deploy token ci may only deploy shop, and may not "
    for program in (stack, "docker"):
        pipeline.refused(may_not, program, "service", "rm", "other_web")
    pipeline.refused(may_not, stack, "deploy", "-c", file, *quick, "other")
    pipeline.refused(may_not, "docker", "stack", "deploy", "-c", file, "other")
    pipeline.refused(may_not, stack, "cluster", "token", "worker")
    pipeline.refused(may_not, "docker", "swarm", "join-token", "worker")
    pipeline.refused(may_not, stack, "token", "ls")
    pipeline.refused(may_not, "docker", "ps")
    pipeline.refused(may_not, "docker", "run", "--rm", "stackyard/test:1", "true")
    container = cluster.containers("shop_api")[0]
    pipeline.refused(may_not, "docker", "exec", container.id, "true")
    binding = {**idle(), "volumes": ["/:/host"]}
    bad = cluster.compose_file({"services": {"web": binding}})
    pipeline.refused("--allow host-binds", stack, "deploy", "-c", bad, *quick, "shop")
    step = {"command": ["true"], "volumes": ["eu_data:/m"]}
    content = {"services": {"web": {**idle(), "pre_start": [step]}}, "volumes": {"eu_data": {}}}
    of_another = f"{may_not}give volume shop_eu_data to pre_start step 1 of service shop_web"
    pipeline.refused(
        of_another, stack, "deploy", "-c", cluster.compose_file(content), *quick, "shop"
    )
    many = idle(replicas=1001, placement={"constraints": ["node.hostname==none"]})
    volumes = {"data": {"name": "shop_data-{{.Task.Slot}}"}}
    content = {"services": {"many": {**many, "volumes": ["data:/data"]}}, "volumes": volumes}
    too_many = ("deploy", "--detach", "-c", cluster.compose_file(content), *quick, "shop")
    pipeline.refused("may have 1000 volumes", stack, *too_many)
    assert cluster.service_names() == {"shop_web", "shop_api", "other_web", "shop_eu_web"}

    # without, or with a wrong one
    pipeline.set_header("stk_nonsense")
    pipeline.refused("invalid deploy token", "docker", "service", "ls")
    (directory / "config.json").unlink()
    pipeline.refused("needs a deploy token", "docker", "service", "ls")

    pipeline.ok(stack, "rollback", "--stable", "0", "shop", "1")
    pipeline.ok(stack, "rm", "shop")
    assert cluster.service_names() == {"other_web", "shop_eu_web"}

    # taken back, and at once
    cluster.stack("token", "rm", "ci")
    pipeline.refused("rotated or removed", stack, "ls")

    everything = cluster.rows("audit", "--limit", "0")
    mine = [one for one in everything if one["Token"] == text.split("_")[1]]
    assert {one["Who"] for one in mine} == {"token ci"}
    assert {one["Origin"] for one in mine} == {f"tcp {cluster.address(CLIENT)}"}
    refused = [one for one in mine if one["Refusal"]]
    assert may_not in refused[-1]["Refusal"]
    done = [one for one in reversed(mine) if not one["Refusal"]]
    assert {one["Stack"] for one in done} == {"shop"}
    assert (done[0]["Action"], done[0]["Revision"]) == ("stack deploy", 1)
    actions = {one["Action"] for one in done}
    assert {"secret update", "stack rollback", "stack rm"} <= actions
    last = cluster.rows("audit", "--limit", "1")[0]
    assert (last["Action"], last["Origin"]) == ("token rm", "unix uid 0")
    assert "canary-of-the-token" not in json.dumps(everything)

    secret = text.strip().rpartition("_")[2].encode()
    for host in cluster.hosts:
        assert files_with(cluster.lab.host(host).directory, secret) == []

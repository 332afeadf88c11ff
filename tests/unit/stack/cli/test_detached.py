"""Deployments that managers complete after the client has gone, and `stack wait`."""

from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from tests.unit.stack.cli.command_line import FILE
from tests.unit.stack.engine_server import serving
from tests.unit.stack.stacks_server import StacksServer

FAILED = {"Failure": "failed", "Reason": "shop_web: no", "Task": ""}


def rollout(state: str, former: int = 4, **more: Any) -> dict[str, Any]:
    until = {"Until": "2026-01-01T00:00:09Z"} if state in ("under way", "going back") else {}
    return {
        "Revision": 5,
        "Former": former,
        "State": state,
        "OnFailure": "atomic",
        "Stable": 0,
        "IsLeft": False,
        "Kept": [],
        **until,
        **more,
    }


LABELS = {"com.docker.stack.namespace": "shop"}


def surplus_service() -> dict[str, Any]:
    spec = {"Name": "shop_old", "Labels": LABELS, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}  # fmt: skip
    return {"ID": "s9", "Version": {"Index": 1}, "Spec": spec}


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StacksServer:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    Path("docker-compose.yml").write_text(FILE)
    return StacksServer()


def test_a_detached_deployment_sends_its_times_and_returns(
    server: StacksServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server.rollouts = [rollout("under way")]
    with serving(server, tmp_path) as host:
        quick = ("--timeout", "60", "--stable", "7")
        code = run(["-H", host, "deploy", "--atomic", "--detach", *quick])
    assert code == 0, capsys.readouterr().err
    (sent,) = server.deployments
    assert (sent["Atomic"]["Timeout"], sent["Atomic"]["Stable"]) == (60_000_000_000, 7_000_000_000)


@pytest.mark.parametrize("option", ["--timeout", "--stable"])
def test_the_times_of_an_atomic_deployment_are_at_most_seven_days(
    server: StacksServer, tmp_path: Path, capsys: pytest.CaptureFixture[str], option: str
) -> None:
    with serving(server, tmp_path) as host:
        for value in ("inf", "1e300", "8d"):
            assert run(["-H", host, "deploy", "--atomic", option, value]) == 2
            assert f"{option}: with --atomic it is at most 7 days (7d)" in capsys.readouterr().err
        assert not server.deployments
        server.rollouts = [rollout("under way")]
        assert run(["-H", host, "deploy", "--atomic", "--detach", option, "7d"]) == 0


def test_surplus_objects_are_sent_to_the_managers_to_remove(
    server: StacksServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server.services["s9"] = surplus_service()
    server.networks["n9"] = {"Id": "n9", "Name": "shop_back", "Labels": LABELS, "Scope": "swarm"}
    with serving(server, tmp_path) as host:
        code = run(["-H", host, "deploy", "--atomic", "--detach", "--prune"])
        assert code == 0, capsys.readouterr().err
        assert run(["-H", host, "deploy", "--atomic", "--detach"]) == 0
    pruning, leaving = server.deployments
    assert (
        pruning["Atomic"] | {"PruneServices": ["s9"], "PruneNetworks": ["n9"]} == pruning["Atomic"]
    )
    assert leaving["Atomic"]["PruneServices"] == []
    assert not [one for one in server.requests if one.startswith("DELETE")]


def test_a_waiting_client_lets_the_managers_prune_and_waits_for_the_removal(
    server: StacksServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server.services["s9"] = surplus_service()
    server.rollouts = [rollout("held")]
    quick = ("--stable", "0", "--timeout", "9")
    with serving(server, tmp_path) as host:
        code = run(["-H", host, "deploy", "--atomic", "--prune", *quick])
    said = capsys.readouterr()
    assert code == 0, said.err
    assert "Removing service shop_old" in said.out
    sent = server.deployments[0]
    assert sent["Atomic"]["PruneServices"] == ["s9"]
    assert "s9" not in server.services


@pytest.mark.parametrize("waits", [(), ("--atomic", "--detach")])
@pytest.mark.parametrize("mode", ["host", "ingress"])
def test_a_service_whose_port_is_taken_over_makes_way_in_the_same_step(
    server: StacksServer,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    waits: tuple[str, ...],
    mode: str,
) -> None:
    Path("docker-compose.yml").write_text(
        'services: {new: {image: i, ports: ["8080:80", "8081:80/udp"]}}'
    )
    for number, (name, protocol) in enumerate((("a", "tcp"), ("b", "udp"))):
        port = {"PublishedPort": 8080, "TargetPort": 80, "Protocol": protocol, "PublishMode": mode}
        spec = {"Name": f"shop_{name}", "Labels": LABELS, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}, "EndpointSpec": {"Ports": [port]}}  # fmt: skip
        server.services[f"s{number}"] = {"ID": f"s{number}", "Version": {"Index": 1}, "Spec": spec}
    server.rollouts = [rollout("held")]
    with serving(server, tmp_path) as host:
        code = run(["-H", host, "deploy", "--prune", "--stable", "0", "--timeout", "9", *waits])
    assert code == 0, capsys.readouterr().err
    removed, outgoing = (["s0"], []) if mode == "host" else ([], ["s0"])
    assert server.deployments[0]["Remove"] == removed
    assert server.deployments[0].get("Outgoing", []) == outgoing
    if waits:
        assert server.deployments[0]["Atomic"]["PruneServices"] == [*outgoing, "s1"]
        assert server.requests == []


@pytest.mark.parametrize(("before", "after"), [((), ("s9",)), (("s9",), ())])
def test_surplus_is_what_existed_when_the_deployment_was_sent(
    tmp_path: Path,
    server: StacksServer,
    capsys: pytest.CaptureFixture[str],
    before: tuple[str, ...],
    after: tuple[str, ...],
) -> None:
    """Another client changes the stack while the deployment is sent."""
    labels = {"com.docker.stack.namespace": "shop"}
    old = {"Name": "shop_old", "Labels": labels, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}  # fmt: skip
    surplus = {"s9": {"ID": "s9", "Version": {"Index": 1}, "Spec": old}}
    server.services.update({one: surplus[one] for one in before})

    def change() -> None:
        server.services.clear()
        server.services.update({one: surplus[one] for one in after})

    server.on_refused_deployment = change
    with serving(server, tmp_path) as host:
        code = run(["-H", host, "deploy", "--detach", "--prune"])
    assert code == 0, capsys.readouterr().err
    _refused, repeated = server.deployments
    assert repeated["Watch"]["PruneServices"] == list(after)


@pytest.mark.parametrize(
    ("states", "code", "said"),
    [
        ([rollout("under way"), rollout("held")], 0, ""),
        ([rollout("under way"), rollout("back", **FAILED)], 3, "back at revision 4"),
        ([rollout("back", **FAILED)], 3, "back at revision 4"),
        ([rollout("back", 0, **FAILED)], 1, "what it had created was removed"),
        ([rollout("back", 0, **{**FAILED, "Failure": "unschedulable"})], 4, "was removed"),
        ([rollout("back", 0, **{**FAILED, "Failure": "timed out"})], 5, "was removed"),
        ([rollout("stuck", **FAILED)], 1, "shop_web: no"),
        ([rollout("under way")], 5, "revision 5 is not decided after 0 s"),
    ],
)
def test_waiting_ends_with_the_exit_code_of_the_deployment(
    server: StacksServer,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    states: list[dict[str, Any]],
    code: int,
    said: str,
) -> None:
    server.rollouts = states
    timeout = "0" if len(states) == 1 else "60"
    with serving(server, tmp_path) as host:
        assert run(["-H", host, "wait", "--timeout", timeout, "shop"]) == code
    assert said in capsys.readouterr().err

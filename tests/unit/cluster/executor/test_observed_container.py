from typing import Any

import pytest

from cluster.executor.observed_container import inspected_container, is_up_to_date, ports_of
from cluster.model.networks.network_view import GATEWAY_OPTION


def answer(status: str, **state: Any) -> dict[str, Any]:
    config = {"StopSignal": "SIGINT", "Hostname": "kafka-1"}
    return {"Id": "c1", "State": {"Status": status, **state}, "Config": config}


@pytest.mark.parametrize(
    ("status", "phase"),
    [
        ("created", "created"),
        ("running", "running"),
        ("paused", "running"),
        ("restarting", "running"),
        ("exited", "ended"),
        ("dead", "ended"),
        ("removing", "ended"),
    ],
)
def test_states_of_docker_become_phases(status: str, phase: str) -> None:
    assert inspected_container(answer(status)).phase == phase


def test_a_running_container_shows_pid_health_and_stop_signal() -> None:
    view = inspected_container(answer("running", Pid=7, ExitCode=0, Health={"Status": "starting"}))
    assert (view.pid, view.health, view.exit_code, view.stop_signal) == (
        7,
        "starting",
        None,
        "SIGINT",
    )


def test_a_container_shows_its_host_name() -> None:
    assert inspected_container(answer("running")).hostname == "kafka-1"


def test_an_ended_container_shows_exit_code_and_cause() -> None:
    assert inspected_container(answer("exited", ExitCode=0)).exit_code == 0
    assert (
        inspected_container(answer("exited", ExitCode=137, OOMKilled=True)).cause == "out of memory"
    )
    assert inspected_container(answer("exited", ExitCode=127, Error="no exec")).cause == "no exec"


def test_a_created_container_has_an_exit_code_only_if_it_failed_to_start() -> None:
    assert inspected_container(answer("created", ExitCode=127)).exit_code == 127
    assert inspected_container(answer("created", ExitCode=0)).exit_code is None


def test_a_port_on_ipv4_and_ipv6_counts_once() -> None:
    ports = ports_of(
        {
            "80/tcp": [
                {"HostIp": "0.0.0.0", "HostPort": "8080"},
                {"HostIp": "::", "HostPort": "8080"},
            ],
            "53/udp": [{"HostIp": "0.0.0.0", "HostPort": "32768"}],
            "9/tcp": None,
        }
    )
    assert [(p.protocol, p.target_port, p.published_port) for p in ports] == [
        ("udp", 53, 32768),
        ("tcp", 80, 8080),
    ]


def test_ports_are_known_if_the_ingress_network_is_the_gateway() -> None:
    binding = {"81/udp": [{"HostIp": "", "HostPort": "18081"}]}
    container = answer("running") | {
        "HostConfig": {"PortBindings": binding},
        "NetworkSettings": {
            "Ports": {},
            "Networks": {
                "front": {"DriverOpts": None},
                "ingress": {"DriverOpts": {GATEWAY_OPTION: "1"}},
            },
        },
    }
    (port,) = inspected_container(container).ports
    assert (port.protocol, port.target_port, port.published_port) == ("udp", 81, 18081)
    container["State"] = {"Status": "created"}
    assert inspected_container(container).ports == ()


def test_a_running_container_is_always_inspected_again() -> None:
    ended = inspected_container(answer("exited", ExitCode=0))
    assert is_up_to_date(ended, {"Id": "c1", "State": "exited"})
    assert not is_up_to_date(ended, {"Id": "c2", "State": "exited"})
    runs = inspected_container(answer("running"))
    assert not is_up_to_date(runs, {"Id": "c1", "State": "running"})

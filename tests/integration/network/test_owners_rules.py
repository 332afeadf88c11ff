"""The owner's rules in DOCKER-USER judge published ports as they judge those of the engine."""

import signal
from collections.abc import Iterator

import pytest

from stack.engine_api.user_chain import FORMER_RULES
from tests.integration.network.plain_containers import PUBLISHED, plain_container
from tools.workloads.data_plane import PORT, PROBE, PYTHON, DataPlane, eventually

HOST = 1
CLIENT = "10.75.0.100"
REFUSED = "error ConnectionRefusedError"
CLOSED = f"-i eth0 -p tcp --dport {PORT} -j REJECT"
# These have the shape of the rules that ufw-docker installs.
BY_PRIVATE_RANGE = ["-s 172.16.0.0/12 -j RETURN", "-p tcp --syn -d 172.16.0.0/12 -j REJECT"]
REPLIES = "-m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"

CASES = {
    "the container's port": ([CLOSED], False),
    "with a reset": ([f"{CLOSED} --reject-with tcp-reset"], False),
    "the published port": ([f"-p tcp -m multiport --dports 8080,{PUBLISHED} -j REJECT"], True),
    "the called port": (
        [f"-p tcp -m conntrack --ctorigdstport {port} -j REJECT" for port in (8080, PUBLISHED)],
        False,
    ),
    "all but the office": ([REPLIES, "-i eth0 ! -s 192.0.2.0/24 -j REJECT"], False),
    "from the office": ([REPLIES, f"-i eth0 ! -s {CLIENT} -j REJECT"], True),
    "only one port": (
        [f"-p tcp --dport {PORT} -j RETURN", f"-p tcp --sport {PORT} -j RETURN", "-j REJECT"],
        True,
    ),
    "a private range": (BY_PRIVATE_RANGE, False),
    "a chain of the owner": ([f"-p tcp --dport {PORT} -j OWNER", "-j RETURN"], False),
}


@pytest.fixture(autouse=True)
def _without_rules_afterwards(plane: DataPlane) -> Iterator[None]:
    yield
    shell(plane, "iptables -w -F DOCKER-USER; iptables -w -F OWNER && iptables -w -X OWNER || true")
    eventually(lambda: not is_disguised(plane), "the disguise ends")


def shell(plane: DataPlane, script: str) -> str:
    done = plane.inside(f"h{HOST}", "sh", "-ec", script)
    assert not done.returncode, done.stderr
    return done.stdout


def is_disguised(plane: DataPlane) -> bool:
    return "chain disguise" in shell(plane, "nft list table ip stackyard || true")


def load(plane: DataPlane, *rules: str) -> None:
    lines = [":DOCKER-USER - [0:0]", ":OWNER - [0:0]", "-A OWNER -j REJECT"]
    lines += [f"-A DOCKER-USER {rule}" for rule in rules]
    shell(plane, "iptables-restore -w -n <<END\n*filter\n" + "\n".join(lines) + "\nCOMMIT\nEND")
    eventually(lambda: is_disguised(plane), "stack-netd has seen the rules")


def answer(plane: DataPlane, port: int = 8080, kind: str = "tcp", place: str = "client") -> str:
    return plane.ask(place, kind, plane.lab.host(HOST).address, port)[0]


def test_a_rule_treats_our_port_as_it_treats_a_port_of_the_engine(plane: DataPlane) -> None:
    with plain_container(plane, HOST):
        for case, (rules, is_open) in CASES.items():
            load(plane, *rules)
            of_engine = answer(plane, PUBLISHED)
            ours = answer(plane)
            if is_open:
                assert (of_engine[:5], ours[:4]) == ("plain", "web."), case
            else:
                assert (of_engine, ours) == (REFUSED, REFUSED), case


def test_datagrams_are_judged_by_the_containers_port_and_pass_whole(plane: DataPlane) -> None:
    load(plane, CLOSED)
    assert answer(plane, kind="udp").endswith(f" {CLIENT}")
    large = plane.inside(
        "client", PYTHON, PROBE, "large", plane.lab.host(HOST).address, "8080", "8000"
    )
    assert large.stdout.startswith("8000 web."), large.stderr
    load(plane, CLOSED.replace("tcp", "udp"))
    assert answer(plane, kind="udp") == REFUSED


def test_a_general_rule_leaves_the_traffic_between_tasks_alone(plane: DataPlane) -> None:
    load(plane, "-j REJECT")
    assert answer(plane) == REFUSED
    assert plane.answering("cli.1", "tcp", "10.50.1.200", PORT, 2) == {"web.1": 1, "web.2": 1}
    for place in ("web.1", "cli.1", f"h{HOST}"):
        assert answer(plane, place=place).startswith("web."), place


def test_a_published_task_leaves_the_host_with_an_address_like_a_containers(
    plane: DataPlane,
) -> None:
    other = plane.lab.host(3).address
    load(plane, REPLIES, "-s 172.16.0.0/12 -j RETURN", "-j REJECT")
    assert plane.ask("web.1", "tcp", other, 8080)[0].startswith("web.")
    load(plane, f"-d {other} -p tcp -j REJECT")
    assert plane.ask("web.1", "tcp", other, 8080)[0].startswith("error")


def test_the_rules_count_again_after_a_saved_copy_of_an_earlier_release_is_loaded(
    plane: DataPlane,
) -> None:
    load(plane, *(rule.removeprefix("-A DOCKER-USER ") for rule in FORMER_RULES), CLOSED)
    eventually(lambda: answer(plane) == REFUSED, "the port is closed")
    assert "stk-up" not in shell(plane, "iptables -S DOCKER-USER")


def test_the_rules_count_after_a_flush_of_forward_and_a_restart_of_the_engine(
    plane: DataPlane,
) -> None:
    def is_as_the_owner_wants() -> bool:
        tcp, udp = (plane.ask("client", kind, address, 8080)[0] for kind in ("tcp", "udp"))
        return tcp == REFUSED and udp.startswith("web.")

    address = plane.lab.host(3).address  # a host without tasks
    plane.lab.kill_engine(3, signal.SIGTERM)
    try:
        script = f"iptables -w -I DOCKER-USER {CLOSED}; iptables -w -F FORWARD"
        assert not plane.inside("h3", "sh", "-ec", script).returncode
        eventually(is_as_the_owner_wants, "the rules count without the engine")
        plane.lab.start_engine(3)
        eventually(is_as_the_owner_wants, "the rules count with the engine")
    finally:
        plane.lab.start_engine(3)
        plane.inside("h3", "iptables", "-w", "-F", "DOCKER-USER")

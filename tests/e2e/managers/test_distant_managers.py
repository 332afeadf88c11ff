"""Managers in distant data centers: 10 Mbit/s, and 200 ms round-trip time."""

import base64
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import wait_for
from tools.lab.distant_hosts import distant_hosts
from tools.lab.engine import call
from tools.lab.manager_group import MANAGERS, ManagerGroup

LARGEST_CONFIG_BYTES = 1000 * 1024 - 1
LIMIT_S = 120.0


@pytest.mark.variant(of="test_the_history_of_a_fault_schedule_is_linearizable")
def test_the_largest_configs_are_stored_at_the_first_attempt(
    group: ManagerGroup, measure: Measure
) -> None:
    leader = group.leader()
    before = elections(group)

    def store(host: int) -> str:
        name = f"large-{host}"
        text = base64.b64encode(os.urandom(LARGEST_CONFIG_BYTES)).decode()
        body = {"Name": name, "Data": text}
        socket = group.lab.host(host).stackd_socket
        call(socket, "POST", "/configs/create", body, timeout_s=LIMIT_S)
        return name

    with distant_hosts(group.lab, MANAGERS), ThreadPoolExecutor() as pool:
        with measure("three configs of 1000 KiB at once over 10 Mbit/s and 200 ms"):
            names = set(pool.map(store, MANAGERS))
        for host in MANAGERS:
            wait_for(f"h{host} to have them", lambda host=host: names <= group.written(host))
        assert group.leader() == leader
        assert elections(group) == before


def elections(group: ManagerGroup) -> int:
    """Count the elections that a manager has won."""
    logs = [group.lab.host(host).log("stackd").read_text(errors="replace") for host in MANAGERS]
    return sum("raft role" in line and "role=leader" in line for line in "".join(logs).splitlines())

"""A cluster of three managers and two workers on a lab's hosts, for tests with faults."""

import contextlib
import http.client
import itertools
import json
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from tools.lab.cluster import Cluster, wait_for
from tools.lab.engine import call, swarm_role
from tools.lab.host import LabError, in_parallel
from tools.lab.lab import Lab

MANAGERS = (1, 2, 3)
WORKERS = (4, 5)
HOSTS = (*MANAGERS, *WORKERS)
REQUEST_TIMEOUT_S = 8.0
"""Longer than a manager itself waits for a leader."""

REJECTION_TIMEOUT_S = 30.0
"""For a request that must fail; a frozen peer is noticed after 5 s, and the machine may be busy."""

POLL_INTERVAL_S = 0.02  # for durations that are measured

RequestErrors = (OSError, LabError, http.client.HTTPException)


class ManagerGroup(Cluster):
    """Hosts h1, h2 and h3 as managers, h4 and h5 as workers."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        """Use a lab, which need not be up."""
        super().__init__(lab, directory, HOSTS)
        self._numbers = itertools.count(1)

    # ---- the initial state of each test

    def restore(self) -> None:
        """Start and connect all hosts, restore their roles, and remove services and configs."""
        self.heal()
        with contextlib.suppress(AssertionError):
            wait_for("a leader", self.has_leader, limit_s=10)
        if not self.has_leader():
            self._form()
        for host in HOSTS:
            self._readmit(host)
        self._set_roles()
        self._forget_leavers()
        self.asked = self.leader()
        self.remove_services()
        for config in self.api("GET", "/configs"):
            self.api("DELETE", f"/configs/{config['ID']}")
        wait_for("five nodes to be ready", self._is_whole)
        wait_for("all containers to be gone", lambda: not self.containers(all_states=True))

    def heal(self) -> None:
        """Start and connect all hosts; roles and state stay as they are."""

        def revive(host: int) -> None:
            self.lab.poweron(host)
            self.lab.link(host, "up")
            self.lab.thaw(host)
            self.lab.start_stackd(host)

        in_parallel(lambda host: revive(host.index), [self.lab.host(i) for i in HOSTS])

    def _form(self) -> None:
        for host in HOSTS:
            if self.swarm_state(host)["LocalNodeState"] != "inactive":
                self.stack("cluster", "leave", "--force", host=host)
        self.lab.init_cluster(1)

    def _readmit(self, host: int) -> None:
        """Make a host a member of the leader's cluster, whatever its state."""
        leader = self.leader()
        state = self.swarm_state(host)
        known = {node["ID"] for node in self.api("GET", "/nodes", host=leader)}
        if state["LocalNodeState"] != "inactive" and state["NodeID"] not in known:
            self.stack("cluster", "leave", "--force", host=host)
            state = self.swarm_state(host)
        if state["LocalNodeState"] == "inactive":
            self.join_as(host, "manager" if host in MANAGERS else "worker")

    def _set_roles(self) -> None:
        for host in HOSTS:
            role = "manager" if host in MANAGERS else "worker"
            if self.node_of(host)["Spec"]["Role"] != role:
                self.stack(
                    "node",
                    "promote" if role == "manager" else "demote",
                    self.node_of(host)["ID"],
                    host=self.leader(),
                )
                self.wait_role(host, role)

    def _forget_leavers(self) -> None:
        here = {self.swarm_state(host)["NodeID"] for host in HOSTS}
        for node in self.api("GET", "/nodes", host=self.leader()):
            if node["ID"] not in here:
                if node["Spec"]["Role"] == "manager":
                    self.stack("node", "demote", node["ID"], host=self.leader())
                    wait_for("its demotion", lambda n=node: self._is_no_manager(n["ID"]))
                self.api("DELETE", f"/nodes/{node['ID']}?force=1", host=self.leader())

    def _is_no_manager(self, node_id: str) -> bool:
        return "ManagerStatus" not in self.api("GET", f"/nodes/{node_id}", host=self.leader())

    def _is_whole(self) -> bool:
        nodes = self.api("GET", "/nodes", host=self.leader())
        return len(nodes) == len(HOSTS) and all(
            node["Status"]["State"] == "ready"
            and node.get("ManagerStatus", {}).get("Reachability", "reachable") == "reachable"
            for node in nodes
        )

    # ---- members

    def join_as(self, host: int, role: str, *, at: int | None = None) -> None:
        """Make a host join with the token of a role."""
        manager = at or self.leader()
        self.stack(
            *("cluster", "join", "--token", self.token(role, host=manager)),
            *("--advertise-addr", self.address(host), f"{self.address(manager)}:2377"),
            host=host,
        )

    def node_of(self, host: int, *, ask: int | None = None) -> dict[str, Any]:
        """Return the node of a host, from a manager's API."""
        node_id = self.swarm_state(host)["NodeID"]
        found: dict[str, Any] = self.api("GET", f"/nodes/{node_id}", host=ask or self.leader())
        return found

    def wait_role(self, host: int, role: str) -> None:
        """Wait until a host has a role and its API works accordingly."""
        node_id = self.swarm_state(host)["NodeID"]

        def has() -> bool:
            node = self.api("GET", f"/nodes/{node_id}", host=self.leader())
            answers = self._answers(host)
            return ("ManagerStatus" in node) == answers == (role == "manager")

        wait_for(f"h{host} to be a {role}", has)
        if role == "manager":
            wait_for(f"h{host} to answer", lambda: self.api("GET", "/nodes", host=host))

    # ---- leadership

    def view_of_leader(self, host: int) -> int:
        """Return the host that leads according to one manager, 0 if it knows none or fails."""
        try:
            nodes = call(
                self.lab.host(host).stackd_socket, "GET", "/nodes", timeout_s=REQUEST_TIMEOUT_S
            )
        except RequestErrors:
            return 0
        for node in nodes:
            if node.get("ManagerStatus", {}).get("Leader"):
                address = node["ManagerStatus"]["Addr"].rpartition(":")[0]
                return next((h for h in HOSTS if self.address(h) == address), 0)
        return 0

    def has_leader(self, among: Iterable[int] = HOSTS) -> bool:
        """Return whether one of these hosts leads, according to one of them."""
        return bool(self.find_leader(among))

    def find_leader(self, among: Iterable[int] = HOSTS) -> int:
        """Return the leader according to the managers among these hosts, 0 if there is none."""
        among = sorted(among, key=lambda host: host != self.asked)  # first the last known leader
        for host in among:
            if self.lab.host(host).stackd_socket.exists() and self._answers(host):
                leader = self.view_of_leader(host)
                if leader in among:
                    return leader
        return 0

    def _answers(self, host: int) -> bool:
        try:
            return swarm_role(self.lab.host(host).stackd_socket, timeout_s=2) == "active/manager"
        except RequestErrors:
            return False

    def leader(self, among: Sequence[int] = HOSTS) -> int:
        """Wait for a leader and return its host."""
        return wait_for("a leader", lambda: self.find_leader(among))

    def leaders(self, among: Iterable[int] = MANAGERS) -> set[int]:
        """Return the leaders according to these managers, 0 for a manager without an answer."""
        return {self.view_of_leader(host) for host in among}

    # ---- writes that must not be lost

    def write(self, host: int, *, timeout_s: float = REQUEST_TIMEOUT_S) -> str:
        """Create a config through a host's API and return its name.

        Raises:
            LabError: the request failed.
            OSError: there was no response.
        """
        name = f"written-{next(self._numbers)}"
        body = {"Name": name, "Data": "eA=="}
        socket = self.lab.host(host).stackd_socket
        call(socket, "POST", "/configs/create", body, timeout_s=timeout_s)
        return name

    def written(self, host: int) -> set[str]:
        """Return the names of all configs, from one manager's API."""
        listed = self.api("GET", "/configs", host=host)
        return {config["Spec"]["Name"] for config in listed}

    def first_write(self, among: Sequence[int], limit_s: float = 60.0) -> tuple[str, float]:
        """Write through the hosts in turn until one succeeds; return the name and the duration."""
        began = time.monotonic()
        for host in itertools.cycle(among):
            try:
                name = self.write(host)
            except RequestErrors as error:
                if time.monotonic() - began > limit_s:
                    raise AssertionError(f"no write in {limit_s} s") from error
                time.sleep(POLL_INTERVAL_S)
            else:
                return name, time.monotonic() - began
        raise AssertionError

    # ---- faults

    def hurt(self, host: int, how: str) -> None:
        """Cause a fault: kill a host's stackd ("kill"), freeze it ("freeze"), or unplug it ("cut")."""
        if how == "kill":
            self.lab.kill_stackd(host)
        elif how == "freeze":
            self.lab.freeze(host)
        else:
            assert how == "cut", how
            self.lab.link(host, "down")

    def answer(self, host: int, method: str, path: str, body: object = None) -> tuple[int, str]:
        """Return status and text of a response from a host's API, also of an error."""
        connection_error = ""
        socket = self.lab.host(host).stackd_socket
        try:
            response = call(socket, method, path, body, timeout_s=REJECTION_TIMEOUT_S)
        except LabError as error:
            _, _, rest = str(error).partition(f"{path}: ")
            status, _, text = rest.partition(" ")
            return int(status), text
        except OSError as error:
            connection_error = str(error)
        else:
            is_raw = isinstance(response, bytes)
            return 200, os.fsdecode(response) if is_raw else json.dumps(response)
        return 0, connection_error


@contextlib.contextmanager
def healed(group: ManagerGroup) -> Iterator[None]:
    """Undo all faults at the end, even if the test fails."""
    try:
        yield
    finally:
        group.heal()

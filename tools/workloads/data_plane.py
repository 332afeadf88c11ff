"""Hosts with `stack-netd` and containers that respond with their names, but no manager.

Tests write the views that a manager would send.
"""

import contextlib
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from cluster.ca.wireguard_key import new_node_key
from cluster.model.ids import NetworkId, NodeId, ServiceId, TaskId
from cluster.model.networks.encryption import NodeKey, is_encrypted
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.ipv6_endpoint import ipv6_options
from cluster.model.networks.network_view import (
    ADDRESS_OPTION,
    DRIVER_NAME,
    GATEWAY_OPTION,
    INGRESS_OPTION,
    NETWORK_OPTION,
    TASK_OPTION,
    IngressView,
    NetworkView,
    NodeView,
    PeerNode,
    PublishedPort,
    ServiceEndpoint,
    TaskEndpoint,
)
from stack.engine_api.well_known import DEFAULT_ENCRYPTION_PORT
from tools.lab.client_host import ClientHost
from tools.lab.host import ROOT, LabError, run
from tools.lab.lab import Lab
from tools.workloads.held_connection import Held, holding

IMAGE = "stackyard/test:1"
PROBE = str(ROOT / "tools/workloads/network_probe.py")
PYTHON = str(ROOT / ".venv/bin/python")
PORT = 8000
INGRESS = NetworkId("ingress0net")
INGRESS_GATEWAY = "10.255.255.254"


@dataclass
class Container:
    """A running container with a server in it."""

    host: int
    name: str
    id: str
    pid: int
    addresses: dict[str, str]
    server: subprocess.Popen[str] | None = None


@dataclass
class Net:
    """A network as tests describe it."""

    id: str
    name: str
    vni: int
    prefix: str  # first three bytes of a /24
    is_internal: bool = False
    mtu: int = 0
    ipv6: Ipv6Subnet | None = None
    services: list[ServiceEndpoint] = field(default_factory=list)
    tasks: dict[str, TaskEndpoint] = field(default_factory=dict)

    def view(self) -> NetworkView:
        return NetworkView(
            id=NetworkId(self.id),
            name=self.name,
            vni=self.vni,
            subnet=f"{self.prefix}.0/24",
            gateway=self.gateway,
            mtu=self.mtu,
            ipv6=self.ipv6,
            is_internal=self.is_internal,
            services=tuple(self.services),
            tasks=tuple(self.tasks.values()),
        )

    @property
    def gateway(self) -> str:
        return INGRESS_GATEWAY if self.id == INGRESS else f"{self.prefix}.1"


class DataPlane:
    """A lab of hosts, all of them nodes, and a client beside them."""

    def __init__(self, lab: Lab, count: int) -> None:
        self.lab = lab
        self.count = count
        self.nets: dict[str, Net] = {}
        self.ports: list[PublishedPort] = []
        self.containers: dict[str, Container] = {}
        self.client = ClientHost(lab)
        self.keys: dict[int, NodeKey] = {}  # from the first encrypted network on
        self.watches_paths = False
        self._revision = 0

    # ---- what there is

    def add_network(self, net: Net) -> Net:
        self.nets[net.id] = net
        if is_encrypted(net.vni) and not self.keys:
            for host in range(1, self.count + 1):
                self.give_key(host)
        return net

    def remove_network(self, net: Net) -> None:
        """Remove a network without containers from the engines; `send` tells the hosts."""
        del self.nets[net.id]
        for host in range(1, self.count + 1):
            with contextlib.suppress(LabError):
                self.lab.engine(host, "DELETE", f"/networks/{self._engine_name(net)}")

    def give_key(self, host: int) -> None:
        """Give a host a new key for WireGuard, as its stackd would; `send` tells the others."""
        self.keys[host] = new_node_key(f"node{host}")
        self.lab.netd(host, "PUT", "/key", msgspec.to_builtins(self.keys[host]))

    def view(self, host: int) -> NodeView:
        ingress = self.nets.get(INGRESS)
        return NodeView(
            own_index=host,
            own_address=self.lab.host(host).address,
            nodes=tuple(
                PeerNode(
                    index=i,
                    address=self.lab.host(i).address,
                    node_id=NodeId(f"node{i}"),
                    public_key=self.keys[i].public_key if i in self.keys else "",
                    is_watched=self.watches_paths,
                )
                for i in range(1, self.count + 1)
            ),
            networks=tuple(n.view() for n in self.nets.values() if n.id != INGRESS),
            ingress=ingress
            and IngressView(
                network=ingress.view(),
                own_address=f"10.255.0.{host}",
                node_addresses={i: f"10.255.0.{i}" for i in range(1, self.count + 1)},
                ports=tuple(self.ports),
            ),
            encryption_port=DEFAULT_ENCRYPTION_PORT,
            revision=self._revision,
        )

    def send(self, *hosts: int) -> None:
        """Give hosts (all of them when none is named) their present view."""
        self._revision += 1
        for host in hosts or range(1, self.count + 1):
            answer = self.lab.netd(host, "PUT", "/view", msgspec.to_builtins(self.view(host)))
            assert (answer["revision"], answer["problems"]) == (self._revision, {}), answer
        for host in hosts or range(1, self.count + 1):
            self.lab.netd(host, "GET", "/settled")

    def set_state(self, name: str, state: Any) -> None:
        """Set a task's state in all networks it is in; "" takes it out of the view."""
        for net in self.nets.values():
            if name in net.tasks:
                if state:
                    net.tasks[name] = msgspec.structs.replace(net.tasks[name], state=state)
                else:
                    del net.tasks[name]

    @contextlib.contextmanager
    def states(self, state: Any, *names: str, hosts: tuple[int, ...] = ()) -> Iterator[None]:
        """Have tasks in a state as long as the context lasts, and serving again afterwards."""
        for name in names:
            self.set_state(name, state)
        self.send(*hosts)
        try:
            yield
        finally:
            for name in names:
                self.set_state(name, "serving")
            self.send(*hosts)

    # ---- containers

    def run(
        self,
        host: int,
        name: str,
        where: dict[str, str],
        *,
        service: str = "",
        is_linked: bool = True,
        **host_config: Any,
    ) -> Container:
        """Start a container with a server in it; `where` gives an address for each network.

        Without `is_linked`, it gets a second interface, in the ingress network.
        """
        for net_id, address in where.items():
            self.nets[net_id].tasks[name] = TaskEndpoint(
                task_id=TaskId(f"task-{name}"),
                name=name,
                address=address,
                node_index=host,
                service_id=ServiceId(service),
                state="serving",
            )
        self.send()
        options = {net_id: self._options(name, net_id, where[net_id]) for net_id in where}
        first = next(iter(where))
        if is_linked and INGRESS in where and first != INGRESS:
            ingress = options.pop(INGRESS)
            options[first] |= {GATEWAY_OPTION: "1", INGRESS_OPTION: ingress[ADDRESS_OPTION]}
        _, *others = options
        for net_id in options:
            self._engine_network(host, self.nets[net_id])
        plain = [n for n in where if n != INGRESS]
        config = {
            "Dns": [self.nets[plain[0]].gateway] if plain else [],
            "NetworkMode": self._engine_name(self.nets[first]),
            **host_config,
        }
        body = {
            "Image": IMAGE,
            "Cmd": ["sleep", "100000"],
            "HostConfig": config,
            "NetworkingConfig": {
                "EndpointsConfig": {config["NetworkMode"]: {"DriverOpts": options[first]}}
            },
            "ExposedPorts": {p: {} for p in host_config.get("PortBindings", {})},
        }
        made = self.lab.engine(host, "POST", f"/containers/create?name={name}", body)
        for net_id in others:
            path = f"/networks/{self._engine_name(self.nets[net_id])}/connect"
            settings = {"DriverOpts": options[net_id]}
            self.lab.engine(
                host, "POST", path, {"Container": made["Id"], "EndpointConfig": settings}
            )
        self.lab.engine(host, "POST", f"/containers/{made['Id']}/start")
        pid = self.lab.engine(host, "GET", f"/containers/{made['Id']}/json")["State"]["Pid"]
        container = Container(host, name, made["Id"], pid, dict(where))
        self.containers[name] = container
        both = ["both"] if any(self.nets[net_id].ipv6 for net_id in plain) else []
        container.server = self.start_in(name, "serve", name, str(PORT), *both)
        assert container.server.stdout
        assert container.server.stdout.readline() == "ready\n"
        return container

    def stop(self, name: str) -> None:
        """Remove a container, from the views too."""
        container = self.containers.pop(name)
        self.set_state(name, "")
        self.lab.engine(container.host, "DELETE", f"/containers/{container.id}?force=1")
        server = container.server
        assert server
        assert server.stdin
        assert server.stdout
        server.stdin.close()
        server.wait(20)
        server.stdout.close()

    def _engine_name(self, net: Net) -> str:
        return f"sy-{net.id}"

    def _options(self, name: str, net_id: str, address: str) -> dict[str, str]:
        net = self.nets[net_id]
        length = 16 if net_id == INGRESS else 24
        options = {ADDRESS_OPTION: f"{address}/{length}", TASK_OPTION: f"task-{name}"}
        if net_id == INGRESS:
            options[GATEWAY_OPTION] = "1"
        else:
            options |= ipv6_options(net.ipv6, address, "", (1, 48))
        return options

    def _engine_network(self, host: int, net: Net) -> None:
        with contextlib.suppress(LabError):
            self.lab.engine(host, "GET", f"/networks/{self._engine_name(net)}")
            return
        body = {
            "Name": self._engine_name(net),
            "Driver": DRIVER_NAME,
            "IPAM": {"Driver": "null"},
            "Internal": net.is_internal,
            "Options": {NETWORK_OPTION: net.id},
        }
        self.lab.engine(host, "POST", "/networks/create", body)

    # ---- doing something somewhere

    def argv_in(self, place: str, *command: str) -> list[str]:
        """The command line that runs something in a container, a host ("h1") or the client."""
        if place == "client":
            return self.client.argv(*command)
        if place in self.containers:
            container = self.containers[place]
            enter = ["nsenter", "-t", str(container.pid), "-n", "--", *command]
            return self.lab.argv_in(container.host, *enter)
        return self.lab.argv_in(place, *command)

    def inside(self, place: str, *command: str) -> subprocess.CompletedProcess[str]:
        return run(*self.argv_in(place, *command), check=False, timeout_s=60)

    def connections(self, place: str, port: int) -> list[str]:
        """What the kernel remembers of connections to a port, in a host or a namespace of it.

        Args:
            place: "h1" or "h1/stknet-frontnet".
            port: the called one.

        Returns:
            Lines of the called port and address, who answers, and the state's number.
        """
        host, _, space = place.partition("/")
        inside = ("nsenter", f"--net=/run/netns/{space}", "--") if space else ()
        listing = (
            "from cluster.network.kernel.conntrack import Conntrack\n"
            "for one in Conntrack().connections():\n"
            "    print(one.destination_port, one.destination, one.reply_source, one.state)\n"
        )
        done = self.inside(host, "env", f"PYTHONPATH={ROOT}", *inside, PYTHON, "-c", listing)
        assert not done.returncode, done.stderr
        return [line for line in done.stdout.splitlines() if line.startswith(f"{port} ")]

    def start_in(self, place: str, *arguments: str) -> subprocess.Popen[str]:
        """Start a probe that goes on; see network_probe."""
        return subprocess.Popen(
            self.argv_in(place, PYTHON, PROBE, *arguments),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ask(
        self, place: str, kind: str, address: str, port: int = PORT, count: int = 1
    ) -> list[str]:
        """Who answers, and whom they saw: "name address" for each try."""
        arguments = ("ask", kind, address, str(port), str(count))
        done = self.inside(place, PYTHON, PROBE, *arguments)
        assert not done.returncode, done.stderr
        return done.stdout.splitlines()

    def answering(self, *arguments: Any, **more: Any) -> Counter[str]:
        """How often who answered."""
        return Counter(line.split()[0] for line in self.ask(*arguments, **more))

    def dns(self, place: str, name: str, kind: str = "A", *more: str, server: str = "") -> str:
        """The return code and the answers for a name, as asked by a container."""
        done = self.inside(place, PYTHON, PROBE, "dns", server or "127.0.0.11", name, kind, *more)
        assert not done.returncode, done.stderr
        return done.stdout.strip()

    @contextlib.contextmanager
    def holding(self, place: str, address: str, port: int = PORT) -> Iterator[Held]:
        """Keep a TCP connection as long as the context lasts."""
        with holding(self.argv_in(place, PYTHON, PROBE, "hold", address, str(port))) as held:
            yield held


@contextlib.contextmanager
def data_plane(
    name: str, subnet: str, count: int, state: Path | None = None, checkout: Path = ROOT
) -> Iterator[DataPlane]:
    """Bring up hosts and a client; take everything down at the end.

    `checkout` is where their `stack-netd` comes from.
    """
    with Lab(name, subnet=subnet, state=state) as lab:
        lab.checkout = checkout
        lab.down()
        lab.up(count)
        plane = DataPlane(lab, count)
        with plane.client.plugged_in():
            try:
                yield plane
            finally:
                for container in list(plane.containers):
                    with contextlib.suppress(LabError, OSError):
                        plane.stop(container)


def eventually(holds: Callable[[], object], what: str, limit_s: float = 30) -> None:
    """Wait until something holds."""
    deadline = time.monotonic() + limit_s
    while not holds():
        assert time.monotonic() < deadline, f"not within {limit_s} s: {what}"
        time.sleep(0.1)

"""A client that has closed its sending half still gets a late response."""

import socket
from contextlib import ExitStack

from cluster.model.ids import ServiceId
from cluster.model.networks.network_view import PublishedPort
from cluster.network.kernel import namespaces
from tools.lab.host import running
from tools.workloads.data_plane import PYTHON, DataPlane, eventually
from tools.workloads.held_connection import holding

PORT = 8097
CLIENT = f"""
import socket, sys
client = socket.create_connection((sys.argv[1], {PORT}), 30)
client.shutdown(socket.SHUT_WR)
print("ready", flush=True)
sys.stdin.readline()
print(client.recv(9).decode(), flush=True)
"""


def test_every_hop_tracks_a_half_closed_connection_for_an_hour(plane: DataPlane) -> None:
    def seconds_left(host: str, network: str) -> int:
        inside = ("nsenter", f"--net=/run/netns/stknet-{network}") if network else ()
        pattern = f"CLOSE_WAIT.*dport={PORT} "
        found = plane.inside(host, *inside, "grep", pattern, "/proc/net/nf_conntrack").stdout
        return min((int(line.split()[4]) for line in found.splitlines()), default=0)

    web, node = ServiceId("idshop_web"), plane.lab.host(3)
    port = PublishedPort(protocol="tcp", published_port=PORT, target_port=PORT, service_id=web)
    init, pid = running(plane.lab.host(2), "init"), plane.containers["web.2"].pid
    ways = [("cli.1", "10.50.1.200"), ("client", node.address), ("client", node.address6)]
    with ExitStack() as opened:
        plane.ports.append(port)
        opened.enter_context(plane.states("draining", "web.1"))
        opened.callback(plane.ports.remove, port)
        with namespaces.inside(f"/proc/{init}/root/proc/{pid}/ns/net"):
            server = opened.enter_context(socket.create_server(("", PORT)))
        server.settimeout(30)
        commands = (plane.argv_in(place, PYTHON, "-c", CLIENT, address) for place, address in ways)
        clients = [opened.enter_context(holding(command)) for command in commands]
        for hop in (("h1", "frontnet"), ("h3", ""), ("h3", "ingress0"), ("h2", "ingress0")):
            eventually(lambda at=hop: seconds_left(*at) > 3000, f"{hop} keeps the connections")
        for _ in clients:
            with server.accept()[0] as connection:
                connection.sendall(b"late")
        assert [client.say("") for client in clients] == ["late"] * 3

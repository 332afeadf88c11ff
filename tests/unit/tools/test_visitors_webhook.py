"""The webhook with which `scripts/soak visitors` receives the alerts of its cluster."""

import socket

from tools.visitors.webhook import Handler, Server

ALERT = b"POST / HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}"


def receive_alert(server: Server) -> bytes:
    """Return the server's response to one alert. The server closes the connection first."""
    with socket.create_connection(server.server_address) as sender:
        sender.sendall(ALERT)
        server.handle_request()
        return sender.recv(1024)


def test_it_starts_again_on_its_port_right_after_an_alert(capsys):
    with Server(("127.0.0.1", 0), Handler) as first:
        assert b" 204 " in receive_alert(first)
    with Server(first.server_address, Handler) as second:
        assert b" 204 " in receive_alert(second)
    assert capsys.readouterr().out == "{}\n{}\n"

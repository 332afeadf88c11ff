"""TLS to an Engine API, with certificates as users have them."""

import socket
import ssl
import subprocess
import threading
from pathlib import Path

from stack.engine.endpoint import Endpoint
from stack.engine.transport import open_socket

ADDRESS = "127.0.0.1"
AS_DOCKER_HAS_IT = f"""
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca-key.pem -out ca.pem
openssl req -newkey rsa:2048 -nodes -subj /CN=host -keyout key.pem -out host.csr
echo subjectAltName=IP:{ADDRESS} >host.ext
openssl x509 -req -in host.csr -CA ca.pem -CAkey ca-key.pem -CAcreateserial -extfile host.ext \
  -out cert.pem
"""


def test_certificates_without_key_usage_are_accepted(tmp_path: Path) -> None:
    """As by Docker's client; Python since 3.13 refuses them by default."""
    subprocess.run(
        ["sh", "-e", "-c", AS_DOCKER_HAS_IT], cwd=tmp_path, check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    with socket.create_server((ADDRESS, 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with context.wrap_socket(connection, server_side=True) as tls:
                tls.sendall(tls.recv(1))

        server = threading.Thread(target=serve)
        server.start()
        port = listener.getsockname()[1]
        endpoint = Endpoint("tcp", ADDRESS, port, tls=True, certificates=str(tmp_path))
        with open_socket(endpoint) as opened:
            opened.sendall(b"x")
            assert opened.recv(1) == b"x"
        server.join()

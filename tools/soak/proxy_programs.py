"""Programs of the proxy's soak test: `serve` runs in containers, and `load` on a host of the lab."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import random
import select
import signal
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

_CLOSING_S = 0.05
"""A busy server closes so late that the proxy has the visitor's next request by then."""


class Echo(BaseHTTPRequestHandler):
    """Returns the body of a POST, short messages of a WebSocket, and else what it was asked.

    The query of a POST is the number of seconds that its response takes. A GET of /crash ends
    the server. Below /abrupt it closes each connection without notice, as uWSGI does.
    """

    protocol_version = "HTTP/1.1"
    timeout = 2  # for idle connections, as in Gunicorn

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(float(self.path.partition("?")[2] or 0))
        self._respond(body)

    def do_GET(self) -> None:
        if self.path == "/crash":
            os._exit(1)
        if not (key := self.headers["Sec-WebSocket-Key"]):
            client = self.headers["X-Forwarded-For"]
            self._respond(f"{os.environ.get('WHO')} {self.path} {client}".encode())
            return
        digest = hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.end_headers()
        self.close_connection = True
        self.connection.settimeout(None)
        while len(head := self.rfile.read(6)) == 6:
            data = bytes(b ^ head[2 + n % 4] for n, b in enumerate(self.rfile.read(head[1] & 127)))
            self.wfile.write(bytes([head[0], len(data)]) + data)

    def _respond(self, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        if self.path.startswith("/abrupt"):
            time.sleep(_CLOSING_S)
            self.close_connection = True

    def log_message(self, *_: Any) -> None:
        pass


class Server(ThreadingHTTPServer):
    """Finishes its requests before it ends."""

    daemon_threads = False
    request_queue_size = 512


def serve() -> None:
    with Server(("", 8080), Echo) as server:
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever()
        while select.select([server], [], [], 0)[0]:  # opened, but not accepted yet
            server.handle_request()


async def load(root: str, posted: str, chat: str, clients: int, sockets: int) -> None:
    """POST and GET in turn, without a second try; each line of input gets the counts."""
    import asyncio  # servers start sooner without these, and have no aiohttp
    import ssl

    import aiohttp

    counts: Counter[str] = Counter()

    async def connected(*_: object) -> None:
        counts["connections"] += 1

    async def post(session: aiohttp.ClientSession, url: str, pause_s: float = 0) -> None:
        while True:
            body = os.urandom(100)
            try:
                async with session.post(url, data=body) as response:
                    is_right = await response.read() == body
                    counts["answered" if is_right else f"lost: {response.status}"] += 1
                async with session.get(url) as response:
                    await response.read()
                    counts["answered" if response.ok else f"lost: {response.status}"] += 1
                await asyncio.sleep(pause_s * random.uniform(0.99, 1.01))
            except (aiohttp.ClientError, TimeoutError) as error:
                counts[f"lost: {error!r:.100}"] += 1
                await asyncio.sleep(0.1)

    async def talk(session: aiohttp.ClientSession) -> None:
        try:
            async with session.ws_connect(chat) as socket:
                counts["sockets"] += 1
                while True:
                    await socket.send_str("hello")
                    assert await socket.receive_str() == "hello"
                    await asyncio.sleep(1)
        finally:
            counts["closed sockets"] += 1

    async def post_when_servers_close() -> None:
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as own:
            await post(own, posted, Echo.timeout)

    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(connected)
    context = ssl.create_default_context(cafile=root)
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, ssl=context),
        timeout=aiohttp.ClientTimeout(total=60),
        trace_configs=[trace],
    ) as session:
        session._retry_connection = False  # or it would repeat a GET
        abrupt = posted.replace("/?", "/abrupt?")
        work = [talk(session) for _ in range(sockets)]
        work += [post(session, posted if number % 4 else abrupt) for number in range(clients)]
        work.append(post_when_servers_close())
        running = [asyncio.ensure_future(one) for one in work]
        while await asyncio.to_thread(sys.stdin.readline):
            print(json.dumps(counts), flush=True)
        assert running
        os._exit(0)


if __name__ == "__main__":
    if len(sys.argv) == 1:
        serve()
    else:
        import asyncio

        asyncio.run(load(*sys.argv[1:4], *map(int, sys.argv[4:])))  # type: ignore[arg-type]

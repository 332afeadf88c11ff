"""The site's web server, which runs in the containers that `tools.visitors.project` describes.

    GET /about          a page that needs no database
    GET /orders         lists the orders
    POST /orders/NAME   stores an order
    GET /crash          ends the server
    GET /lock/hold      locks a row, in a transaction that stays open
    GET /lock/try       locks that row for a moment, and fails if it is locked
    GET /               for the health check, which waits its turn and needs the database

The server works on one request at a time, and sleeps where a real one would compute. It copies
orders to the directory $UPLOADS, if that is set. After SIGUSR1 it answers only with errors.
"""

import os
import queue
import signal
import sys
import threading
import time
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

PORT = 8000
WORK_S = float(os.environ["WORK_S"])
DATABASE_LIMIT_S = int(os.environ["DATABASE_LIMIT_S"])
LOCK = "select name from orders where name = 'first' for update nowait"
IS_BROKEN = threading.Event()


class Worker:
    """Gives requests their turns in the order of their arrival."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._free_at_s = 0.0

    def work(self, duration_s: float) -> None:
        with self._lock:
            now_s = time.monotonic()
            self._free_at_s = max(self._free_at_s, now_s) + duration_s
            wait_s = self._free_at_s - now_s
        time.sleep(wait_s)


class Database:
    """A pool of connections, each of which is tested before it is used again."""

    def __init__(self) -> None:
        self._idle = queue.SimpleQueue()
        self._held = []

    def hold_lock(self) -> None:
        connection = self._connection()
        connection.autocommit = False
        connection.cursor().execute(LOCK)
        self._held.append(connection)

    def query(self, statement: str, *values: str) -> str:
        connection = self._connection()
        with connection.cursor() as cursor:
            cursor.execute(statement, values)
            rows = cursor.fetchall()
        self._idle.put(connection)
        return "".join(f"{value}\n" for (value,) in rows)

    def _connection(self) -> psycopg2.extensions.connection:
        with suppress(queue.Empty, psycopg2.Error):
            connection = self._idle.get_nowait()
            connection.cursor().execute("select 1")
            return connection
        connection = psycopg2.connect(
            os.environ["DATABASE_URL"],
            connect_timeout=DATABASE_LIMIT_S,
            tcp_user_timeout=DATABASE_LIMIT_S * 1000,
        )
        connection.autocommit = True
        return connection


class Handler(BaseHTTPRequestHandler):
    worker = Worker()
    database = Database()

    def do_GET(self) -> None:
        if self.path == "/crash":
            os._exit(1)
        self.worker.work(0 if self.path == "/" else WORK_S)
        if self.path == "/about":
            self._send(HTTPStatus.OK, "A small shop.\n")
        elif self.path == "/lock/hold":
            self.database.hold_lock()
            self._send(HTTPStatus.OK, "The row is locked.\n")
        elif self.path == "/lock/try":
            self._send_rows(LOCK)
        else:
            self._send_rows("select name from orders")

    def do_POST(self) -> None:
        self.worker.work(WORK_S)
        name = self.path.removeprefix("/orders/")
        if uploads := os.environ.get("UPLOADS"):
            Path(uploads, name).write_text(name)
        self._send_rows("insert into orders values (%s) returning name", name)

    def log_message(self, *_: object) -> None:
        """Keep no access log, as the visitor has one."""

    def _send_rows(self, statement: str, *values: str) -> None:
        try:
            self._send(HTTPStatus.OK, self.database.query(statement, *values))
        except psycopg2.Error as error:
            self._send(HTTPStatus.INTERNAL_SERVER_ERROR, str(error))

    def _send(self, status: HTTPStatus, text: str) -> None:
        if IS_BROKEN.is_set():
            status = HTTPStatus.INTERNAL_SERVER_ERROR
        body = text.encode()
        with suppress(ConnectionError):  # the client has given up
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("X-Release", os.environ["RELEASE"])
            self.end_headers()
            self.wfile.write(body)


class Server(ThreadingHTTPServer):
    daemon_threads = False  # so that it finishes its open requests when it is told to stop
    request_queue_size = 2048  # as in Gunicorn


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    signal.signal(signal.SIGUSR1, lambda *_: IS_BROKEN.set())
    time.sleep(float(os.environ["START_S"]))
    if os.environ["CRASHES"]:
        sys.exit("This release cannot start.")
    with Server(("0.0.0.0", PORT), Handler) as server:
        server.serve_forever()


if __name__ == "__main__":
    main()
